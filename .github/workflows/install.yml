# Each way to install, and the manual's commands. Each is a release build of its own: too long for .ci/run.
name: install
on:
  push:
    branches: [main]
  workflow_dispatch:

jobs:
  archive:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: .ci/package dist/gauntlet
      - run: .ci/try-install archive dist/gauntlet-linux-x86_64.tar.gz
      - run: .ci/try-docs dist/gauntlet/bin/gauntlet

  cargo:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - run: .ci/try-install cargo

  image:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: docker build -f Containerfile -t gauntlet .
      - run: .ci/try-install image gauntlet
