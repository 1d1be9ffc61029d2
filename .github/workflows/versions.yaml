# Runs the parts of `make test-release` that need no Debian, each supported Python, and the newest dependencies.
name: Versions
on:
  schedule: [{cron: "41 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  kubernetes:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {part: kubernetes, build: default}
          - {part: kind, build: default}
          - {part: versions, build: all}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        # Tests run the programs of earlier releases.
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: ./.github/actions/on-kubernetes
        with:
          run: make test-release PART=${{ matrix.part }}
          build: ${{ matrix.build }}
  python:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
        target: [test, test-slow]
        # The lowest dependencies run on the oldest Python, and on that of the image.
        include:
          - {python: "3.11", target: test-lowest}
          - {python: "3.13", target: test-lowest}
          - {python: "3.13", target: test-newest}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        # Tests run the programs of earlier releases.
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: ./.github/actions/chromium-sandbox
      # The runner's own Pythons may lack the newest.
      - run: |
          "$CONDA/bin/conda" create -qy -p "$RUNNER_TEMP/python" --override-channels -c conda-forge python=${{ matrix.python }}
      - run: make ${{ matrix.target }} PYTHON="$RUNNER_TEMP/python/bin/python3"
