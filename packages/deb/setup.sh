#!/usr/bin/env bash
# usage: packages/deb/setup.sh PACKAGE
#
# A part of test.sh. Clean machines are set up with the README's three lines, typed at a terminal: two machines, a
# replaced one, and three. Then the same with a broker that needs TLS and a password. Each time, the service has to
# outlast a restart of the broker and to fail over.
# shellcheck disable=SC2016 # The machines' shells expand these.
set -Eeuo pipefail
[ "$1" = --unshared ] || exec unshare --net --mount "$0" --unshared "$@"
package=$2 here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=packages/deb/machines.sh
. "$here/machines.sh"

readme() { sed -n "s/^$1# \(mqraft $2.*\)/\1/p" "$here/../../README.md" | grep .; }
setup=$(readme gw-1 setup) join=$(readme gw-2 join) add=$(readme both 'service add')

equip() {
  cp "$package" "$site/$1/root/mqraft.deb"
  echo "$broker broker.example" >>"$site/$1/etc/hosts"
  printf '#!/bin/sh\necho "meter starts at $(date +%%s%%3N)"\nexec sleep 1003\n' | install -D /dev/stdin "$site/$1/usr/local/bin/meter"
  on "$1" 'dpkg -i mqraft.deb' &>>"$site/dpkg.log"
}

# typed MACHINE LINE: runs the line at a terminal, where stdin is typed. Its output goes to $said.
typed() {
  local status=0
  said=$(on "$1" "script --quiet --return --command '$2' /dev/null" | tr -d '\r') || status=$?
  printf '%s# %s\n%s\n' "$1" "$2" "$said" >>"$site/typed.log"
  return $status
}
# Whether the last typed line has said this, wherever it was wrapped.
has_said() { [[ $(tr -s '\n ' ' ' <<<"$said") == *"$1"* ]]; }
ended_with() { [[ ${said##*$'\n'} == "$1"* ]]; }

# joins MACHINE INVITER [FLAGS]: pastes the invitation as a mail has quoted it.
joins() {
  local invitation
  invitation=$(on "$2" 'mqraft invite' | fold -w 50 | sed 's/^/> /')
  typed "$1" "$join ${3:-}" <<<"$invitation"
}
adds_meter() { on "$1" "$add" >>"$site/typed.log"; }
survives() { on "$1" "mqraft status --check | grep '^survives: the loss of $2'"; }
meter_on() { on "$1" 'pgrep -xf "sleep 1003"'; }

cut_power() {
  ip link set "$1" down
  kill -KILL "${init[$1]}"
  await test ! -e "/proc/${init[$1]}"
  unset "init[$1]"
}
power_on() {
  ip link set "$1" up
  boot "$1"
}
# Gives a machine that is off an empty disk with the package.
renew() {
  umount --lazy "$site/$1"
  mv "$site/$1"{,.upper,.work} "$(mktemp -d "$site/old-XXX")"
  create_disk "$1"
  power_on "$1"
  equip "$1"
}

# The broker stays away until the machine has noticed, and for longer than a claim lasts.
outlasts_broker() {
  local before end=$((SECONDS + 6))
  before=$(meter_on "$1")
  stop_broker
  await says "is away" on "$1" 'mqraft status'
  while [ $SECONDS -lt $end ]; do on "$1" 'mqraft put door open' >/dev/null; done
  start_broker
  await survives "$1" "$2"
  [ "$(meter_on "$1")" = "$before" ]
}

# fails_over FROM TO…: sets $took to the milliseconds from the power cut to the next start.
fails_over() {
  local from=$1 cut
  shift
  meter_on "$from" >/dev/null
  cut=$(date +%s%3N)
  cut_power "$from"
  starts() { for id in "$@"; do on "$id" 'journalctl -o cat'; done | awk -v cut="$cut" '/^meter starts at/ && $4 > cut { print $4 - cut }'; }
  has_started() { [ -n "$(starts "$@")" ]; }
  await has_started "$@"
  took=$(starts "$@")
  [[ $took != *$'\n'* ]]
}

# The nice value and the OOM score of a process on gw-1.
priority_of() { on gw-1 "pid=\$(pgrep -of '$1'); echo \$(ps -o ni= -p \$pid) \$(cat /proc/\$pid/oom_score_adj)"; }

create gw-3
boot gw-3
for id in gw-1 gw-2 gw-3; do equip $id; done

# A container may lack the right to lower the OOM score. A higher score then shows who inherits it.
oom_score=-900
if ! on gw-1 'echo -1 >/proc/self/oom_score_adj' 2>/dev/null; then
  oom_score=300
  for unit in mqraft mqraft-service@; do
    { echo '[Service]' && on gw-1 "systemctl cat $unit.service" | sed -n '/^[^#].*-900/s/-900/300/p'; } >"$site/oom.conf"
    install -D -m 644 -t "$site/gw-1/etc/systemd/system/$unit.service.d" "$site/oom.conf"
  done
  on gw-1 'systemctl daemon-reload'
fi

says "sudo" on gw-1 "runuser -u nobody -- $setup"
typed gw-1 "$setup" <<<""
has_said "single process? [Y/n]"
has_said "opens TCP port 7374"
has_said "mqraft ui"
fails typed gw-2 "$setup" <<<""
has_said 'run `mqraft invite` there and `mqraft join` here'
joins gw-2 gw-1
has_said "the direct path to gw-1 works"
ended_with "survives: the loss of gw-1 or gw-2, with the broker as tiebreaker"
adds_meter gw-1
await runs_on meter gw-1
adds_meter gw-2
await is_ok
for command in status invite 'service add other -- true' 'config reload'; do
  says "sudo" on gw-1 "runuser -u nobody -- mqraft $command"
done
echo "ok: two machines are set up with three lines"

state() { on_both 'cat /etc/mqraft/*; systemctl show --property MainPID mqraft'; }
before=$(state)
typed gw-1 "$setup" </dev/null
joins gw-2 gw-1
ended_with "survives: the loss of gw-1 or gw-2"
[ "$(state)" = "$before" ]
on gw-3 'hostname gw-2'
fails joins gw-3 gw-1
has_said "is called gw-2 too"
on gw-3 'hostname gw-3; test ! -e /etc/mqraft/mqraft.toml -a ! -e /etc/mqraft/cluster.key'
echo "ok: a repeated command changes nothing, and a duplicate host name is refused"

on gw-1 'mqraft service add own --user nobody --check "test \$(nice) = 0" -- sleep 1004' >>"$site/typed.log"
await on gw-1 'mqraft service list | grep -E "^own +healthy"'
raised="-10 $oom_score"
[ "$(priority_of '^mqraft node')" = "$raised" ]
[ "$(on gw-1 'for pid in $(pgrep -f "^mqraft __watchdog"); do echo $(ps -o ni= -p $pid) $(cat /proc/$pid/oom_score_adj); done' | xargs)" = "$raised $raised" ]
[ "$(priority_of '^sleep 1003') $(priority_of '^sleep 1004')" = "0 0 0 0" ]
on gw-1 'mqraft service remove own --here' >>"$site/typed.log"
await is_ok
echo "ok: the node and its watchdogs have the priority $raised, and the services have not"

outlasts_broker gw-1 'gw-1 or gw-2'
fails_over gw-1 gw-2
echo "ok: of two machines, the service outlasts the broker, and fails over in $took ms ($(on gw-2 'grep ^failover /etc/mqraft/mqraft.toml'))"

renew gw-1
joins gw-1 gw-2
has_said "gw-1 has joined, and votes"
has_said "repeat its \`mqraft service add\` here"
adds_meter gw-1
await is_ok
outlasts_broker gw-2 'gw-1 or gw-2'
fails_over gw-2 gw-1
echo "ok: with a replaced machine, the service outlasts the broker, and fails over in $took ms"

power_on gw-2
await is_ok
joins gw-3 gw-2
ended_with "survives: the loss of gw-1 or gw-2 or gw-3"
adds_meter gw-3
await survives gw-3 'gw-1 or gw-2 or gw-3'
outlasts_broker gw-1 'gw-1 or gw-2 or gw-3'
fails_over gw-1 gw-2 gw-3
echo "ok: of three machines, the service outlasts the broker, and fails over in $took ms"

renew gw-1
joins gw-1 gw-3 '--id gw-4'
has_said "it gets that of gw-1 once that machine has been offline for five minutes"
echo "ok: under another name, the replacement of one of three is told when it will vote"

for id in gw-1 gw-2 gw-3; do cut_power $id; done
stop_broker
(
  cd "$site"
  new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
  openssl req -x509 "${new_key[@]}" -subj /CN=site -keyout ca.key -out ca.pem
  openssl req "${new_key[@]}" -subj /CN=broker.example -keyout broker.key |
    openssl x509 -req -CA ca.pem -CAkey ca.key -CAcreateserial -extfile <(echo subjectAltName=DNS:broker.example) -out broker.pem
  printf 'gw-%s:secret-of-gw-%s\n' 1 1 2 2 3 3 >passwords
  mosquitto_passwd -U passwords
) &>"$site/certificates.log"
printf '%s\n' 'user root' "listener 8883 $broker" "certfile $site/broker.pem" "keyfile $site/broker.key" \
  "password_file $site/passwords" >"$site/broker.conf"
start_broker
for id in gw-1 gw-2 gw-3; do
  renew $id
  on $id "umask 077; echo secret-of-$id >password"
done
cp "$site/ca.pem" "$site/gw-1/root"
login() { echo "--username $1 --password-file password"; }

typed gw-1 "${setup/mqtt:/mqtts:} --ca ca.pem $(login gw-1)" <<<""
fails joins gw-2 gw-1
has_said "an invitation holds no login"
firewall() { for id in gw-1 gw-2; do ip -n $id rule "$1" ipproto tcp dport 7374 prohibit; done; }
firewall add
joins gw-2 gw-1 "$(login gw-2)"
has_said "no direct path to gw-1, because TCP port 7374 is closed"
ended_with "survives: the loss of gw-1 or gw-2"
firewall delete
await says "direct paths: gw-1 to gw-2" on gw-2 'mqraft status'
adds_meter gw-1
await runs_on meter gw-1
adds_meter gw-2
await is_ok
outlasts_broker gw-1 'gw-1 or gw-2'
fails_over gw-1 gw-2
echo "ok: with TLS and passwords, a missing login and a closed port are named, and the service fails over in $took ms"

joins gw-3 gw-2 "$(login gw-3)"
has_said "gw-3 has joined, and votes"
adds_meter gw-3
await survives gw-3 'gw-2 or gw-3'
echo "ok: a machine with another name replaces a dead one"

renew gw-1
on gw-1 'umask 077; echo secret-of-gw-1 >password'
joins gw-1 gw-3 "--witness $(login gw-1)"
ended_with "survives: the loss of gw-1 or gw-2 or gw-3"
joins gw-1 gw-3
on gw-1 'systemctl is-active --quiet mqraft-witness && ! systemctl is-enabled --quiet mqraft'
echo "ok: a witness joins, and stays one when the command is repeated"

for id in gw-1 gw-2 gw-3; do cut_power $id; done
for id in gw-1 gw-2; do
  renew $id
  on $id 'cp /usr/bin/mqraft .; dpkg --purge mqraft; userdel mqraft' &>>"$site/dpkg.log"
done
on gw-1 'printf "listener 1883\nallow_anonymous true\n" >/etc/mosquitto/conf.d/lan.conf; systemctl enable --now mosquitto' &>>"$site/typed.log"
typed gw-1 './mqraft setup mqtt://192.0.2.1' <<<""
has_said "Install /usr/local/bin/mqraft"
on gw-1 './mqraft invite' | on gw-2 './mqraft join --install' >>"$site/typed.log"
on_both "./$add; dpkg -i mqraft.deb" &>>"$site/dpkg.log"
on_both 'test ! -e /usr/local/bin/mqraft; test /proc/$(systemctl show -P MainPID mqraft)/exe -ef /usr/bin/mqraft'
is_whole() { says 'if gw-1 dies, run `mqraft take-over gw-2`' on gw-2 'mqraft status' && says "survives: the loss of gw-2" on gw-2 'mqraft status'; }
await is_whole
echo "ok: the program installs itself, and the package takes over"

power_off gw-1
await meter_on gw-2
power_off gw-2
boot gw-2
await meter_on gw-2
boot gw-1
await is_whole
fails_over gw-2 gw-1
power_on gw-2
await is_whole
cut_power gw-1
await on gw-2 'mqraft take-over gw-2 --yes'
await meter_on gw-2
power_on gw-1
await is_whole
echo "ok: with the broker on gw-1, that may shut down, gw-2 may die, and the death of gw-1 takes one command"

typed gw-2 'mqraft leave' <<<yes
await meter_on gw-1
typed gw-1 'mqraft leave' <<<yes
fails grep -a . <<<"$(mosquitto_sub -h 192.0.2.1 -t '#' -v -W 2 2>/dev/null || true)"
echo "ok: both machines leave, and the broker keeps nothing"
