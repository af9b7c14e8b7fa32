#!/usr/bin/env bash
# usage: scripts/test.sh [--install] [ARGUMENTS OF cargo nextest run…]
#
# Runs all tests, or those that the arguments choose. It needs only Rust and a C compiler: tests that lack root or a
# program are skipped, and named at the end. With MQRAFT_REQUIRE_ALL=1 they fail instead.
# `--install` first installs the programs that the tests start from Debian's packages, which needs root.
set -euo pipefail
cd "$(dirname "$0")/.."

installer=
if [ "${1:-}" = --install ]; then
  shift
  scripts/install-debian.sh mosquitto:mosquitto mosquitto_rr:mosquitto-clients rabbitmq-server:rabbitmq-server \
    nats-server:nats-server chromium:chromium chromedriver:chromium-driver promtool:prometheus curl:curl ip:iproute2 \
    node:nodejs python3:python3 xz:xz-utils &
  installer=$!
fi

# Where nextest is missing, or older than .config/nextest.toml asks for, it is built once, beside the project's build.
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/tools
PATH=$tools/bin:$PATH
if ! cargo-nextest nextest show-config version >/dev/null 2>&1; then
  echo "The tests run under nextest. Building it in $tools, which takes a few minutes."
  CARGO_PROFILE_DEV_DEBUG=0 cargo install --locked --debug --root "$tools" cargo-nextest@0.9.143 \
    --no-default-features --features default-no-update
  hash -r
fi

# A test that is interrupted cannot remove its files. Brokers that give up root must be able to reach theirs.
scratch=$(mktemp -d)
chmod 755 "$scratch"
trap 'wait; rm -rf "$scratch"' EXIT
# Tests that need what is not here add a line: their name, a tab, and why.
export MQRAFT_SKIPPED=$scratch/skipped
touch "$MQRAFT_SKIPPED"

# nextest does not build the packages' native libraries, which a test loads.
cargo build --locked --workspace --lib --examples --tests
[ -z "$installer" ] || wait "$installer"

result=0
TMPDIR=$scratch cargo-nextest nextest run --workspace --locked "$@" || result=$?
# nextest does not run the examples in the documentation.
if [ $# = 0 ]; then
  cargo test --workspace --locked --doc --quiet || result=$?
fi
if [ -s "$MQRAFT_SKIPPED" ]; then
  sort -u -t $'\t' -k 2 -k 1,1 -o "$MQRAFT_SKIPPED" "$MQRAFT_SKIPPED"
  awk -F '\t' '$2 != why { why = $2; print "\nSkipped: " why } { print "  " $1 }' "$MQRAFT_SKIPPED"
  printf '\nThe tests named above were skipped, although nextest counts them as passed:\n'
  cut -f 2- "$MQRAFT_SKIPPED" | uniq -c | sort -rn
  echo "To run them on Debian, as root: scripts/test.sh --install"
elif [ "$result" = 0 ]; then
  printf '\nNo test lacked anything that it needs.\n'
fi
if [ "$result" = 0 ]; then echo "No test failed."; else echo "FAILED: see the summary above."; fi
exit "$result"
