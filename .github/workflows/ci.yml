# Runs .ci/run as root on Debian, whose packages it installs, and the library's tests on Windows and macOS.
#
# NOT RUN: this workflow is checked with actionlint only. .ci/run itself runs before every change lands.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: rust:1.95-bookworm
      # Tests create network and mount namespaces, and need a first process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Debian 12's own is too old for the package.
      - uses: actions/setup-node@v6
        with:
          node-version: 24
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run

  library:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      # Tests compare recorded files byte by byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo build --locked --profile test -p mqraft-store -p raft-over-mqtt -p testkit --bins --examples --tests
      - run: cargo test --locked -p mqraft-store -p raft-over-mqtt -p testkit --tests --no-fail-fast
      - run: cargo check --locked -p node-package -p python-package
      - if: runner.os == 'macOS'
        run: cargo check --locked -p mqraft
