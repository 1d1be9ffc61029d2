name: Test on Kubernetes
description: Runs a command as root, with Go, a cached build of Kubernetes and kind's official node image.
inputs:
  run:
    description: The command.
    required: true
  build:
    description: The TARGET of `make cluster-build`, default or all.
    default: default
runs:
  using: composite
  steps:
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with: {go-version-file: tests/cluster/go/tools/go.mod, cache: false}
    - id: cache
      uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ${{ runner.temp }}/dragoman/bin
        key: kubernetes-${{ inputs.build }}-${{ hashFiles('tests/cluster/go/**', 'tests/cluster/testcluster/build.py', 'tests/cluster/testcluster/versions.py') }}
    # If Docker has this image, the tests use both and start no Docker of their own.
    - name: Pull the node image
      shell: bash
      run: docker pull "$(awk '$1 == "image:" {print $2; exit}' manifests/kind/cluster.yaml)"
    - name: Build Kubernetes
      shell: bash
      env:
        TARGET: ${{ inputs.build }}
      run: |
        sudo git config --system --add safe.directory '*'  # root works in the runner's checkout
        sudo env "PATH=$PATH" "DRAGOMAN_CACHE=$RUNNER_TEMP/dragoman" make cluster-build "TARGET=$TARGET"
        sudo env "PATH=$PATH" go clean -cache  # the runner's disk is small
    # Before the tests, so that a failure does not lose the build.
    - if: steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ${{ runner.temp }}/dragoman/bin
        key: ${{ steps.cache.outputs.cache-primary-key }}
    - name: Test
      shell: bash
      env:
        COMMAND: ${{ inputs.run }}
      run: sudo env "PATH=$PATH" "DRAGOMAN_CACHE=$RUNNER_TEMP/dragoman" bash -c "$COMMAND"
