#!/usr/bin/env bash
# usage: record-lone.sh PROGRAM DIRECTORY
#
# Records a pair that `setup` and `join` configured, with its invitation. gw-2 fails, and gw-1 continues alone, stores a
# key and its permit, and then loses power too. The result is DIRECTORY/lone-machine.tar.gz.
set -euo pipefail
# shellcheck source=crates/mqraft/tests/released/site.sh
source "$(dirname "$0")/site.sh"
out=$(realpath -m "$2")
mkdir "$work/pair"
cd "$work/pair"

start_machine() {
  # The recording keeps these addresses, which no other test uses.
  "$program" "${@:2}" --yes --id "$1" --dir "$PWD/$1" --data-dir "$PWD/$1/data" --direct "127.77.1.${1#gw-}:0" >/dev/null
  "$program" node --config "$PWD/$1/mqraft.toml" 2>"$work/$1.log" &
  pids+=($!)
}

start_machine gw-1 setup "mqtt://127.0.0.1:$port" --cluster pair --tiebreaker broker --take-over-after 8s
await status_has 'gw-1 is leader'
ask invite >invitation.txt
start_machine gw-2 join <invitation.txt
await status_has 'survives: the loss of gw-1 or gw-2'

cut_power "${pids[2]}"
await ask put written alone
await grep -rq '"permit":{' gw-1/data
ask list >keys.txt
cut_power "${pids[1]}"
pids=("${pids[0]}")
await both_are_offline
retained -t '#' -F '%t %x' >retained.txt
# These describe the recording machine, and would stop the nodes on any other. record-hardware.sh records them.
rm -f ./*/mqraft.machine ./*/data/.machine
sed -i "s|$PWD|@DIR@|g; s|:$port|:@PORT@|g" ./*/mqraft.toml
mkdir -p "$out"
tar --sparse --format=posix -czf "$out/lone-machine.tar.gz" .
