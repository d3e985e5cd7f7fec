name: gauntlet
description: Tests etcd under faults, and fails on regressions against a base build, or on violations that no known bug explains.
inputs:
  store:
    description: Stores, one per line. etcd@3.7.5, the path of a binary, or a command (docs/stores.md). Required unless install-only is true.
    default: ""
  against:
    description: The base build to compare the store with (docs/comparing.md), such as base/bin/etcd or etcd@3.7.5.
    default: ""
  suite:
    description: smoke, full, explore or nightly. By default smoke, unless scenarios, nemesis, workload or args select something else.
    default: ""
  scenarios:
    description: Names, files or patterns of scenarios to run instead of a suite, separated by spaces or lines, such as tests/**/*.toml.
    default: ""
  nemesis:
    description: Nemeses to run instead of a suite, separated by commas, such as pause,crash-raft (docs/nemeses.md).
    default: ""
  workload:
    description: The workloads for those nemeses, separated by commas. By default all.
    default: ""
  allow-reduced:
    description: If true, the job can pass although the runner denies something that it needs, such as ptrace or root (docs/ci.md).
    default: "false"
  install-only:
    description: If true, only puts gauntlet on the PATH, for later steps such as `gauntlet test`.
    default: "false"
  args:
    description: Further arguments of `gauntlet ci`, for example --shard 2/4 --strict.
    default: ""
  out:
    description: Directory for results.json, index.html, JUnit's XML, and the runs in which something is new.
    default: gauntlet-runs
runs:
  using: composite
  steps:
    - id: release
      shell: bash
      env:
        REPOSITORY: ${{ github.action_repository }}
        REF: ${{ github.action_ref }}
      run: |
        url=${GAUNTLET_RELEASE_URL:-${REF:+$GITHUB_SERVER_URL/$REPOSITORY/releases/download/$REF}}
        [ -z "$url" ] || "$GITHUB_ACTION_PATH/.ci/download" "$url" ~/.local/share/gauntlet >> "$GITHUB_OUTPUT"
        echo ~/.local/share/gauntlet/bin >> "$GITHUB_PATH"
    - id: hashes
      shell: bash
      env:
        STORES: ${{ inputs.store }} ${{ inputs.against }}
      run: |
        cd "$GITHUB_ACTION_PATH"
        echo "source=$(find . -type f -not -path './target/*' -not -path './.git/*' -print0 | sort -z \
          | xargs -0 sha256sum | sha256sum | cut -c 1-16)" >> "$GITHUB_OUTPUT"
        echo "stores=$(sha256sum <<< "$STORES" | cut -c 1-16)" >> "$GITHUB_OUTPUT"
    # Restoring and saving are separate steps, because actions/cache saves nothing if the job fails.
    - id: build-cache
      if: steps.release.outputs.installed != 'true'
      uses: actions/cache/restore@v5
      with:
        path: ~/.local/share/gauntlet
        key: gauntlet-${{ runner.os }}-${{ runner.arch }}-${{ steps.hashes.outputs.source }}
    - id: build
      if: steps.release.outputs.installed != 'true' && steps.build-cache.outputs.cache-hit != 'true'
      shell: bash
      run: |
        "$GITHUB_ACTION_PATH/.ci/package" ~/.local/share/gauntlet
    - if: steps.build.outcome == 'success'
      uses: actions/cache/save@v5
      with:
        path: ~/.local/share/gauntlet
        key: ${{ steps.build-cache.outputs.cache-primary-key }}
    - id: etcd-cache
      if: inputs.install-only != 'true'
      uses: actions/cache/restore@v5
      with:
        path: ~/.cache/gauntlet
        key: gauntlet-etcd-${{ runner.os }}-${{ runner.arch }}-${{ steps.hashes.outputs.source }}-${{ steps.hashes.outputs.stores }}
    # gauntlet prints the artifact's name in its commands, so the name is taken before it runs. A name can be taken once
    # in a workflow run: by this step in another call of a workflow, or in the same job.
    - id: placeholder
      if: inputs.install-only != 'true'
      shell: bash
      run: |
        file=$(mktemp -d)/unfinished.txt
        echo "The job has not uploaded its results." > "$file"
        echo "file=$file" >> "$GITHUB_OUTPUT"
    - id: reserve
      if: inputs.install-only != 'true'
      continue-on-error: true
      uses: actions/upload-artifact@v6
      with:
        name: gauntlet-${{ github.job }}-${{ strategy.job-index }}
        path: ${{ steps.placeholder.outputs.file }}
    - id: artifact
      if: inputs.install-only != 'true'
      shell: bash
      env:
        NAME: gauntlet-${{ github.job }}-${{ strategy.job-index }}
        RESERVED: ${{ steps.reserve.outcome }}
      run: |
        [ "$RESERVED" = success ] || NAME+=-$(od -An -N4 -tx4 /dev/urandom | tr -d ' ')
        echo "name=$NAME" >> "$GITHUB_OUTPUT"
    - id: suite
      if: inputs.install-only != 'true'
      shell: bash
      env:
        STORE: ${{ inputs.store }}
        AGAINST: ${{ inputs.against }}
        SUITE: ${{ inputs.suite }}
        SCENARIOS: ${{ inputs.scenarios }}
        NEMESIS: ${{ inputs.nemesis }}
        WORKLOAD: ${{ inputs.workload }}
        ALLOW_REDUCED: ${{ inputs.allow-reduced }}
        ARGS: ${{ inputs.args }}
        ARTIFACT: ${{ steps.artifact.outputs.name }}.zip
        OUT: ${{ inputs.out }}
      run: |
        # The shell expands the patterns. One that matches nothing reaches gauntlet, which rejects it.
        shopt -s globstar
        partial='[^/[:space:]]\*\*|\*\*[^/[:space:]]'
        if [[ $SCENARIOS =~ $partial ]]; then
          echo "::error::In scenarios, ** must be a whole part of a path, as in tests/**/*.toml."
          exit 64
        fi
        stores=()
        while IFS= read -r store; do
          [ -z "$store" ] || stores+=(--store "$store")
        done <<< "$STORE"
        [ -z "$AGAINST" ] || stores+=(--against "$AGAINST")
        # gauntlet rejects a selection that contradicts itself, such as a suite together with scenarios.
        selection=()
        [ -z "$NEMESIS$WORKLOAD" ] || SUITE=${SUITE:-explore}
        [ -z "$SUITE" ] || selection+=(--suite "$SUITE")
        [ -z "$NEMESIS" ] || selection+=(--nemesis "${NEMESIS//[[:space:]]/}")
        [ -z "$WORKLOAD" ] || selection+=(--workload "${WORKLOAD//[[:space:]]/}")
        [ "$ALLOW_REDUCED" != true ] || selection+=(--allow-reduced)
        # Created before root can, so that they belong to the runner's user.
        mkdir -p "$OUT" ~/.cache/gauntlet
        # Simulated disks and network namespaces need root. Without it, a job that has them is inconclusive.
        as_root=()
        if [ "$(id -u)" != 0 ] && sudo -n true 2>/dev/null; then
          # sudo-rs, which newer runners have, ignores --preserve-env unless it names the variables.
          as_root=(sudo --preserve-env="$(compgen -e | paste -sd,)" env "PATH=$PATH" "HOME=$HOME")
          echo "sudo=true" >> "$GITHUB_OUTPUT"
        fi
        # The runner cancels a job by signaling only this process, and gauntlet needs the signal to save its results.
        # shellcheck disable=SC2086
        exec "${as_root[@]}" gauntlet ci $SCENARIOS "${selection[@]}" "${stores[@]}" --out "$OUT" --artifact "$ARTIFACT" $ARGS
    - if: always() && steps.suite.outputs.sudo == 'true'
      shell: bash
      env:
        OUT: ${{ inputs.out }}
      run: sudo chown -R "$(id -u):$(id -g)" "$OUT" ~/.cache/gauntlet
    - if: always() && steps.etcd-cache.outcome == 'success' && steps.etcd-cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v5
      with:
        path: ~/.cache/gauntlet
        key: ${{ steps.etcd-cache.outputs.cache-primary-key }}
    - if: always() && steps.artifact.outcome == 'success'
      uses: actions/upload-artifact@v6
      with:
        name: ${{ steps.artifact.outputs.name }}
        path: ${{ inputs.out }}
        overwrite: true
