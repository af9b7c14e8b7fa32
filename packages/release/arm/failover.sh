#!/usr/bin/env bash
# usage: packages/release/arm/failover.sh ROOT RELEASE SCRATCH IMAGE
#
# The part of arm.sh that has its own mounts and network. gw-1 is an ARM machine that QEMU boots from IMAGE, and gw-2 and
# the broker are x86-64 containers. After the steps of the tutorial, the service moves four times:
#
# 1. gw-1 loses power, and with it whatever its kernel has not written to the disk.
# 2. gw-2 loses power, which for a container means that its link goes down and all its processes are killed.
# 3. gw-1 is cut off from gw-2 and the broker. Its heartbeats still reach the test, which shows whether it stops in time.
# 4. gw-1 is wiped and joins again, and an operator moves the service there.
set -euo pipefail
# shellcheck source=packages/release/machines.sh
source packages/release/machines.sh
image=$4
await_seconds=240 poll_seconds=3
failover=30s
directory=/var/lib/mqraft-services/meter
as_service='setpriv --reuid mqraft --regid mqraft --clear-groups'
heartbeats=$scratch/heartbeats
token=0 digest=

on() {
  if [ "$1" = gw-1 ]; then on_guest "$2"; else on_container "$@"; fi
}

# The guest offers a plain shell on a TCP port, which is much cheaper to emulate than SSH. Only this network namespace
# can reach it. The last line of the answer is the exit status.
on_guest() {
  local answer
  answer=$(printf 'bash -c %q </dev/null 2>&1; printf "\\n%%s" $?\n' "$1" |
    socat -t "$await_seconds" - TCP:192.0.2.1:2323,connect-timeout=5) || return
  printf %s "${answer%$'\n'*}"
  [ "${answer##*$'\n'}" = 0 ]
}

make_guest() {
  local tree=$scratch/gw-1/root
  make_disk gw-1 "$image/root"
  printf '%s\n' '[Socket]' ListenStream=2323 Accept=yes >"$tree/etc/systemd/system/shell.socket"
  printf '%s\n' '[Service]' ExecStart=-/bin/bash StandardInput=socket User=root WorkingDirectory=/root \
    >"$tree/etc/systemd/system/shell@.service"
  systemctl --quiet --root="$tree" add-wants sockets.target shell.socket
  mkfs.ext4 -q -E lazy_itable_init=0 -d "$tree" "$scratch/gw-1/disk" 2G >/dev/null
  ip tuntap add gw-1 mode tap
  ip link set gw-1 master switch
}

boot_guest() {
  local qemu=(qemu-system-aarch64 -cpu cortex-a53)
  local faster='cryptomgr.notests mitigations=off norandmaps systemd.show_status=no'
  [[ $image != */armhf ]] || qemu=(qemu-system-arm -cpu cortex-a15)
  ip link set gw-1 up
  "${qemu[@]}" -machine virt,highmem=off -m 512 -nodefaults -display none -serial stdio -no-reboot \
    -kernel "$image/kernel" -initrd "$image/initrd" -append "console=ttyAMA0 quiet panic=-1 $faster" \
    -drive "if=none,id=disk,format=raw,file=$scratch/gw-1/disk" -device virtio-blk-device,drive=disk \
    -netdev tap,id=tap,ifname=gw-1,script=no,downscript=no -device virtio-net-device,netdev=tap </dev/null &
  container["gw-1"]=$!
  await on gw-1 'systemctl is-active multi-user.target'
}

# partition add|delete: drops the packets between gw-1 and the other machines, or lets them pass again.
partition() {
  ip -n gw-2 route "$1" blackhole 192.0.2.1
  ip -n broker route "$1" blackhole 192.0.2.1
  on gw-1 "ip route $1 blackhole 192.0.2.2/31"
}

ask_address() { socat -u -T 10 TCP:192.0.2.7:8080,connect-timeout=2 -; }
answers_from() { ask_address | grep "^$1 "; }

# Changes the files on the active machine, and waits until they are stored and the standby is ready.
write_files() {
  digest=$(on "$1" "$as_service meter write && meter digest")
  await prints gw-2 'rm -rf copy && mqraft service files meter --to copy && meter digest copy' "$digest"
  await on gw-2 'mqraft status --check'
  await prints gw-2 'mqraft status' 'survives: the loss of gw-1 or gw-2'
}

# expect_service MACHINE EVENT
expect_service() {
  local previous=$token found begun=$SECONDS
  poll_seconds=0.5 await answers_from "$1"
  read -r _ token found < <(answers_from "$1")
  if ((token <= previous)) || [[ -n $digest && $found != "$digest" ]]; then
    echo "$2: $1 has the token $token after $previous, and the files $found after $digest"
    return 1
  fi
  echo "ok: $2: the address answers from $1 after $((SECONDS - begun)) s, with token $token${digest:+ and all files}"
  await grep "^$1 $token " "$heartbeats"
}

start_site
# Without a MAC address of its own, a bridge borrows one from whichever ports it has.
ip link set switch address 02:00:00:00:00:fe
ip address add 192.0.2.254/24 dev switch
setpriv --pdeathsig KILL socat -u UDP-RECV:9000,bind=192.0.2.254 "CREATE:$heartbeats" &
cp packages/release/arm/meter.sh "$release"
connect gw-2 192.0.2.2
boot gw-2
make_guest
boot_guest

for machine in gw-1 gw-2; do
  on "$machine" 'uname -srm && systemctl --version | head -n 1'
  # shellcheck disable=SC2016  # The machine's shell expands it.
  on "$machine" 'DEBIAN_FRONTEND=noninteractive apt-get install -qq ./mqraft_*_$(dpkg --print-architecture).deb >/dev/null'
  on "$machine" 'install meter.sh /usr/local/bin/meter'
done
add_service="mqraft service add meter --address 192.0.2.7/24 --sync-dir $directory --sync-age 30s -- /usr/local/bin/meter"
on gw-1 "mqraft setup mqtt://broker.example --failover $failover --yes"
on gw-2 "mqraft join <<<'$(on gw-1 'mqraft invite')'"
on gw-1 "$add_service"
expect_service gw-1 'first start'
on gw-2 "$add_service"

write_files gw-1
pull_plug gw-1
expect_service gw-2 'power cut of the ARM machine'
boot_guest

# This time does not fit into 32 bits. It has to survive the way to gw-1 and back.
on gw-2 "$as_service touch --date 2040-01-01 $directory/future"
write_files gw-2
pull_plug gw-2
expect_service gw-1 'power cut of the x86-64 machine'
boot gw-2

write_files gw-1
partition add
expect_service gw-2 'ARM machine cut off'
on gw-1 '! ip address | grep -F 192.0.2.7/'
partition delete
prints gw-2 "date --iso-8601 --reference $directory/future" 2040-01-01

write_files gw-2
on gw-1 'systemctl stop mqraft && find /etc/mqraft /var/lib/mqraft /var/lib/mqraft-services -mindepth 1 -delete'
on gw-1 "mqraft join <<<'$(on gw-2 'mqraft invite')'"
on gw-1 "$add_service"
write_files gw-2
on gw-2 'mqraft service move meter --to gw-1'
expect_service gw-1 'move to a replaced ARM machine'
await on gw-2 'mqraft status --check'
on gw-1 'mqraft status'

# Two programs that ran at the same time would have interleaved their heartbeats.
echo 'heartbeats, machine, token, process:'
uniq -c "$heartbeats"
[ "$(uniq "$heartbeats" | cut -d ' ' -f 1 | xargs)" = 'gw-1 gw-2 gw-1 gw-2 gw-1' ]
echo 'ok: the service started five times, and never ran on both machines'
