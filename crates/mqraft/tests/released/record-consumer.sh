#!/usr/bin/env bash
# usage: record-consumer.sh FORWARDER DIRECTORY
#
# Records a consumer that was killed again and again, until its back-off reached five minutes. FORWARDER is the release's
# build of examples/forwarder.rs. The result is DIRECTORY/consumer.tar.gz.
#
# A broker's database would expire, and only Mosquitto could read it. So session.txt has the client id, QoS and filter
# that the broker logged, from which a test creates the session again.
set -euo pipefail
# shellcheck source=crates/mqraft/tests/released/site.sh
source "$(dirname "$0")/site.sh"
out=$(realpath -m "$2")
mkdir "$work/consumer"
cd "$work/consumer"

has_stored() { grep -rqF "$1" "$work/state"; }

for crashes in {0..8}; do
  XDG_STATE_HOME=$work/state "$program" "mqtt://127.0.0.1:$port" gw-1 2>"$work/gw-1.log" &
  pids+=($!)
  await has_subscribed $((crashes + 1))
  await has_stored _/consumer/forwarder
  await has_stored "\"crashes\":$crashes"
  cut_power "${pids[1]}"
  pids=("${pids[0]}")
done
has_stored '"back_off":300000'

subscriptions | grep ' in$' | sort -u >session.txt
retained -t 'raft/default/consumers/#' -v >retained.txt
mv "$work"/state/raft-over-mqtt/*/gw-1 data
mkdir -p "$out"
tar --sparse --format=posix -czf "$out/consumer.tar.gz" .
