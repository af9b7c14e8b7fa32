# Builds the release folder from all platforms that compile. For a tag, it becomes a draft release; no registry gets
# anything. Only x86-64 Linux is required, since its program writes the manual pages of the Debian packages.
#
# NOT RUN: this workflow is checked with actionlint only. docs/internals/releasing.md says for which targets its scripts
# have run.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.100.1

defaults:
  run:
    shell: bash

jobs:
  compile:
    strategy:
      fail-fast: false
      matrix:
        target:
          - x86_64-unknown-linux-gnu
          - aarch64-unknown-linux-gnu
          - armv7-unknown-linux-gnueabihf
          - x86_64-unknown-linux-musl
          - aarch64-unknown-linux-musl
          - x86_64-apple-darwin
          - aarch64-apple-darwin
          - x86_64-pc-windows-msvc
    runs-on: >-
      ${{ endsWith(matrix.target, 'darwin') && 'macos-latest'
      || endsWith(matrix.target, 'msvc') && 'windows-latest'
      || 'ubuntu-latest' }}
    env:
      TARGET: ${{ matrix.target }}
    steps:
      # On Windows, Git would give the scripts CRLF line ends.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$TARGET"
      - run: packages/release/compile.sh "$TARGET"
      # An artifact would lose the files' modes.
      - name: Archive
        run: |
          shopt -s extglob
          tar -cf "$TARGET.tar" "target/$TARGET"/dist/@(mqraft|*.so|*.dylib|*.dll)
      - uses: actions/upload-artifact@v7
        with:
          name: compiled-${{ matrix.target }}
          path: ${{ matrix.target }}.tar

  pack:
    needs: compile
    # Also if a target has failed.
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    permissions:
      contents: write
    env:
      MQRAFT_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/download-artifact@v8
        with:
          pattern: compiled-*
          merge-multiple: true
      - name: Pack
        run: |
          archives=(*.tar)
          for archive in "${archives[@]}"; do tar -xf "$archive"; done
          scripts/release.sh --no-build "${archives[@]%.tar}"
      - run: timeout 60 target/x86_64-unknown-linux-gnu/dist/mqraft demo --kill-leader-after 5s --exit
      - uses: actions/upload-artifact@v7
        with:
          name: release-folder
          path: target/release-folder
      - name: Draft the release
        if: github.ref_type == 'tag'
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "The tag has to be v$version."; exit 1; }
          node packages/release/readme.js CHANGELOG.md | awk -v version="$version" '/^## / { wanted = $2 == version } wanted' >notes.txt
          gh release create "$GITHUB_REF_NAME" --draft --notes-file notes.txt target/release-folder/*
        env:
          GH_TOKEN: ${{ github.token }}

  # Installs both packages from the release folder, with the oldest Node.js and Python that they support.
  load-on-windows:
    needs: pack
    # Also if another target has failed.
    if: ${{ !cancelled() && needs.pack.result == 'success' }}
    runs-on: windows-latest
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release-folder
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.10"
      - run: npm install ./node-raft-over-mqtt-*.tgz
      - run: node -p "require('node-raft-over-mqtt').generateKey().length"
      - run: python -m pip install --no-index --find-links . raft-over-mqtt
      - run: python -c "import raft_over_mqtt; print(len(raft_over_mqtt.generate_key()))"
