# shellcheck shell=bash
# What machines.sh does on the broker's machine: installs the npm package and the wheel by the lines of their own
# READMEs, and runs their examples. The programs end with the machine.
set -euo pipefail
export PATH=/opt/node_modules/.bin:/opt/languages/bin:$PATH npm_config_offline=true

# first_block LANGUAGE of the README in this folder.
first_block() { awk -v fence='```'"$1" 'inside && /^```/ { exit } inside; $0 == fence { inside = 1 }' README; }

# follow_readme LANGUAGE PROGRAM
follow_readme() {
  # Both READMEs use the same cluster name, so each gets an empty broker that only this machine reaches.
  systemctl stop mosquitto
  rm -f /etc/mosquitto/conf.d/open.conf /var/lib/mosquitto/mosquitto.db
  systemctl start mosquitto
  first_block "$1" >"$2"
  first_block console | sed 's/^\$ //; $s/^/exec /' >commands
  bash -e commands >output &
  await grep '^gw-1 leads,' output
  kill $!
  wait $! || true
}

mkdir ~/js ~/py
cd ~/js
mv ~/*.tgz .
[[ $(npm --version) == 12.* ]]
tar -xOf node-raft-over-mqtt-*.tgz package/README.md >README
follow_readme js service.mjs
test -s node_modules/node-raft-over-mqtt/LICENSE-MIT
npm install ./node-red-contrib-raft-over-mqtt-*.tgz
test -s node_modules/node-red-contrib-raft-over-mqtt/LICENSE-MIT
NODE_PATH=/opt/node_modules node node_modules/node-raft-over-mqtt/packages/node/examples/express.js >express.log &
await curl --fail --max-time 5 -X PUT -H content-type:text/plain -d 'call back' localhost:8080/reminders/pump
await grep '"remind":"pump"' express.log
echo "ok: npm $(npm --version) installs the package, and its examples run"

cd ~/py
mv ~/*.whl .
python -m venv venv
PATH=$PWD/venv/bin:$PATH
python -m zipfile --extract ./*manylinux*_x86_64.whl unpacked
cp unpacked/*.dist-info/METADATA README
follow_readme python service.py
python -c 'import raft_over_mqtt; print(raft_over_mqtt.generate_key())' >cluster.key
python ~/automation.py pi-1 mqtt://localhost cluster.key >automation.log &
await grep 'pi-1 acts' automation.log
mosquitto_pub -t raft/home/req/hall -m '{"op":"put","key":"motion/hall","value":"on"}'
mosquitto_sub -t raft/home/kv/light/hall -C 1 -W 30 | grep -w on
echo "ok: pip installs the wheel for $(python --version), and its examples run"
