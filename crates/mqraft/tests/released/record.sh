#!/usr/bin/env bash
# Records what a released build leaves on disk: record.sh PROGRAM DIRECTORY. The test beside it opens that with
# today's build. Record each release in a directory named after its commit, and add it to RELEASES in
# crates/testkit/src/program/recorded/mod.rs.
set -euo pipefail
program=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d) pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
printf 'user root\nlistener %s 127.0.0.1\nallow_anonymous true\n' "$port" >"$work/mosquitto.conf"
mosquitto -c "$work/mosquitto.conf" 2>/dev/null & pids+=($!)
"$program" keygen >"$work/cluster.key"
cluster=(--broker "mqtt://127.0.0.1:$port" --cluster released --key-file "$work/cluster.key")
ask() { "$program" "$@" "${cluster[@]}"; }
for id in a b c; do
  "$program" node "${cluster[@]}" --id $id --voters a,b,c --data-dir "$work/$id" --tag "site=$id" 2>/dev/null &
  pids+=($!)
done
until ask leader >/dev/null 2>&1; do sleep 0.2; done

for door in 1 2 3 4 5; do ask put "door/$door" "open $door" >/dev/null; done
ask put 'ключ/ü 1' 'snow ☃' >/dev/null
ask add count 41 >/dev/null
ask add count >/dev/null
ask delete door/3 >/dev/null
ask lease grant 1440m | sed -n 1p >"$work/lease"
ask put held yes --lease "$(<"$work/lease")" >/dev/null
ask settings --lease 1500ms >/dev/null
ask list >"$work/saved.txt"
ask snapshot save "$work/saved.snapshot" >/dev/null
ask member list >"$work/members.txt"
kill -9 "${pids[3]}" # c stays behind.
for door in 6 7; do ask put "door/$door" "open $door" >/dev/null; done
ask list >"$work/expected.txt"
ask settings >"$work/settings.txt"
kill -TERM "${pids[1]}"
wait "${pids[1]}"
kill -9 "${pids[2]}"

# Two gateways and a witness that `mqraft init` configured lose power while a program runs.
mkdir "$work/sites"
cd "$work/sites"
machines=()
for id in gw-1 gw-2 w; do
  "$program" init --broker "mqtt://127.0.0.1:$port" --cluster sites --id $id --dir "$PWD/$id" \
    --data-dir "$PWD/$id/data" --cluster-key-file "$work/cluster.key" >/dev/null
  if [ $id = w ]; then
    "$program" witness --config $id/mqraft.toml 2>/dev/null &
  else
    "$program" run --node --config $id/mqraft.toml --name collector -- \
      sh -c 'printenv MQRAFT_FENCING_TOKEN >token; exec sleep 600' 2>/dev/null &
  fi
  pids+=($!) machines+=($!)
done
cluster=(--config gw-1/mqraft.toml)
until [[ $(ask status 2>&1) == *"3 of 3 voters"* && -s token ]]; do sleep 0.2; done
ask put site plant-a >/dev/null
ask list >expected.txt
kill -9 "${machines[@]}"
sed -i "s|$PWD|@DIR@|g; s|:$port|:@PORT@|g" ./*/mqraft.toml

# Prints a command's flags, then each of its subcommands with theirs.
flags() {
  local help command
  help=$("$program" "$@" --help)
  [ $# = 0 ] || echo "$*"
  sed -nE "s/^( {6}|  -., )(--[a-z0-9-]+).*/${*:+$* }\2/p" <<<"$help" | sed -e '/--help$/d' -e '/--version$/d'
  # They stand below `Commands:`, or in groups from `Services:` on.
  sed -nE -e '/^Commands:/,/^$/s/^  ([a-z-]+).*/\1/p' -e '/^Services:/,/^General:/s/^  ([a-z-]+).*/\1/p' <<<"$help" | while read -r command; do
    [ "$command" = help ] || flags "$@" "$command"
  done
}

mkdir -p "$out"
flags >"$out/flags.txt"
echo released >"$out/cluster.txt"
cp -r "$work"/{cluster.key,saved.snapshot,saved.txt,expected.txt,settings.txt,members.txt,lease,a,b,c,sites} "$out"
find "$out" -name LOCK -delete
# Segments are filled up with zeros, which the test adds again.
python3 - "$out" <<'PY'
import pathlib, sys
for segment in pathlib.Path(sys.argv[1]).rglob("wal-*"):
    segment.write_bytes(segment.read_bytes().rstrip(b"\0"))
PY
