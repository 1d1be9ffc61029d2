# Checks each change with .ci/run. The workflow for a release calls this one.
name: CI
on:
  push: {branches: [main]}
  pull_request:
  workflow_dispatch:
  workflow_call:
permissions: {contents: read}
jobs:
  premerge:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        # Tests run the programs of earlier releases.
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: ./.github/actions/on-kubernetes
        with: {run: .ci/run}
  # What needs no root privileges has to pass without them.
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        # Tests run the programs of earlier releases.
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with: {go-version-file: tests/cluster/go/tools/go.mod, cache: false}
      - uses: ./.github/actions/chromium-sandbox
      - run: make test test-slow
      - run: make docs
      - run: make workflows
