# The manual's commands and links, and the ways to install besides the archive: too long for .ci/run.
name: install
on:
  push:
    branches: [main]
  workflow_dispatch:

jobs:
  manual:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: .ci/package dist/gauntlet
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - uses: mamba-org/setup-micromamba@v3
      # sudo-rs ignores --preserve-env unless it names the variables.
      - run: |
          sudo --preserve-env="$(compgen -e | paste -sd,)" env "PATH=$PATH" "HOME=$HOME" "DIST=$PWD/dist" \
            .ci/try-docs dist/gauntlet/bin/gauntlet

  links:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: lycheeverse/lychee-action@v2
        with: {args: "--exclude-all-private README.md docs"}

  cargo:
    runs-on: ubuntu-latest
    strategy:
      matrix: {way: [clone, cargo]}
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - run: .ci/try-install ${{ matrix.way }}

  image:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: docker build -f Containerfile -t gauntlet .
      - run: .ci/try-install image gauntlet
