# shellcheck shell=bash disable=SC2154  # The including script sets `here`.
# A part of setup.sh, day-two.sh, deploy.sh and recipes.sh: the machines gw-1 and gw-2, which are copies of this one, on a bridge with a broker.

broker=192.0.2.100
site=$(mktemp -d)
group=$(mktemp -d "$(findmnt -fno TARGET -t cgroup2)/mqraft-deb-XXXXXX")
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
on_both() { for id in gw-1 gw-2; do on $id "$1"; done; }
fails() { if "$@"; then return 1; fi; }
says() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }
is_ok() { on gw-2 'mqraft status --check | grep "^survives: the loss of gw-1 or gw-2"'; }
runs_on() { on gw-2 "mqraft service list | grep -E '^$1 +(running|healthy) +$2 '"; }

# The block of a page that has these words.
block() { awk -v words="$2" '/^```/ { if (index(text, words)) { printf "%s", text; exit } text = ""; next } { text = text $0 "\n" }' "$here/../../docs/$1"; }

# Makes both machines a pair with this package, by `mqraft init`. Its failover time suits a machine that is busy with tests.
install_cluster() {
  local command="mqraft init --broker mqtt://$broker --tiebreaker broker --failover 15s --service hello --set 'command=exec sleep 1001'"
  for id in gw-1 gw-2; do cp "$1" "$site/$id/root/mqraft.deb"; done
  on_both 'dpkg -i mqraft.deb' &>"$site/dpkg.log"
  on gw-1 "$command; systemctl enable --now mqraft" &>"$site/init.log"
  cp "$site/gw-1/etc/mqraft/cluster.key" "$site/gw-2/root"
  on gw-2 "$command --cluster-key-file cluster.key --join; systemctl enable --now mqraft" &>>"$site/init.log"
  await is_ok
}

clean_up() {
  local status=$?
  set +e
  trap - ERR
  if [ $status != 0 ]; then
    for id in "${!init[@]}"; do journalctl --directory "$site/$id/var/log/journal" --no-pager -o short-precise -n 120; done
    tail -n 40 "$site"/*.log
  fi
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
  (cd "$site/$1" && rm -rf etc/{systemd/system,init.d,fstab,mqraft,machine-id,hostname,mosquitto/conf.d/*} home/pi \
    usr/local/bin usr/sbin/policy-rc.d var/lib/mqraft* var/log/journal)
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
    # shellcheck disable=SC2016
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec nsenter --net="/run/netns/$1" \
      unshare --mount sh -c 'mount --bind "$0" /sys/fs/cgroup; exec "$@"' "${group%/*}" \
      systemd-nspawn --quiet --boot --directory "$site/$1" --machine "$1" --register=no --keep-unit --link-journal=no \
      --resolv-conf=off --console=pipe --capability=CAP_NET_ADMIN --system-call-filter='@keyring bpf' \
      systemd.unit=multi-user.target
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
for id in gw-1 gw-2; do
  create $id
  boot $id
done
