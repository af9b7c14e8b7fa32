# shellcheck shell=bash
# A part of on-machine.sh: services in the configuration, and a unit that moves. The three nodes stand for three
# machines, so each has a file and a copy of the unit of its own.

unit_of() { if [ "$1" = gw-1 ]; then echo mqraft; else echo "$1"; fi; }
config_of() { echo "/etc/mqraft/$(unit_of "$1").toml"; }
is_active() { systemctl is-active --quiet "$1"; }
active() { for id in gw-1 gw-2 gw-3; do if is_active "plant@$id"; then echo "$id"; fi; done; }
has_ended() { [[ $(systemctl is-active "$1") =~ ^(inactive|failed)$ ]]; }
runs_on() { [ "$(active)" = "$1" ]; }
runs_but_not_on() { [ -n "$(active)" ] && [ "$(active)" != "$1" ]; }
logged() { says "$2" journalctl --no-pager -u "$1"; }
has_standbys() { [ "$(mqraft list --keys-only _/election/plant/ | wc -l)" = 3 ]; }
starts() { grep -c ^start /run/plant.log; }
has_starts() { [ "$(starts)" -ge "$1" ]; }
now_ms() { echo $((${EPOCHREALTIME/./} / 1000)); }

# A program under the packaged unit's limits, added and removed by a reload. It needs executable memory, as a JIT does.
cp /etc/mqraft/mqraft.toml /root/plain.toml
cat >/usr/local/bin/meter <<'END'
#!/bin/sh
set -e
python3 -c 'import mmap, socket; mmap.mmap(-1, 4096, prot=7); socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)'
trap 'mqraft put meter stopped; exit' TERM
mqraft put meter "$(id -un) on $MQRAFT_NODE"
sleep infinity &
wait
END
chmod +x /usr/local/bin/meter
printf '[service.meter]\ncommand = ["meter"]\n' >>/etc/mqraft/mqraft.toml
node=$(pid_of mqraft)
systemctl reload mqraft
await says "mqraft on gw-1" mqraft get meter
[ "$(pid_of mqraft)" = "$node" ]
systemctl stop mqraft
[ "$(mqraft get meter)" = stopped ]
[ "$(systemctl show --value --property Result mqraft)" = success ]
fails logged mqraft "ended by itself"
systemctl start mqraft
await says "mqraft on gw-1" mqraft get meter
cp /root/plain.toml /etc/mqraft/mqraft.toml
systemctl reload mqraft
await says stopped mqraft get meter
echo "ok: a service of the configuration, reloaded"

# The unit is as hard to end as can be: it ignores SIGTERM, leaves a child, and wants to be restarted for ever.
cat >/usr/local/bin/plant <<'END'
#!/bin/bash
trap '' TERM
exec 9>/run/plant.lock
flock -n 9 || echo "twice on $1" >>/run/plant.log
echo "start $1 ${MQRAFT_FENCING_TOKEN:-0} ${MQRAFT_NAME:-}" >>/run/plant.log
sleep infinity &
wait
END
chmod +x /usr/local/bin/plant
cat >/etc/systemd/system/plant@.service <<'END'
[Service]
ExecStart=plant %i
Restart=always
KillMode=process
TimeoutStopSec=2
[Install]
WantedBy=multi-user.target
END
for id in gw-1 gw-2 gw-3; do
  cp /root/plain.toml "$(config_of $id)"
  printf '[service.plant]\nunit = "plant@%s"\nfailover = "10s"\n' $id >>"$(config_of $id)"
done
for id in gw-2 gw-3; do sed -i "s|/etc/mqraft/mqraft.toml|$(config_of $id)|" /etc/systemd/system/$id.service; done
systemctl daemon-reload
says "no such unit" eval 'mqraft run --unit none 2>&1'
# The node's user can change this file, so root runs nothing from it, even if that user asks by itself.
fails systemctl reload mqraft
await says "[service.plant]: --unit plant@gw-1.service: only root may bind a unit to the claim" status_of mqraft
says "root runs nothing from it" runuser -u mqraft -- python3 -c '
import socket
launcher = socket.socket(socket.AF_UNIX)
launcher.connect("/run/mqraft-service.socket")
launcher.sendall(b"""{"service": "plant", "examines": true}\n""")
print(launcher.recv(999))'

rm -f /etc/systemd/system/gw-3.service.d/node-only.conf
for unit in mqraft gw-2 gw-3; do
  install -D -t /etc/systemd/system/$unit.service.d /usr/share/mqraft/as-root.conf
  # A killed node is not to be back before another machine has taken over.
  printf '[Service]\nRestart=no\n' >/etc/systemd/system/$unit.service.d/wait.conf
done
chown -R root: /etc/mqraft
# One that runs before mqraft does is stopped by its own rules.
mkdir /run/systemd/system/plant@gw-1.service.d
printf '[Service]\nKillMode=mixed\n' >/run/systemd/system/plant@gw-1.service.d/whole.conf
systemctl daemon-reload
systemctl enable --now plant@gw-1
await has_starts 1
systemctl restart mqraft
await logged mqraft "plant@gw-1.service runs without a claim: stopping it"
logged mqraft "systemctl disable plant@gw-1.service"
await has_starts 2
systemctl restart gw-2
await says "3 of 3 voters online" mqraft status
systemctl restart gw-3
await has_standbys
await runs_on gw-1
says "dependency job" eval 'systemctl start plant@gw-2 2>&1'
runs_on gw-1
says "another mqraft on this machine" eval 'mqraft run --unit plant@gw-2 2>&1'

mqraft service move plant --to gw-2
await runs_on gw-2
await has_starts 3
echo "ok: a unit moved by command"

kill -KILL "$(pid_of plant@gw-2)"
await has_starts 4
logged gw-2 "plant@gw-2.service has failed (signal"
runs_on gw-2

# Frozen first, so that none of our processes can do anything about the death of another.
systemctl kill --signal STOP gw-2
killed=$(now_ms)
systemctl kill --signal KILL gw-2
await has_ended plant@gw-2
ended=$(($(now_ms) - killed))
# Killed after the short grace of a failure, not after the 5 s of a move.
[ "$(systemctl show --value --property Result plant@gw-2)" = signal ]
await runs_but_not_on gw-2
await has_starts 5
echo "ok: after kill -9 of all of mqraft the unit ended in $ended ms, and ran elsewhere after $(($(now_ms) - killed)) ms"

systemctl start gw-2
await has_standbys
holder=$(active)
systemctl stop "$(unit_of "$holder")"
fails is_active "plant@$holder"
await runs_but_not_on "$holder"
await has_starts 6
systemctl start "$(unit_of "$holder")"

await has_standbys
holder=$(active)
kill -KILL "$(pid_of "$(unit_of "$holder")")"
await runs_but_not_on "$holder"
await has_starts 7
systemctl start "$(unit_of "$holder")"

await has_standbys
cat /run/plant.log
fails grep twice /run/plant.log
# Under mqraft the unit had the service's name, and a greater token on each new machine.
tail -n +2 /run/plant.log | awk '$4 != "plant" || ($2 != on && $3 <= token) { exit 1 } { on = $2; token = $3 }'
for id in gw-1 gw-2 gw-3; do cp /root/plain.toml "$(config_of $id)"; done
systemctl reload mqraft gw-2 gw-3
await fails says plant eval 'find /run/systemd/system -name "*mqraft*"'
[ -z "$(active)" ]
echo "ok: the unit never ran twice, and is an ordinary one again"

systemctl stop mqraft gw-2 gw-3
rm -r /etc/systemd/system/{mqraft,gw-2,gw-3}.service.d
chown -R mqraft: /etc/mqraft
systemctl daemon-reload
systemctl start mqraft gw-2 gw-3
await says "3 of 3 voters online" mqraft status
