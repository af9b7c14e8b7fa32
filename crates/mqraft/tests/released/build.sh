#!/usr/bin/env bash
# usage: build.sh COMMIT
#
# Builds the program and the example `counter` of a release from the history of this repository. Prints the directory that
# holds them as COMMIT/mqraft and COMMIT/counter, which is the value for MQRAFT_RELEASES.
#
# A release never changes, so its programs are built once and kept in the user's cache. Other clones and commits reuse them,
# and they survive `cargo clean`. MQRAFT_RELEASES selects another directory.
set -euo pipefail
commit=${1:?name the commit of a release}
programs=$(realpath -m "${MQRAFT_RELEASES:-${XDG_CACHE_HOME:-$HOME/.cache}/mqraft-releases/$(uname -m)}")
cd "$(dirname "$0")/../../../.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}")/released

if [ ! -x "$programs/$commit/mqraft" ] || [ ! -x "$programs/$commit/counter" ]; then
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "This clone lacks the release $commit. Fetch the whole history: git fetch --unshallow" >&2
    exit 1
  fi
  rm -rf "$work/source"
  mkdir -p "$work/source" "$programs/$commit"
  # With -m the sources are newer than the build of an earlier release.
  git archive "$commit" | tar -x -m -C "$work/source"
  # Without the broker of `mqraft demo`, for which no test asks.
  (
    cd "$work/source"
    export CARGO_TARGET_DIR=$work/build CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0
    cargo build --locked -p mqraft --no-default-features
    cargo build --locked -p raft-over-mqtt --example counter
  ) >&2
  for built in mqraft examples/counter; do
    program=$programs/$commit/${built##*/}
    # An interrupted copy must not pass for a built program.
    cp "$work/build/debug/$built" "$program.$$"
    mv "$program.$$" "$program"
  done
fi
echo "$programs"
