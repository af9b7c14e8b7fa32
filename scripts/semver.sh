#!/usr/bin/env bash
# usage: scripts/semver.sh COMMIT
#
# Fails if a program that was written against the library of that commit may no longer compile. Needs
# cargo-semver-checks.
set -euo pipefail
cd "$(dirname "$0")/.."
release=${1:?name the commit of a release}

check() {
  cargo semver-checks --baseline-rev "$release" --release-type minor --all-features --package "$1" 2>&1
}

check raft-over-mqtt
check mqraft-http

# cargo-semver-checks does not follow `pub use` into other crates. So the inner crates are checked too, but only a
# finding about a name that the library exports is a failure: all else in them may change.
result=0
for crate in raft replica store mqtt; do
  exported=$(git show "$release:crates/node/src/lib.rs" | tr -d '\n' | grep -oP "pub use $crate::\K[^;]+" |
    sed -E 's/ as \w+//g' | grep -oP '\w+')
  report=$(check "mqraft-$crate") || true
  if ! grep -q ' Summary ' <<<"$report"; then
    echo "$report"
    exit 1
  fi
  # A variant counts by the name of its enum.
  findings=$(sed -n '/^Failed in:/,/^$/{s/[^ ]*\.rs:[0-9]*//;s/\(variant \w*\)::\w*/\1/;p}' <<<"$report")
  if grep -wF "$exported" <<<"$findings"; then
    echo "mqraft-$crate: the lines above break what the library exports"
    result=1
  else
    echo "mqraft-$crate: no break in the $(wc -l <<<"$exported") names that the library exports"
  fi
done
exit "$result"
