#!/usr/bin/env bash
# usage: packages/release/publish.sh [ARGUMENTS OF cargo publish…]
#
# The part of crates.sh that publishes the workspace in the current folder. crates.io accepts five new crates at once
# and then one every ten minutes. Cargo neither waits for that nor skips what is published, so this script does both.
set -euo pipefail
log=$(mktemp)
trap 'rm -f "$log"' EXIT

until cargo publish --workspace --color never "$@" 2>&1 | tee "$log"; do
  published=$(sed -n 's/^error: crate \([^@]*\)@.* already exists on .*/\1/p' "$log")
  retry_at=$(sed -n 's/.*status 429.* try again after \(.* GMT\).*/\1/p' "$log")
  if [ -n "$published" ]; then
    echo "Skipping $published, which is published already."
    set -- --exclude "$published" "$@"
  elif [ -n "$retry_at" ]; then
    echo "Waiting for the registry's rate limit until $retry_at."
    seconds=$(($(date --date "$retry_at" +%s) - $(date +%s)))
    # This machine's clock may be ahead of the registry's.
    sleep $((seconds > 0 ? seconds + 1 : 10))
  else
    exit 1
  fi
done
