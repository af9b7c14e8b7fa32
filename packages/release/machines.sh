#!/usr/bin/env bash
# usage: packages/release/machines.sh ROOT RELEASE SCRATCH
#
# The part of test.sh that has mounts and a network of its own: boots a broker and two gateways from ROOT, types the
# commands of the tutorial, and runs examples.sh. arm/failover.sh sources this file for its functions.
set -euo pipefail
root=$1 release=$2 scratch=$3
declare -A container init
cgroups=()
await_seconds=90 poll_seconds=0.5

# Waits until a command succeeds.
await() {
  local end=$((SECONDS + await_seconds))
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $end ]; then
      echo "waited in vain for: $*"
      "$@"
      return 1
    fi
    sleep "$poll_seconds"
  done
}

# on MACHINE COMMAND: as root, in the folder that has the release's files.
on() { on_container "$@"; }

on_container() {
  nsenter --all --target "${init[$1]}" env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    bash -c "cd && $2" </dev/null
}

# The cgroups of this process in the hierarchies that systemd manages.
own_cgroups() {
  local mount
  for mount in $(findmnt -fno TARGET -t cgroup2); do sed -n "s|^0::|$mount|p" /proc/self/cgroup; done
  sed -n 's|.*:name=systemd:|/sys/fs/cgroup/systemd|p' /proc/self/cgroup
}

# connect MACHINE ADDRESS
connect() {
  ip netns add "$1"
  ip link add "$1" master switch up type veth peer name eth0 netns "$1"
  ip -n "$1" address add "$2/24" dev eth0
  ip -n "$1" link set eth0 up
  ip -n "$1" link set lo up
}

# make_disk MACHINE ROOT: mounts a writable copy of ROOT, with the machine's name and the release's files.
make_disk() {
  local disk=$scratch/$1
  mkdir -p "$disk"/{upper,work,root}
  mount -t overlay overlay -o "lowerdir=$2,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
  echo "$1" >"$disk/root/etc/hostname"
  systemd-id128 new >"$disk/root/etc/machine-id"
  printf '127.0.0.1 localhost\n192.0.2.1 gw-1\n192.0.2.2 gw-2\n192.0.2.3 broker broker.example\n' >"$disk/root/etc/hosts"
  : >"$disk/root/etc/resolv.conf"
  cp "$release"/* "$disk/root/root"
}

boot() {
  local disk=$scratch/$1 cgroup own=()
  [ -d "$disk" ] || make_disk "$1" "$root"
  ip link set "$1" up
  # In one cgroup, each systemd would take the services of the others for its own.
  for cgroup in $(own_cgroups); do own+=("$(mktemp -d "$cgroup/mqraft-XXXXXX")"); done
  chmod 755 "${own[@]}"
  cgroups+=("${own[@]}")
  (
    for cgroup in "${own[@]}"; do echo "$BASHPID" >"$cgroup/cgroup.procs"; done
    exec systemd-nspawn --quiet --boot --directory="$disk/root" --machine="$1" --network-namespace-path="/run/netns/$1" \
      --resolv-conf=off --link-journal=no --register=no --keep-unit --console=pipe --capability=CAP_NET_ADMIN
  ) </dev/null &
  container[$1]=$!
  await pgrep --parent "$!" --exact systemd
  init[$1]=$(pgrep --parent "$!" --exact systemd)
  await on "$1" 'systemctl is-active multi-user.target'
}

# The cable first, so that the broker sees no connection close.
pull_plug() {
  ip link set "$1" down
  kill -KILL "${init[$1]:-${container[$1]}}" || true
  wait "${container[$1]}" 2>/dev/null || true
  unset "container[$1]" "init[$1]"
}

clean_up() {
  local result=$? machine
  for machine in "${!container[@]}"; do
    [ "$result" = 0 ] || (on "$machine" 'journalctl --no-pager -n 80 -u "mqraft*" -u mosquitto') || true
    pull_plug "$machine"
  done
  [ ${#cgroups[@]} = 0 ] || find "${cgroups[@]}" -depth -type d -delete
}
trap clean_up EXIT

# prints MACHINE COMMAND TEXT, however wide the columns are.
prints() {
  local output
  output=$(on "$1" "$2" | tr -s ' ') || true
  echo "$output"
  [[ $output == *"$(tr -s ' ' <<<"$3")"* ]]
}

# Like a reader, it repeats a command that looks until the lines that matter are as on the page.
follow_tutorial() {
  local line machine command commands=0 begun=$SECONDS
  while read -r line; do
    case $line in
      'both# '*)
        commands=$((commands + 1))
        echo "$line"
        for machine in gw-1 gw-2; do on "$machine" "${line#*# }"; done
        ;;
      gw-[12]'# '*)
        machine=${line%%#*} command=${line#*# } commands=$((commands + 1))
        echo "$line"
        case $command in
          'mqraft setup '*) command+=' --yes' ;;
          'mqraft join') command+=" <<<'$(on gw-1 'mqraft invite')'" ;;
        esac
        on "$machine" "$command" || [[ $command == 'mqraft status' ]]
        ;;
      'meter '*running*) await prints "$machine" "$command" "$(grep -o '^meter *running *gw-.' <<<"$line")" ;;
      survives:* | 'hello from '*) await prints "$machine" "$command" "$line" ;;
      '## Pull the plug')
        await on gw-1 'journalctl -u mqraft | grep -q "hello from gw-1"'
        on gw-2 '! journalctl -u mqraft | grep "hello from gw-2"'
        pull_plug gw-1
        ;;
    esac
  done <docs/two-gateways.md
  on gw-2 'journalctl -u mqraft | grep -q "hello from gw-2"'
  echo "$commands commands, $((SECONDS - begun)) s"
  ((commands <= 10 && SECONDS - begun <= 600))
  echo "ok: two gateways fail over within ten commands and ten minutes"
}

# Creates the bridge, and boots the broker on it.
start_site() {
  mount -t tmpfs tmpfs /run
  ip link add switch up type bridge
  connect broker 192.0.2.3
  boot broker
  on broker 'printf "listener 1883\nallow_anonymous true\n" >/etc/mosquitto/conf.d/open.conf && systemctl restart mosquitto'
}

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0

mount -t tmpfs tmpfs "$scratch"
start_site
connect gw-1 192.0.2.1
connect gw-2 192.0.2.2
boot gw-1
boot gw-2
for machine in broker gw-1 gw-2; do on "$machine" '! command -v cargo rustc cc'; done
follow_tutorial

cp packages/release/examples.sh packages/python/examples/automation.py "$scratch/broker/root/root"
on broker "$(declare -p await_seconds poll_seconds; declare -f await); source ./examples.sh"
