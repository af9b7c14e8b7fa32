#!/usr/bin/env bash
# usage: packages/deb/day-two.sh PACKAGE
#
# A part of test.sh. Two clean machines form a pair, and then follow the manual's own lines for a script in a user's home,
# for nginx behind an address and for Mosquitto: at most three commands each.
# shellcheck disable=SC2016 # The machines' shells expand these.
set -Eeuo pipefail
[ "$1" = --unshared ] || exec unshare --net --mount "$0" --unshared "$@"
package=$2 here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=packages/deb/machines.sh
. "$here/machines.sh"

# The owner of a process on gw-1, and its unit.
owner_of() { on gw-1 "ps -o user=,unit:40= -p \$(pgrep -of '$1')" | xargs; }
fetch() { python3 -c 'import http.client as h; c = h.HTTPConnection("192.0.2.6", timeout=2); c.request("GET", "/"); assert c.getresponse().status == 200'; }
publish() { timeout 5 mosquitto_pub -h 192.0.2.7 -u device -P "$1" -q 1 -t door -m open; }

# Runs the block that adds a service, on both machines. The packages are there already, so `apt install` only starts their
# units, as Debian does.
follow() {
  local lines
  lines=$(block "$1" "mqraft service add $2 ")
  [ -n "$lines" ] && [ "$(grep -vc '\\$' <<<"$lines")" -le 3 ] && [[ ${lines%%\'*} != *[\;\&]* ]] || return 1
  on gw-1 "apt() { systemctl enable --now \"\$2\"; }; $lines" >>"$site/added.log"
  await runs_on "$2" gw-1
  on gw-2 "apt() { systemctl enable --now \"\$2\"; }; $lines" >>"$site/added.log"
}

install_cluster "$package"

# The user's own script. It reports to a stand-in for a serial port.
on_both 'useradd --create-home --groups dialout pi; chmod 700 /home/pi
  echo "f /dev/ttyUSB0 0660 root dialout" >/etc/tmpfiles.d/port.conf; systemd-tmpfiles --create port.conf
  runuser -u pi -- python3 -m venv --without-pip /home/pi/meter/venv
  printf "%s\n" "import os, sys, time" "print(sys.prefix, os.getenv(\"RATE\"), file=open(\"/dev/ttyUSB0\", \"a\"), flush=True)" \
    "time.sleep(9999)" >/home/pi/meter/meter.py'
says "name its owner in \`user\`" on gw-1 'mqraft service add meter -- /home/pi/meter/venv/bin/python'
follow services.md meter
follow services.md web
follow recipes/mosquitto.md mosquitto
await is_ok
await says "/home/pi/meter/venv None" on gw-1 'cat /dev/ttyUSB0'
fetch
[[ $(owner_of 'python meter.p[y]') == "pi mqraft-service@"* ]]
[[ $(owner_of '^/usr/sbin/mosquitto') == "mqraft mqraft-service@"* ]]
[ "$(owner_of '^mqraft node')" = "mqraft mqraft.service" ]
await on gw-1 'mqraft service move hello --to gw-1'
[ "$(owner_of '^sleep 1001')" = "mqraft mqraft.service" ]
fails on gw-1 'runuser -u pi -- cat /etc/mqraft/cluster.key' 2>/dev/null
fails publish secret 2>/dev/null
on gw-1 "$(block recipes/mosquitto.md mosquitto_passwd)" >>"$site/added.log"
on gw-1 'mqraft service move mosquitto --to gw-1' >>"$site/added.log"
await publish secret
echo "ok: a script, nginx and Mosquitto run side by side, each after at most three commands"

script=$(on gw-1 'pgrep -f "python meter.p[y]"')
on gw-1 'sed -i "/^.service.meter/a priority = 150\ncheck = \"test -w /dev/ttyUSB0\"" /etc/mqraft/mqraft.toml; systemctl reload mqraft'
await on gw-1 'mqraft service list | grep -E "^meter +healthy"'
[ "$(on gw-1 'pgrep -f "python meter.p[y]"')" = "$script" ]
on_both 'echo "priorty = 1" >>/etc/mqraft/mqraft.toml'
fails on gw-1 'systemctl reload mqraft' 2>/dev/null
await says "write \`priority\`" on gw-1 'systemctl status mqraft'
await says "write \`priority\`" on gw-2 'mqraft status'
on_both 'sed -i "/^priorty/d; /^check = .test -w/d; /^.service.meter/a env-file = \"meter.env\"" /etc/mqraft/mqraft.toml'
for rate in 1 2; do
  on_both "umask 077; echo RATE=$rate >/etc/mqraft/meter.env; mqraft config reload" >>"$site/added.log"
  await says "venv $rate" on gw-1 'cat /dev/ttyUSB0'
done
[ -z "$(on gw-2 'cat /dev/ttyUSB0')" ]
await is_ok
echo "ok: changes leave the script on its machine, and a mistake is refused"

# The first unit is slow to start and the second slow to stop, so only an order gives this log. The node is ordered after
# the first, as it is after Mosquitto.
on_both 'cd /etc/systemd/system
  printf "[Unit]\nBefore=mqraft.service\n[Service]\nExecStartPre=sleep 1\n" >first.service
  printf "[Service]\nExecStop=sleep 1\n" >second.service
  for unit in first second; do
    printf "%s\n" "ExecStart=sleep 1002" "ExecStartPost=sh -c \"echo start $unit >>/root/order\"" \
      "ExecStopPost=sh -c \"echo stop $unit >>/root/order\"" >>$unit.service
  done
  systemctl daemon-reload; mqraft service add both --unit first --unit second' >>"$site/added.log"
await runs_on both gw-1
await is_ok
on gw-1 'systemctl kill --signal KILL first'
has_order() { [ "$(xargs <"$site/gw-1/root/order")" = "$*" ]; }
await has_order start first start second stop first stop second start first start second
await is_ok
rm "$site/gw-1/root/order"
power_off gw-1
has_order stop second stop first
for service in hello meter web mosquitto both; do await runs_on $service gw-2; done
await says "venv 2" on gw-2 'cat /dev/ttyUSB0'
fetch
publish secret
echo "ok: all follow a shutdown, with Mosquitto's passwords, and two units keep their order"

boot gw-1
await is_ok
on gw-2 'kill -KILL $(systemctl show --value --property MainPID mqraft)'
await on gw-2 '! pgrep -f "python meter.p[y]" && ! pgrep -x nginx && ! pgrep -x mosquitto'
await is_ok
await fetch
await publish secret
on gw-2 'dpkg --purge mqraft' &>>"$site/dpkg.log"
await on gw-2 '! pgrep "^mqraft" && test ! -e /run/mqraft-service.socket'
echo "ok: services with rights of their own end with their node"
