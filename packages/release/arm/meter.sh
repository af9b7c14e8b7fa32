#!/bin/bash
# The service that failover.sh moves between the machines. It answers on the floating address with its machine, its
# token and a digest of the files that it found at its start, and keeps sending heartbeats to the test.
#
# `meter digest DIRECTORY` prints such a digest, and `meter write` changes the files.
set -euo pipefail
export LC_ALL=C
cd "${2:-/var/lib/mqraft-services/meter}"

digest() {
  find . -name .mqraft -prune -o -type l -printf '%p %l\n' -o -type f -printf '%p %m %T@\n' -exec sha256sum {} + |
    sort | sha256sum | cut -d ' ' -f 1
}

case ${1:-} in
  digest) digest ;;
  write)
    mkdir -p "$HOSTNAME"
    head -c 500000 /dev/urandom >>readings
    for number in {1..20}; do echo "$RANDOM" >"$HOSTNAME/zähler $number"; done
    seq "$RANDOM" >"$HOSTNAME/text"
    chmod 640 "$HOSTNAME/text"
    ln -sfn "$HOSTNAME/text" latest
    ;;
  *)
    socat -U TCP-LISTEN:8080,bind=192.0.2.7,reuseaddr,fork "EXEC:echo $MQRAFT_NODE $MQRAFT_FENCING_TOKEN $(digest)" &
    while true; do
      echo "$MQRAFT_NODE $MQRAFT_FENCING_TOKEN $$" >/dev/udp/192.0.2.254/9000 || true
      sleep 0.5
    done
    ;;
esac
