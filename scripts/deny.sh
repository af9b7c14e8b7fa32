#!/usr/bin/env bash
# usage: scripts/deny.sh [bans|licenses|sources|advisories…]
#
# Runs these checks of cargo-deny, or all four. Exits with 77 if the advisory database cannot be fetched.
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# != 0 ] || set -- bans licenses sources advisories

for check; do
  if [ "$check" = advisories ] && ! cargo deny fetch db; then
    echo "Cannot check advisories: their database cannot be reached." >&2
    exit 77
  fi
  cargo deny check "$check"
done
