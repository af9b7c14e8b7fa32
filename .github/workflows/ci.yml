# Runs .ci/run as root on Debian, whose packages it installs, the library's tests on Windows, and the demo and
# all tests on macOS.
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

env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: rust:1.100.1-bookworm
      # Tests create network and mount namespaces, and need a first process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Debian 12's own is too old for the package.
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run

  windows:
    runs-on: windows-latest
    timeout-minutes: 45
    steps:
      # Tests compare recorded files byte by byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install ${{ env.RUSTUP_TOOLCHAIN }} --profile minimal
      - run: cargo build --locked -p mqraft-store -p raft-over-mqtt -p testkit --bins --examples --tests
      - run: cargo test --locked -p mqraft-store -p raft-over-mqtt -p testkit --tests --no-fail-fast
      - run: cargo check --locked -p node-package -p python-package

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo run -- demo --exit
      - run: scripts/test.sh --all
