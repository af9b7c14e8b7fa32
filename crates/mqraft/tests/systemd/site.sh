# shellcheck shell=bash disable=SC2154  # test.sh sets `here`, `repository` and `program`.
# A part of test.sh: the machines gw-1 and gw-2 on a bridge, and beside them the broker, the only voter and the judge.

hub=192.0.2.100
site=$(mktemp -d)
group=$(mktemp -d "$(findmnt -fno TARGET -t cgroup2)/mqraft-units-XXXXXX")
declare -A init

# Waits until a command succeeds.
await() {
  local end=$((SECONDS + 90))
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $end ]; then
      echo "waited in vain for: $*"
      return 1
    fi
    sleep 0.3
  done
}
on() { nsenter --all --target "${init[$1]}" env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -ec "$2"; }
mqraft() { "$site/mqraft" "$@" --broker mqtt://$hub --cluster-key-file "$site/cluster.key"; }

clean_up() {
  local status=$?
  set +e
  trap - ERR
  if [ $status != 0 ]; then
    for id in gw-1 gw-2; do journalctl --directory "$site/$id/var/log/journal" --no-pager -o short-precise -n 400; done
    tail "$site"/{*.log,running,overlaps}
    mqraft service list
  fi
  # shellcheck disable=SC2046
  { kill -KILL "${init[@]}" $(jobs -p); wait; } 2>/dev/null
  await find "$group" -depth -type d -delete
  umount --lazy "$site"
  rmdir "$site"
}

create() {
  mkdir "$site/$1"{,.upper,.work}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$site/$1.upper,workdir=$site/$1.work" "$site/$1"
  # Nothing that this machine has configured or enabled is to run on its copy.
  (cd "$site/$1" && rm -rf srv etc/{systemd/system,init.d,fstab,mqraft,docker,containerd,postgresql,mosquitto/conf.d/*} \
    usr/local/bin usr/bin/mqraft var/lib/mqraft var/log/journal etc/machine-id)
  mkdir -p "$site/$1"/{srv,etc/systemd/system,var/log/journal}
  systemd-id128 new >"$site/$1/etc/machine-id"
  cp "$program" "$site/$1/usr/bin/mqraft"
  cp "$repository"/contrib/systemd/{mqraft.service,as-root.conf} "$here/furnish.sh" "$site/cluster.key" "$site/$1/srv"
  # These would act on the kernel that all share, or start this machine's daily jobs.
  for unit in systemd-{sysctl,binfmt}.service timers.target; do ln -s /dev/null "$site/$1/etc/systemd/system/$unit"; done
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
      --resolv-conf=off --console=pipe --capability=CAP_NET_ADMIN --system-call-filter='@keyring bpf' systemd.unit=basic.target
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

# configure MACHINE NAME:KEYS…
configure() {
  {
    printf '%s\n' "broker = 'mqtt://$hub'" "cluster-key-file = '/srv/cluster.key'" \
      "id = '$1'" "voters = ['hub']" "data-dir = '/var/lib/mqraft'" "failover = '15s'"
    for section in "${@:2}"; do printf '[service.%s]\n%s\n' "${section%%:*}" "${section#*:}"; done
  } >"$site/$1/etc/mqraft/mqraft.toml"
}

trap 'echo "failed in line $LINENO: $BASH_COMMAND"' ERR
trap clean_up EXIT
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs "$site"
cp "$program" "$site/mqraft"
"$program" keygen "$site/cluster.key" &>"$site/keygen.log"
ip link set lo up
ip link add lan up address 02:00:00:00:00:01 type bridge
ip address add $hub/24 dev lan
printf 'user root\nlistener 1883 %s\nallow_anonymous true\n' $hub >"$site/broker.conf"
mosquitto -c "$site/broker.conf" &>"$site/broker.log" &
"$site/mqraft" node --broker mqtt://$hub --cluster-key-file "$site/cluster.key" \
  --id hub --voters hub --failover 15s --data-dir "$site/hub" &>"$site/hub.log" &
for id in gw-1 gw-2; do
  create $id
  boot $id
  on $id 'sh /srv/furnish.sh' &>"$site/furnish.log"
done
python3 "$here/judge.py" "${group##*/}" "$site/running" >"$site/overlaps" &
# shellcheck disable=SC2034  # test.sh reads it.
judge=$!
