# shellcheck shell=bash
# Starts a broker, and defines the helpers of the scripts record-*.sh.
program=$(realpath "$1") work=$(mktemp -d) pids=()

with_descendants() {
  local pid child
  for pid; do
    echo "$pid"
    for child in $(pgrep -P "$pid"); do with_descendants "$child"; done
  done
}

cut_power() {
  local all
  mapfile -t all < <(with_descendants "$@")
  disown "$@"
  # A check may have ended meanwhile.
  kill -STOP "${all[@]}" || true
  kill -KILL "${all[@]}" || true
}
trap 'cut_power "${pids[@]}"; rm -rf "$work"' EXIT

await() {
  local end=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "timed out: $*"; tail "$work"/*.log; exit 1; }
    sleep 0.3
  done
}

ask() { "$program" "$@" --config gw-1/mqraft.toml; }
status_has() { grep -Eq "$1" <<<"$(ask status)"; }
retained() { mosquitto_sub -h 127.0.0.1 -p "$port" --retained-only -W 1 "$@" 2>/dev/null || true; }
subscriptions() { sed -nE 's/^[0-9]+: (consumer-[^ ]+ [012] .*)/\1/p' "$work/mosquitto.log"; }
has_subscribed() { (($(subscriptions | grep -c ' in$') >= $1)); }
both_are_offline() { [ "$(retained -t 'raft/pair/nodes/+/status' | grep -c offline)" = 2 ]; }

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
printf 'listener %s 127.0.0.1\nallow_anonymous true\n' "$port" >"$work/mosquitto.conf"
printf 'log_type %s\n' error warning notice subscribe >>"$work/mosquitto.conf"
if [ -n "${is_persistent:-}" ]; then
  printf 'user root\nlog_type debug\npersistence true\npersistence_location %s/\n' "$work" >>"$work/mosquitto.conf"
fi
mosquitto -c "$work/mosquitto.conf" 2>"$work/mosquitto.log" &
pids+=($!)
await mosquitto_pub -h 127.0.0.1 -p "$port" -t up -n
