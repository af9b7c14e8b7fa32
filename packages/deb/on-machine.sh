#!/usr/bin/env bash
# What test.sh does on the machine that it has booted. Its output is /mnt/log.
set -euo pipefail
exec >/mnt/log 2>&1
trap 'echo "failed in line $LINENO: $BASH_COMMAND"' ERR
trap '[ $? = 0 ] || journalctl --no-pager -n 200 -u "mqraft*" -u "gw-*" -u "plant*"' EXIT
export DEBIAN_FRONTEND=noninteractive MQRAFT_CONFIG=/etc/mqraft/mqraft.toml

# Waits until a command succeeds.
await() {
  local end=$((SECONDS + 30))
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $end ]; then
      echo "waited in vain for: $*"
      "$@"
      return 1
    fi
    sleep 0.1
  done
}
# `! command` would not trip `set -e`.
fails() { if "$@"; then return 1; fi; }
says() { [[ $("${@:2}") == *"$1"* ]]; }
take_both_keys() { [ "$(mqraft key status | grep -c ', ')" = 3 ]; }
status_of() { systemctl show --value --property StatusText "$1"; }
pid_of() { systemctl show --value --property MainPID "$1"; }
is_restarted() { [ "$(pid_of "$1")" -gt 0 ] && [ "$(pid_of "$1")" != "$2" ]; }

# Images for containers forbid packages to start services.
rm -f /usr/sbin/policy-rc.d
systemctl start mosquitto

dpkg -i /mnt/old.deb
[ ! -e /etc/mqraft/cluster.key ]
[ "$(stat -c %U:%G:%a /etc/mqraft)" = root:mqraft:750 ]
for unit in mqraft.service mqraft-service.socket mqraft-service@0.service mqraft-witness.service mqraft-run@collector.service; do
  systemd-analyze verify "$unit"
  fails systemctl is-active "$unit"
done
bash -c 'source /usr/share/bash-completion/completions/mqraft && complete -p mqraft'
gzip -t /usr/share/man/man1/mqraft-node.1.gz
echo "ok: installed"

# The service may not look into root's directory.
echo secret >/root/password
says "systemctl enable --now mqraft" mqraft init --broker mqtt://127.0.0.1 --cluster plant-a --id gw-1 \
  --username gw-1 --password-file /root/password
[ "$(stat -c %U:%G:%a /etc/mqraft/password)" = root:mqraft:640 ]
[ "$(stat -c %U:%G:%a /etc/mqraft/cluster.key)" = root:mqraft:640 ]
for id in gw-2 gw-3; do
  # As on a machine of its own.
  sed -e "s|^ExecStart=.*|& --id $id --data-dir /var/lib/$id|" -e "s|^StateDirectory=.*|StateDirectory=$id|" \
    /usr/lib/systemd/system/mqraft.service >/etc/systemd/system/$id.service
done
install -D -t /etc/systemd/system/gw-3.service.d /usr/share/mqraft/node-only.conf
systemctl daemon-reload
systemctl enable --now mqraft gw-2 gw-3
await says "3 of 3 voters online" mqraft status
mqraft put door open
await says "plant-a, term" status_of mqraft
mqraft key rotate --cluster-key-file /etc/mqraft/cluster.key --add
systemctl reload mqraft gw-2 gw-3
await take_both_keys
systemctl restart mqraft
await says "3 of 3 voters online" mqraft status
mkdir /etc/mqraft/run
printf '#!/bin/sh\nexec sleep infinity\n' >/etc/mqraft/run/collector
chmod +x /etc/mqraft/run/collector
systemctl enable --now mqraft-run@collector
await says "program runs" status_of mqraft-run@collector
echo "ok: a cluster of three, and a program"

node=$(pid_of mqraft) program=$(pid_of mqraft-run@collector)
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
dpkg -i /mnt/old.deb
/var/lib/dpkg/info/mqraft.prerm remove
[ "$(pid_of mqraft) $(pid_of mqraft-run@collector)" = "$node $program" ]
rm /usr/sbin/policy-rc.d
echo "ok: nothing is restarted or stopped against policy-rc.d"

# As an earlier release has left it.
chown -R mqraft: /etc/mqraft
dpkg -i /mnt/new.deb
[ "$(stat -c %U /etc/mqraft)" = mqraft ]
is_restarted mqraft "$node"
is_restarted mqraft-run@collector "$program"
await says "3 of 3 voters online" mqraft status
[ "$(mqraft get door)" = open ]
await says "program runs" status_of mqraft-run@collector
echo "ok: upgraded"

# shellcheck source=packages/deb/services.sh
. /mnt/services.sh

systemctl stop gw-2 gw-3
dpkg --remove mqraft
[ ! -e /usr/bin/mqraft ]
fails pgrep -x mqraft
[ -e /etc/mqraft/cluster.key ]
[ -n "$(ls /var/lib/mqraft)" ]
echo "ok: removed, and the data is there"

dpkg -i /mnt/new.deb
systemctl start mqraft gw-2 gw-3
await says open mqraft get door
systemctl stop gw-2 gw-3
dpkg --purge mqraft
[ ! -e /etc/mqraft ]
[ ! -e /var/lib/mqraft ]
left=$(find /etc /usr/bin /usr/lib/systemd /usr/share /var/lib/systemd -name '*mqraft*')
[ -z "$left" ] || { echo "left: $left"; false; }
echo "ok: purged, and nothing is left"
