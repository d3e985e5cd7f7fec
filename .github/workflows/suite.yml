# A reusable workflow: a suite on several machines at once. docs/ci-systems.md shows how to call it.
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
        description: smoke, full, explore or nightly. By default full, unless scenarios, nemesis or workload is set.
        type: string
        default: ""
      scenarios:
        description: Names, files or patterns of scenarios to run instead of a suite.
        type: string
        default: ""
      nemesis:
        description: Nemeses to run instead of a suite, separated by commas.
        type: string
        default: ""
      workload:
        description: The workloads for those nemeses, separated by commas.
        type: string
        default: ""
      shards:
        description: The parts of the suite, a machine for each. By default two, or one if scenarios, nemesis or workload is set.
        type: string
        default: ""
      allow-reduced:
        description: If true, a shard can pass although the runner denies something that it needs, or it ran nothing on one of its stores.
        type: boolean
        default: false
      args:
        description: Further arguments of `gauntlet ci`.
        type: string
        default: ""
      binaries:
        description: An artifact of this run with binaries to test; it is unpacked into bin/.
        type: string
        default: ""
      gauntlet:
        description: The repository of gauntlet, as OWNER/NAME. By default, the repository of this workflow.
        type: string
        default: ""
      ref:
        description: Its branch, tag or commit. By default, that of this workflow.
        type: string
        default: ""

jobs:
  run:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(inputs.shards || ((inputs.scenarios || inputs.nemesis || inputs.workload) && '["1/1"]' || '["1/2", "2/2"]')) }}
    steps:
      # The caller's repository, for the files that `scenarios` and `args` name. It comes first, because a checkout clears its directory.
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: source
        env:
          REPOSITORY: ${{ inputs.gauntlet }}
          REF: ${{ inputs.ref }}
          # actionlint does not know these properties of `job`, and some runners lack them.
          OWN_REPOSITORY: ${{ fromJSON(toJSON(job)).workflow_repository }}
          OWN_REF: ${{ fromJSON(toJSON(job)).workflow_ref }}
          OWN_SHA: ${{ fromJSON(toJSON(job)).workflow_sha }}
        run: |
          repository=${REPOSITORY:-${OWN_REPOSITORY:-$GITHUB_REPOSITORY_OWNER/gauntlet}}
          if [ -n "$REF" ]; then
            ref=$REF
          elif [ -z "$OWN_SHA" ] || [ "${repository,,}" != "${OWN_REPOSITORY,,}" ]; then
            ref=main
            echo "::warning::Running the branch main of $repository. To run another version, set the input ref."
          elif [[ $OWN_REF == *@refs/tags/* ]]; then
            # Only a tag has a release to download.
            ref=${OWN_REF#*@refs/tags/}
          else
            ref=$OWN_SHA
          fi
          printf 'repository=%s\nref=%s\n' "$repository" "$ref" >> "$GITHUB_OUTPUT"
      - uses: actions/checkout@v5
        with:
          repository: ${{ steps.source.outputs.repository }}
          ref: ${{ steps.source.outputs.ref }}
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
          GAUNTLET_RELEASE_URL: ${{ github.server_url }}/${{ steps.source.outputs.repository }}/releases/download/${{ steps.source.outputs.ref }}
        with:
          store: ${{ inputs.store }}
          against: ${{ inputs.against }}
          suite: ${{ inputs.suite || (!inputs.scenarios && !inputs.nemesis && !inputs.workload && 'full' || '') }}
          scenarios: ${{ inputs.scenarios }}
          nemesis: ${{ inputs.nemesis }}
          workload: ${{ inputs.workload }}
          allow-reduced: ${{ inputs.allow-reduced }}
          args: --shard ${{ matrix.shard }} ${{ inputs.args }}
