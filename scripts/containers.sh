# shellcheck shell=bash disable=SC2154  # The including script sets `boot_target` and `left_out`.
# A fixture for tests under real systemd: copies of this machine, named gw-N, that boot in containers on a bridge with a
# broker. Source it as root, in mount and network namespaces of the test's own. It starts the broker, and removes everything
# on exit. The including script first defines:
#
#   boot_target      the target that systemd starts
#   left_out         an array of further paths that the copies lack, relative to /
#   report_failure   a function that prints the logs after a failure

broker=192.0.2.100
site=$(mktemp -d)
group=$(mktemp -d "$(findmnt -fno TARGET -t cgroup2)/mqraft-test-XXXXXX")
declare -A init

# Waits until a command succeeds.
await() {
  local end=$((SECONDS + 90))
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $end ]; then
      echo "waited in vain for: $*"
      "$@"
      return 1
    fi
    sleep 0.3
  done
}
on() { nsenter --all --target "${init[$1]}" env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -ec "cd; $2"; }

clean_up() {
  local status=$?
  set +e
  trap - ERR
  [ $status = 0 ] || report_failure
  # shellcheck disable=SC2046
  { kill -KILL "${init[@]}" $(jobs -p); wait; } 2>/dev/null
  await find "$group" -depth -type d -delete
  umount --lazy "$site"
  rmdir "$site"
}

create_disk() {
  mkdir "$site/$1"{,.upper,.work}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$site/$1.upper,workdir=$site/$1.work" "$site/$1"
  # Nothing that this machine has configured or enabled is to run on its copy.
  (cd "$site/$1" && rm -rf etc/{systemd/system,init.d,fstab,mqraft,machine-id,mosquitto/conf.d/*} \
    usr/local/bin var/lib/mqraft* var/log/journal "${left_out[@]}")
  mkdir -p "$site/$1"/{etc/systemd/system,var/log/journal}
  systemd-id128 new >"$site/$1/etc/machine-id"
  # These would act on the kernel that all share, or start this machine's daily jobs.
  for unit in systemd-{sysctl,binfmt}.service timers.target; do ln -s /dev/null "$site/$1/etc/systemd/system/$unit"; done
}

create() {
  create_disk "$1"
  ip netns add "$1"
  ip link add "$1" up master lan type veth peer eth0 netns "$1"
  ip -n "$1" address add "192.0.2.${1#gw-}/24" dev eth0
  ip -n "$1" link set eth0 up
  ip -n "$1" link set lo up
}

boot() {
  local own
  own=$(mktemp -d "$group/$1-XXX")
  chmod 755 "$group" "$own"
  (
    echo $BASHPID >"$own/cgroup.procs"
    # Docker needs the unified hierarchy here, also where this machine mounts it beside the old ones.
    # shellcheck disable=SC2016
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec nsenter --net="/run/netns/$1" \
      unshare --mount sh -c 'mount --bind "$0" /sys/fs/cgroup; exec "$@"' "${group%/*}" \
      systemd-nspawn --quiet --boot --directory "$site/$1" --machine "$1" --register=no --keep-unit --link-journal=no \
      --resolv-conf=off --console=pipe --capability=CAP_NET_ADMIN --system-call-filter='@keyring bpf' \
      systemd.unit="$boot_target"
  ) </dev/null &>"$site/$1.log" &
  await pgrep -P $! -x systemd
  init[$1]=$(pgrep -P $! -x systemd)
  await on "$1" 'systemctl is-active basic.target'
}

power_off() {
  on "$1" 'systemctl poweroff'
  await test ! -e "/proc/${init[$1]}"
  unset "init[$1]"
}

start_broker() {
  mosquitto -c "$site/broker.conf" &>>"$site/broker.log" &
  broker_pid=$!
}
stop_broker() { kill "$broker_pid" && wait "$broker_pid"; }

trap 'echo "failed in line $LINENO: $BASH_COMMAND"' ERR
trap clean_up EXIT
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs "$site"
ip link set lo up
ip link add lan up address 02:00:00:00:00:01 type bridge
ip address add $broker/24 dev lan
printf 'user root\nlistener 1883 %s\nallow_anonymous true\n' $broker >"$site/broker.conf"
start_broker
