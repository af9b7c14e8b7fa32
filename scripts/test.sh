#!/usr/bin/env bash
# usage: scripts/test.sh [--install] [ARGUMENTS OF cargo nextest run…]
#
# Runs all tests, or those that the arguments choose. The last line says which of them could not run here, and why.
# `--install` also installs nextest and, from Debian's packages (needs root), the programs that the tests start.
set -euo pipefail
cd "$(dirname "$0")/.."

installer=
if [ "${1:-}" = --install ]; then
  shift
  scripts/install-debian.sh mosquitto:mosquitto mosquitto_rr:mosquitto-clients rabbitmq-server:rabbitmq-server \
    nats-server:nats-server chromium:chromium chromedriver:chromium-driver promtool:prometheus curl:curl ip:iproute2 \
    node:nodejs python3:python3 xz:xz-utils &
  installer=$!
  command -v cargo-nextest >/dev/null || cargo install --locked --debug cargo-nextest
fi
if ! command -v cargo-nextest >/dev/null; then
  echo "The tests run under nextest, which is not installed: cargo install --locked cargo-nextest" >&2
  exit 2
fi

# Tests that need what is not here add a line: their name, a tab, and why.
MQRAFT_SKIPPED=$(mktemp)
export MQRAFT_SKIPPED
trap 'wait; rm -f "$MQRAFT_SKIPPED"' EXIT

# nextest does not build the packages' native libraries, which a test loads.
cargo build --locked --workspace --lib --examples --tests
[ -z "$installer" ] || wait "$installer"

result=0
cargo nextest run --workspace --locked "$@" || result=$?
# nextest does not run the examples in the documentation.
if [ $# = 0 ]; then
  cargo test --workspace --locked --doc --quiet || result=$?
fi
if [ -s "$MQRAFT_SKIPPED" ]; then
  printf '\nTests that could not run here, and why:\n'
  cut -f 2- "$MQRAFT_SKIPPED" | sort | uniq -c | sort -rn
elif [ "$result" = 0 ]; then
  printf '\nNo test lacked anything that it needs.\n'
fi
exit "$result"
