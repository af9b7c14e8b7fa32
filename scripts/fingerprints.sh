#!/usr/bin/env bash
# usage: scripts/fingerprints.sh [SEEDS] >FILE
#
# Prints fingerprints of all that nodes do in the scripted tests of crates/replica, and in SEEDS seeds (default 200) of
# each kind of simulation. They cover every effect with its bytes, and the deadline and the lease after each step.
#
# A change that is meant to keep the behaviour must leave this output as it is. Run it before and after, and use diff.
set -euo pipefail
cd "$(dirname "$0")/.."
seeds=${1:-200}

MQRAFT_FINGERPRINTS=$(mktemp)
export MQRAFT_FINGERPRINTS
trap 'rm -f "$MQRAFT_FINGERPRINTS"' EXIT

cargo test --locked --quiet -p mqraft-replica --lib >&2
LC_ALL=C sort "$MQRAFT_FINGERPRINTS"

for kind in '' --auto --sites --plant --pair --take-over --elect --newcomers --replicas; do
  printf 'sim %-12s' "$kind"
  cargo run --release --locked --quiet -p sim -- --seeds "0..$seeds" --seconds 60 ${kind:+"$kind"} | grep ^fingerprint
done
