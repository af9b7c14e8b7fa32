#!/usr/bin/env bash
# Builds the program of each recorded release from the history of this repository, and prints the directory that holds
# them as COMMIT/mqraft: the value for MQRAFT_RELEASES. Each is built once and kept below the target directory.
set -euo pipefail
recordings=$(cd "$(dirname "$0")" && pwd)
cd "$recordings/../../../.."
home=$(realpath -m "${CARGO_TARGET_DIR:-target}")/released

for recording in "$recordings"/*/; do
  commit=$(basename "$recording")
  [ ! -x "$home/$commit/mqraft" ] || continue
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "This clone lacks the release $commit. Fetch the whole history: git fetch --unshallow" >&2
    exit 1
  fi
  rm -rf "$home/source"
  mkdir -p "$home/source" "$home/$commit"
  # The releases share their built dependencies. With -m the sources are newer than the last release's build.
  git archive "$commit" | tar -x -m -C "$home/source"
  # Without the broker of `mqraft demo`, for which no test asks.
  (
    cd "$home/source"
    export CARGO_TARGET_DIR=$home/build CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0
    cargo build --locked -p mqraft --no-default-features
  ) >&2
  cp "$home/build/debug/mqraft" "$home/$commit/mqraft"
done
echo "$home"
