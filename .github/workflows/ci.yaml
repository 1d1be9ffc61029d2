# Tests each change on the sandbox; weekly and on request also on real Kubernetes.
# For a tag v0.1.0 it also runs the demo in a kind cluster, then publishes that image and the wheel.
name: CI
on:
  push: {branches: [main], tags: ["v*"]}
  pull_request:
  schedule: [{cron: "17 3 * * 1"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: make test
      - run: make docs
  kubernetes:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix: {target: [test-kubernetes, test-versions]}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v6
      - run: sudo env "PATH=$PATH" make ${{ matrix.target }}
  release:
    needs: test
    if: startsWith(github.ref, 'refs/tags/')
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions: {contents: write, packages: write}
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
      - run: GOBIN=/usr/local/bin go install sigs.k8s.io/kind@v0.33.0
      - run: make kind-demo
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
      - run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME"
          docker tag localhost/dragoman:dev "$image"
          docker push "$image"
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes
