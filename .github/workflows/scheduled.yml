# The tests that take too long for every change: see tests/README.md.
name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: long
            command: make long
          - name: kubernetes
            command: make kubernetes
          - name: simulation
            command: make simulate SEEDS=${GITHUB_RUN_NUMBER}0001-${GITHUB_RUN_NUMBER}5000
          - name: differential-postgres
            command: make differential ENGINE=postgres SEEDS=${GITHUB_RUN_NUMBER}001-${GITHUB_RUN_NUMBER}005
          - name: differential-mysql
            command: make differential ENGINE=mysql SEEDS=${GITHUB_RUN_NUMBER}001-${GITHUB_RUN_NUMBER}005
    env:
      AWS_EC2_METADATA_DISABLED: "true"
      CFLAGS: -Werror
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # tests/released builds earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Install the programs that tests need
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends etcd-server locales patchelf prometheus sysbench \
            golang-go golang-github-jackc-pgx-v4-dev
      - if: matrix.name == 'kubernetes'
        uses: helm/kind-action@v1
        with:
          version: v0.31.0
          install_only: true
      - run: ${{ matrix.command }}
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.name }}
          path: |
            tests/long.txt
            build/test-logs
            build/differential
