#!/usr/bin/env bash
# usage: record-counter.sh COUNTER DIRECTORY
#
# Records an exact counter that was killed after 100 pulses, and Mosquitto's database, in which 50 more wait. COUNTER is the
# release's build of examples/counter.rs. The result is DIRECTORY/counter.tar.gz.
set -euo pipefail
is_persistent=1
# shellcheck source=crates/mqraft/tests/released/site.sh
source "$(dirname "$0")/site.sh"
out=$(realpath -m "$2")
cd "$work"

send() { mosquitto_pub -h 127.0.0.1 -p "$port" -q 1 -t in -m 1 --repeat "$1"; }
has_acknowledged() { (($(grep -c 'Received PUBACK from consumer-counter' mosquitto.log) >= $1)); }

XDG_STATE_HOME=$work/state "$program" "mqtt://127.0.0.1:$port" gw-1 default >gw-1.log 2>&1 &
pids+=($!)
await has_subscribed 1
send 100
await has_acknowledged 100
cut_power "${pids[1]}"
pids=("${pids[0]}")
await grep -E 'Client consumer-counter.* (closed its connection|disconnected)' mosquitto.log
send 50
kill -USR1 "${pids[0]}"
await test -s mosquitto.db

mkdir -p "$out"
tar --sparse --format=posix -czf "$out/counter.tar.gz" mosquitto.db state
