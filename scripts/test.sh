#!/usr/bin/env bash
# usage: scripts/test.sh [--install] [ARGUMENTS OF cargo test…]
#
# Runs all tests. The last line says which of them could not run here, and why. `--install` first installs the
# programs that they start (Mosquitto, RabbitMQ, NATS, Chromium, promtool, curl and ip, from Debian's packages; needs
# root).
set -euo pipefail
cd "$(dirname "$0")/.."

# Packages of servers start them as services unless this file says no (101). Ours is removed afterwards.
install_programs() (
  type mosquitto mosquitto_rr rabbitmq-server nats-server chromedriver promtool curl ip >/dev/null 2>&1 && return
  policy=/usr/sbin/policy-rc.d
  if [ ! -e "$policy" ]; then
    trap 'rm -f /usr/sbin/policy-rc.d' EXIT
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod +x "$policy"
  fi
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
    mosquitto mosquitto-clients rabbitmq-server nats-server chromium chromium-driver prometheus curl iproute2 >/dev/null
)

if [ "${1:-}" = --install ]; then
  shift
  install_programs
fi

# Tests that need what is not here add a line: their name, a tab, and why.
MQRAFT_SKIPPED=$(mktemp)
export MQRAFT_SKIPPED
trap 'rm -f "$MQRAFT_SKIPPED"' EXIT

# Tests wait for clocks and brokers more than they compute.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((2 * $(nproc)))}

result=0
cargo test --workspace "$@" || result=$?
if [ -s "$MQRAFT_SKIPPED" ]; then
  printf '\nTests that could not run here, and why:\n'
  cut -f 2- "$MQRAFT_SKIPPED" | sort | uniq -c | sort -rn
elif [ "$result" = 0 ]; then
  printf '\nAll tests were run.\n'
fi
exit "$result"
