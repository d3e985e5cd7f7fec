# Both tiers of tests: docs/testing.md
name: test
on: [push, pull_request]

jobs:
  tier-1:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 --profile minimal
      - run: cargo +1.100 test --workspace --locked

  tier-1-arm64:
    runs-on: ubuntu-24.04-arm
    steps:
      - uses: actions/checkout@v5
      - run: cargo test --workspace --locked

  tier-2:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - uses: mamba-org/setup-micromamba@v3
      # sudo-rs ignores --preserve-env unless it names the variables.
      - run: sudo --preserve-env="$(compgen -e | paste -sd,)" env "PATH=$PATH" "HOME=$HOME" .ci/run
