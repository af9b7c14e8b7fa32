# Builds the release folder for all platforms. For a tag, it becomes a draft release; no registry gets anything.
#
# NOT RUN: this workflow is checked with actionlint only. Its scripts have run for the targets marked "run".
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  compile:
    strategy:
      fail-fast: false
      matrix:
        target:
          - x86_64-unknown-linux-gnu # run
          - aarch64-unknown-linux-gnu
          - armv7-unknown-linux-gnueabihf # not run
          - x86_64-unknown-linux-musl # not run
          - aarch64-unknown-linux-musl # not run
          - x86_64-apple-darwin # not run
          - aarch64-apple-darwin # not run
    runs-on: ${{ endsWith(matrix.target, 'darwin') && 'macos-latest' || 'ubuntu-latest' }}
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$TARGET"
      - run: packages/release/compile.sh "$TARGET"
      # An artifact would lose the files' modes.
      - run: tar -cf "$TARGET.tar" "target/$TARGET/dist/mqraft" "target/$TARGET"/dist/libraft_over_mqtt_*
      - uses: actions/upload-artifact@v4
        with:
          name: compiled-${{ matrix.target }}
          path: ${{ matrix.target }}.tar

  pack:
    needs: compile
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/download-artifact@v5
        with:
          pattern: compiled-*
          merge-multiple: true
      - name: Pack
        run: |
          archives=(*.tar)
          for archive in "${archives[@]}"; do tar -xf "$archive"; done
          scripts/release.sh --no-build "${archives[@]%.tar}"
      - run: timeout 60 target/x86_64-unknown-linux-gnu/dist/mqraft demo --kill-leader-after 5s --exit
      - uses: actions/upload-artifact@v4
        with:
          name: release-folder
          path: target/release-folder
      - if: github.ref_type == 'tag'
        run: gh release create "$GITHUB_REF_NAME" --draft --notes-file CHANGELOG.md target/release-folder/*
        env:
          GH_TOKEN: ${{ github.token }}
