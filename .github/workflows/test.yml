# Both tiers of tests: docs/testing.md
name: test
on: [push, pull_request]

jobs:
  tier-1:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: cargo test --workspace --locked

  thorough:
    runs-on: ubuntu-latest
    env:
      GAUNTLET_THOROUGH: "1"
    steps:
      - uses: actions/checkout@v5
      - run: cargo test --workspace --locked
      - run: sudo target/debug/gauntlet selftest --quick

  tier-2:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v3
      # sudo-rs ignores --preserve-env unless it names the variables.
      - run: sudo --preserve-env="$(compgen -e | paste -sd,)" env "PATH=$PATH" "HOME=$HOME" .ci/run
