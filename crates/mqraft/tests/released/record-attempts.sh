#!/usr/bin/env bash
# usage: record-attempts.sh FAILING DIRECTORY
#
# Records a consumer with a dead-letter topic. It gives up one message after six attempts, and is killed after the fifth
# attempt at the next. FAILING is failing.rs, built as an example of the release. The result is DIRECTORY/attempts.tar.gz.
set -euo pipefail
# shellcheck source=crates/mqraft/tests/released/site.sh
source "$(dirname "$0")/site.sh"
out=$(realpath -m "$2")
mkdir "$work/consumer"
cd "$work/consumer"

send() { mosquitto_pub -h 127.0.0.1 -p "$port" -q 1 -t in -m "$1"; }
has_stored() { (($(grep -raoF "$1" "$work/state" | wc -l) == $2)); }

XDG_STATE_HOME=$work/state "$program" "mqtt://127.0.0.1:$port" gw-1 2>"$work/gw-1.log" &
pids+=($!)
await has_subscribed 1
send first
send poison
mosquitto_sub -h 127.0.0.1 -p "$port" -t dead -C 1 -W 60 >letter.json
await has_stored '"count":5,"cause":"cannot parse"' 2
cut_power "${pids[1]}"
pids=("${pids[0]}")
has_stored '"count":6,"cause":null' 1

subscriptions | grep ' in$' | sort -u >session.txt
mv "$work"/state/raft-over-mqtt/*/gw-1 data
mkdir -p "$out"
tar --sparse --format=posix -czf "$out/attempts.tar.gz" .
