#!/usr/bin/env bash
# usage: build.sh [COMMIT…]
#
# Builds the programs of these releases, by default all that are recorded, from the history of this repository. Prints the
# directory that holds them as COMMIT/mqraft, which is the value for MQRAFT_RELEASES. A release that has the example
# `counter` gets COMMIT/counter too.
#
# A release never changes, so its program is built once and kept in the user's cache. Other clones and commits reuse it, and
# it survives `cargo clean`. MQRAFT_RELEASES selects another directory.
set -euo pipefail
cd "$(dirname "$0")"
recordings=(*/)
commits=("${@:-${recordings[@]%/}}")
cd "$OLDPWD"
programs=$(realpath -m "${MQRAFT_RELEASES:-${XDG_CACHE_HOME:-$HOME/.cache}/mqraft-releases/$(uname -m)}")
cd "$(dirname "$0")/../../../.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}")/released

for commit in "${commits[@]}"; do
  program=$programs/$commit/mqraft
  counter=$programs/$commit/counter
  git cat-file -e "$commit:examples/counter.rs" 2>/dev/null || counter=
  [ ! -x "$program" ] || [ ! -x "${counter:-$program}" ] || continue
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "This clone lacks the release $commit. Fetch the whole history: git fetch --unshallow" >&2
    exit 1
  fi
  rm -rf "$work/source"
  mkdir -p "$work/source" "$programs/$commit"
  # The releases share their built dependencies. With -m the sources are newer than the last release's build.
  git archive "$commit" | tar -x -m -C "$work/source"
  # Without the broker of `mqraft demo`, for which no test asks.
  (
    cd "$work/source"
    export CARGO_TARGET_DIR=$work/build CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0
    cargo build --locked -p mqraft --no-default-features
    [ -z "$counter" ] || cargo build --locked -p raft-over-mqtt --example counter
  ) >&2
  if [ -n "$counter" ]; then
    cp "$work/build/debug/examples/counter" "$counter.$$"
    mv "$counter.$$" "$counter"
  fi
  # An interrupted copy must not pass for a built program.
  cp "$work/build/debug/mqraft" "$program.$$"
  mv "$program.$$" "$program"
done
echo "$programs"
