# What .ci/run does, on GitHub's runners, with a job for each directory of tests.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  AWS_EC2_METADATA_DISABLED: "true"
  BOREAL_REQUIRE_SERVICES: "1"
  CFLAGS: -Werror

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: make check docs

  test:
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        suite: # a unit test compares this list with SUITES in tests/suites.py
          - unit
          - smoke
          - integration
          - e2e/availability
          - e2e/backups
          - e2e/clusters
          - e2e/conformance
          - e2e/fleet
          - e2e/imports
          - e2e/monitoring
          - e2e/mysql
          - e2e/postgres
          - e2e/regions
          - e2e/serverless
          - e2e/versions
          - e2e/zero_etl
          - simulation
          - differential
          - released
          - deploy
          - kubernetes
          - packaging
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
      - name: Install the programs that tests need # the runner has Docker, Compose, Chromium and Java
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends etcd-server iptables locales patchelf prometheus \
            php-cli php-mysql php-pgsql postgresql-client ruby
      - name: Run the tests # as root, because some mount file systems or drop a container's packets
        run: >-
          sudo --preserve-env=AWS_EC2_METADATA_DISABLED,BOREAL_REQUIRE_SERVICES,CFLAGS
          env PATH="$PATH" make test-all SUITES=${{ matrix.suite }}
      - if: failure()
        run: sudo chown --recursive "$USER" build
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-logs-${{ strategy.job-index }}
          path: build/test-logs

  arm: # on a real processor, which orders memory more weakly than emulation does
    name: arm (${{ matrix.target }})
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target: # each runs both engines
          - arm
          - test-all SUITES=smoke,storage_node,compute_node
          - test-safety
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Install the programs that tests need
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends etcd-server iptables locales patchelf prometheus \
            php-cli php-mysql php-pgsql postgresql-client ruby
      - name: Run the tests
        run: >-
          sudo --preserve-env=AWS_EC2_METADATA_DISABLED,BOREAL_REQUIRE_SERVICES,CFLAGS
          env PATH="$PATH" make ${{ matrix.target }}
      - if: failure()
        run: sudo chown --recursive "$USER" build
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: arm-test-logs-${{ strategy.job-index }}
          path: build/test-logs
