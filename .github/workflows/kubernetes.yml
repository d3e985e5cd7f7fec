# Every night: two API servers of Kubernetes on an etcd whose members are killed. docs/kubernetes.md
name: kubernetes
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

jobs:
  apiservers:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        scenario: [random-kills, defrag-crash, docs/kubernetes/paused.toml]
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: kubernetes
          create-args: -c conda-forge kubernetes-server
      - run: cargo build --locked
      - run: |
          PATH=$PATH:$(micromamba run -n kubernetes printenv CONDA_PREFIX)/bin
          target/debug/gauntlet test ${{ matrix.scenario }} --after 15s --store etcd@3.7.5 -- docs/kubernetes/apiservers.sh 60
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: report-${{ strategy.job-index }}
          path: runs/latest/report.html
