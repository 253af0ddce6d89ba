# The targets of .ci/run, on GitHub's runners.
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

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      AWS_EC2_METADATA_DISABLED: "true"
      CFLAGS: -Werror
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests/released builds earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - name: Install the programs that tests need
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends etcd-server locales patchelf prometheus
      - run: make check
      - run: make test
      - run: make test-all ARGS=--resume
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs
          path: build/test-logs
