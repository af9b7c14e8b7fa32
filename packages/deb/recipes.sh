#!/usr/bin/env bash
# usage: packages/deb/recipes.sh PACKAGE
#
# A part of test.sh. Runs the commands of each recipe's page under the packaged unit, and moves the service. The large
# programs are stand-ins that use their folders and ports as the real ones do: crates/mqraft/tests/e2e/recipes runs
# the real ones. day-two.sh has Mosquitto's recipe.
# shellcheck disable=SC2016 # The machines' shells expand these.
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
if [ "$1" != --unshared ]; then
  # The machines have no way to the internet.
  wheels=$(mktemp -d)
  trap 'rm -r "$wheels"' EXIT
  python3 -m pip download --quiet --dest "$wheels" --requirement "$here/../../contrib/recipes/modbus/requirements.txt"
  unshare --net --mount "$0" --unshared "$1" "$wheels"
  exit
fi
# shellcheck source=packages/deb/machines.sh
. "$here/machines.sh"
install_cluster "$2"

# put PATH: writes stdin to a program on both machines.
put() {
  install -D /dev/stdin "$site/gw-1$1"
  install -D "$site/gw-1$1" "$site/gw-2$1"
}
is_healthy_on() { on gw-2 "mqraft service list | grep -E '^$1 +healthy +$2 +.*gw-.$'"; }

# follow SERVICE PAGE WORDS: runs the block with these words on each machine, and moves the service to the second.
follow() {
  local lines
  lines="$stubs; $(block "recipes/$2.md" "$3")"
  on gw-1 "$lines" &>>"$site/recipes.log"
  await runs_on "$1" gw-1
  on gw-2 "$lines" &>>"$site/recipes.log"
  await is_healthy_on "$1" gw-1
  on gw-1 "mqraft service move $1 --to gw-2" >>"$site/recipes.log"
  await is_healthy_on "$1" gw-2
}
# finish SERVICE FILE: both machines have written to this file of the service.
finish() {
  await says "gw-1 gw-2" on gw-2 "uniq /var/lib/mqraft-services/$1/$2 | xargs"
  on gw-1 "mqraft service remove $1 --here" >>"$site/recipes.log"
  on gw-2 "mqraft service remove $1 --here" >>"$site/recipes.log"
  on_both 'rm -r /var/lib/mqraft-services'
}
stubs='apt() { :; }; npm() { :; }; editor() { :; }; export PIP_NO_INDEX=1 PIP_FIND_LINKS=/root/wheels
  docker() { [ "$1" = pull ] || command docker "$@"; }'

put /usr/bin/litestream <<'END'
#!/bin/sh
case $1 in
  version) cat /etc/litestream-version ;;
  ltx) echo header ;;
  replicate) [ "$4" = -once ] || exec sleep 999 ;;
esac
END
put /opt/home-assistant/bin/hass <<'END'
#!/bin/sh
cd "$2" && echo "$MQRAFT_NODE" >>manifest.json || exit
trap 'kill $!; wait; exit 100' USR1
python3 -m http.server --bind 127.0.0.1 8123 2>/dev/null &
wait
END
on_both 'echo v0.5.17 >/etc/litestream-version'
on gw-1 'useradd --create-home homeassistant; install -D /dev/null ~homeassistant/.homeassistant/configuration.yaml'
on gw-1 "$(block recipes/home-assistant.md '~homeassistant')"
follow home-assistant home-assistant 'cat service.toml'
on gw-2 'kill -USR1 $(pgrep -x hass)'
await says "gw-1 gw-2 gw-2" on gw-2 'xargs </var/lib/mqraft-services/home-assistant/manifest.json'
fails says failed on gw-2 'mqraft service history home-assistant'
on gw-1 'echo v0.5.16 >/etc/litestream-version'
on gw-1 'mqraft service set home-assistant check-failures=1' >>"$site/recipes.log"
await says "install 0.5.17 or later" on gw-2 'mqraft service list'
on gw-1 'echo v0.5.17 >/etc/litestream-version'
finish home-assistant manifest.json
echo "ok: Home Assistant, its own restart, and an unsafe Litestream"

on_both 'mkdir -p /etc/docker /etc/containerd
  echo "{\"data-root\": \"/srv/docker\", \"storage-driver\": \"vfs\", \"bridge\": \"none\", \"iptables\": false,
    \"ip-forward\": false, \"exec-opts\": [\"native.cgroupdriver=cgroupfs\"]}" >/etc/docker/daemon.json
  printf "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n" >/etc/containerd/config.toml
  systemctl start docker'
image=$(block recipes/home-assistant.md 'docker pull' | sed -n 's/^docker pull //p')
work='cd /config; busybox hostname >>manifest.json; trap exit TERM; busybox httpd -f -p 127.0.0.1:8123 & wait'
on_both "tar -C / -c bin/busybox | docker import --change 'CMD [\"/bin/busybox\", \"sh\", \"-c\", \"$work\"]' - $image" >>"$site/recipes.log"
on gw-1 "install -D /dev/null /srv/homeassistant/configuration.yaml; $(block recipes/home-assistant.md 'cp -aT')"
follow home-assistant home-assistant 'docker pull'
[ -z "$(on gw-1 'docker ps --quiet')" ]
finish home-assistant manifest.json
[ -z "$(on gw-2 'docker ps --quiet')" ]
echo "ok: Home Assistant Container"

put /opt/node-red/node_modules/node-red-contrib-raft-over-mqtt/context.js </dev/null
put /opt/node-red/node_modules/.bin/node-red <<'END'
#!/usr/bin/env node
if (process.argv[2] === '--settings') {
  const { userDir, flowFile } = require(process.argv[3]);
  require('fs').appendFileSync(`${userDir}/${flowFile}`, `${process.env.MQRAFT_NODE}\n`);
  require('http').createServer((_, answer) => answer.end()).listen(1880);
}
END
on_both 'echo hash >/etc/mqraft/node-red.hash'
follow node-red node-red 'cat service.toml'
finish node-red flows.json
echo "ok: Node-RED"

put /opt/zigbee2mqtt/index.js <<'END'
require('fs').appendFileSync(`${process.env.ZIGBEE2MQTT_DATA}/database.db`, `${process.env.MQRAFT_NODE}\n`);
require('http').createServer((_, answer) => answer.end()).listen(8080);
END
on gw-1 "install -D /dev/null /opt/zigbee2mqtt/data/configuration.yaml; $(block recipes/zigbee2mqtt.md 'cp -rT')"
follow zigbee2mqtt zigbee2mqtt service.toml
finish zigbee2mqtt database.db
echo "ok: Zigbee2MQTT"

for id in gw-1 gw-2; do cp -r "$3" "$site/$id/root/wheels"; done
cp "$here/../../crates/mqraft/tests/e2e/recipes/meter.py" "$site/gw-1/root"
on gw-1 'ip address add 192.0.2.20/24 dev eth0; python3 -m venv device; device/bin/pip install --quiet --no-index wheels/*
  systemd-run --quiet --unit device /root/device/bin/python /root/meter.py 192.0.2.20'
follow modbus modbus service.toml
says buffer.db on gw-1 'mqraft service files modbus'
echo "ok: the Modbus collector"
