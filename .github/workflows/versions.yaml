# Tests the oldest and newest Kubernetes, Python and dependencies that dragoman supports.
name: Versions
on:
  schedule: [{cron: "41 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  kubernetes:
    strategy:
      fail-fast: false
      matrix: {version: ["1.34", "1.35", "1.36", "1.37", "1.38", upgrade, control-planes]}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        # The tests of upgrades run earlier releases.
        with: {persist-credentials: false, fetch-depth: 0}
      - run: sudo env "PATH=$PATH" make test-versions VERSION=${{ matrix.version }}
  python:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
        target: [test, test-variations]
        # The lowest dependencies run on the oldest Python, and on that of the image.
        include: [{python: "3.11", target: test-lowest}, {python: "3.13", target: test-lowest}]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: {persist-credentials: false}
      # The runner's own Pythons may lack the newest.
      - run: |
          "$CONDA/bin/conda" create -qy -p "$RUNNER_TEMP/python" --override-channels -c conda-forge python=${{ matrix.python }}
      - run: make ${{ matrix.target }} PYTHON="$RUNNER_TEMP/python/bin/python3"
