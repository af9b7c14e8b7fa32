#!/usr/bin/env bash
# usage: scripts/test.sh [--install] [ARGUMENTS OF cargo test…]
#
# Runs `cargo test --workspace` and sums up its results. It needs only Rust and a C compiler: tests that lack root or a
# program are skipped, and named at the end. With MQRAFT_REQUIRE_ALL=1 they fail instead.
# `--install` first installs the programs that the tests start from Debian's packages, which needs root.
set -euo pipefail
cd "$(dirname "$0")/.."

installer=
if [ "${1:-}" = --install ]; then
  shift
  scripts/install-debian.sh mosquitto:mosquitto mosquitto_rr:mosquitto-clients rabbitmq-server:rabbitmq-server \
    nats-server:nats-server chromium:chromium chromedriver:chromium-driver promtool:prometheus curl:curl ip:iproute2 \
    node:nodejs python3:python3 xz:xz-utils pgrep:procps &
  installer=$!
fi

# A test that is interrupted cannot remove its files. Brokers that give up root must be able to reach theirs.
scratch=$(mktemp -d)
chmod 755 "$scratch"
mkdir -m 1777 "$scratch/tmp"
trap 'wait; rm -rf "$scratch"' EXIT
# Tests that need what is not here add a line: their name, a tab, and why.
export MQRAFT_SKIPPED=$scratch/skipped
touch "$MQRAFT_SKIPPED"

# `cargo test` does not build the packages' native libraries, which a test loads.
cargo build --locked --workspace --lib --examples --tests
[ -z "$installer" ] || wait "$installer"

result=0
TMPDIR=$scratch/tmp cargo test --workspace --locked --no-fail-fast "$@" 2>&1 | tee "$scratch/output" || result=$?
if [ -n "$(ls -A "$scratch/tmp")" ]; then
  printf '\nThe tests left files in their temporary directory, which is now removed:\n'
  find "$scratch/tmp" -mindepth 1 -maxdepth 3
fi
if [ -s "$MQRAFT_SKIPPED" ]; then
  sort -u -t $'\t' -k 2 -k 1,1 -o "$MQRAFT_SKIPPED" "$MQRAFT_SKIPPED"
  awk -F '\t' '$2 != why { why = $2; print "\nSkipped: " why } { print "  " $1 }' "$MQRAFT_SKIPPED"
  printf '\nThe tests named above were skipped, although cargo counts them as passed:\n'
  cut -f 2- "$MQRAFT_SKIPPED" | uniq -c | sort -rn
  echo "To run them on Debian, as root: scripts/test.sh --install"
elif [ "$result" = 0 ]; then
  printf '\nNo test lacked anything that it needs.\n'
fi
# A filter that matches no test is an error.
awk '/^test .* FAILED$/
  /^test result:/ { passed += $4; failed += $6; ignored += $8 }
  END { printf "%d passed, %d failed, %d ignored.\n", passed, failed, ignored; exit !passed }' "$scratch/output" || result=1
if [ "$result" = 0 ]; then echo "No test failed."; else echo "FAILED: see above."; fi
exit "$result"
