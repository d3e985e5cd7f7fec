# A reusable workflow: a suite on several machines at once. docs/ci.md shows how to call it.
name: gauntlet
on:
  workflow_call:
    inputs:
      store:
        description: Stores, one per line.
        type: string
        required: true
      against:
        description: The base build to compare the store with.
        type: string
        default: ""
      suite:
        description: smoke, full, explore or nightly.
        type: string
        default: full
      shards:
        description: The parts of the suite, a machine for each.
        type: string
        default: '["1/2", "2/2"]'
      args:
        description: Further arguments of `gauntlet ci`.
        type: string
        default: ""
      binaries:
        description: An artifact of this run with binaries to test; it is unpacked into bin/.
        type: string
        default: ""
      gauntlet:
        description: The repository of gauntlet, as OWNER/NAME. The caller's owner has it, if nothing is said.
        type: string
        default: ""
      ref:
        description: Its branch, tag or commit.
        type: string
        default: main

jobs:
  run:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(inputs.shards) }}
    steps:
      # The caller's repository, for the files that `args` names. It comes first, because a checkout clears its directory.
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/checkout@v5
        with:
          repository: ${{ inputs.gauntlet || format('{0}/gauntlet', github.repository_owner) }}
          ref: ${{ inputs.ref }}
          path: .gauntlet
      - if: inputs.binaries != ''
        uses: actions/download-artifact@v7
        with:
          name: ${{ inputs.binaries }}
          path: bin
      - if: inputs.binaries != ''
        run: chmod +x bin/*
      - uses: ./.gauntlet
        env:
          # An action that is used by path does not know its repository and ref.
          GAUNTLET_RELEASE_URL: ${{ github.server_url }}/${{ inputs.gauntlet || format('{0}/gauntlet', github.repository_owner) }}/releases/download/${{ inputs.ref }}
        with:
          store: ${{ inputs.store }}
          against: ${{ inputs.against }}
          suite: ${{ inputs.suite }}
          args: --shard ${{ matrix.shard }} ${{ inputs.args }}
