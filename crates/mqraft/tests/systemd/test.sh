#!/usr/bin/env bash
# usage: crates/mqraft/tests/systemd/test.sh [--install] PROGRAM [failovers|stops|readiness|checks|strangers…]
#
# Runs real units and containers under this build of mqraft and the units of contrib/systemd, on two copies of this
# machine that systemd boots in containers. Their network is the test's own, and nothing of them is left. Needs root on
# Debian; `--install` installs the packages that are missing, and starts none of them here.
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
repository=$here/../../../..
if [ "${1:-}" = --install ]; then
  shift
  "$repository/scripts/install-debian.sh" mosquitto:mosquitto mosquitto_pub:mosquitto-clients python3:python3 \
    systemd-nspawn:systemd-container dockerd:docker.io docker-compose:docker-compose busybox:busybox-static nginx:nginx \
    pg_createcluster:postgresql ping:iputils-ping ip:iproute2 pgrep:procps curl:curl
fi
[ -n "${IS_APART:-}" ] || IS_APART=1 exec unshare --mount --net "$0" "$@"
program=$(realpath "${1:?name the program mqraft}")
shift
[ $# -gt 0 ] || set -- checks failovers stops readiness strangers

# shellcheck source=crates/mqraft/tests/systemd/site.sh
. "$here/site.sh"

# The services of the present scenario. `judge.py` knows their processes.
services=()

# offer NAME:KEYS…: makes these the services of both machines, and waits until they run on gw-1.
offer() {
  services=("${@%%:*}")
  for id in gw-2 gw-1; do on $id 'systemctl stop mqraft'; done
  for id in gw-1 gw-2; do
    configure $id "$@"
    on $id 'systemctl start mqraft'
    await all_run_on gw-1
  done
  await all_have_standby gw-2
}
listed() { mqraft service list | grep -E "$1"; }
runs_on() { grep -qx "$1 $2" "$site/running"; }
all_run_on() { for name in "${services[@]}"; do runs_on "$name" "$1" && listed "^$name +(healthy|running) +$1" || return; done; }
all_have_standby() { for name in "${services[@]}"; do listed "^$name .* $1\$" || return; done; }
logged() { on "$1" 'journalctl --no-pager -u mqraft' | grep -F "$2" >/dev/null; }
passed() {
  kill -0 "$judge"
  if grep . "$site/overlaps"; then return 1; fi
  echo "ok: $1 (at $SECONDS s)"
}

scenario_checks() {
  for id in gw-1 gw-2; do on $id 'rm /etc/systemd/system/mqraft.service.d/as-root.conf; systemctl daemon-reload'; done
  offer "plain:command = 'exec sh /srv/work plain'
requires = ['ping -c 1 $hub', 'pidof systemd-journald', 'test \$(id -un) = mqraft']"
  for id in gw-1 gw-2; do on $id 'cp /srv/as-root.conf /etc/systemd/system/mqraft.service.d; systemctl daemon-reload'; done
  passed "ping and pidof work under the packaged unit"
}

# Waits until the programs answer on a machine, and gives them something that only an orderly stop saves.
use() {
  await all_run_on "$1"
  await on "$1" "systemctl is-active compose && curl -fs 127.0.0.1 && pg_isready && mosquitto_pub -q 1 -r -t valve -m $2"
  rm -f "$site/$1"/srv/saved/*
}

# Reads the disk from outside, since the machine may be off.
stopped_in_order() {
  ls "$site/$1"/srv/saved/{compose,attached,container} >/dev/null
  grep -q "$2" "$site/$1/var/lib/mosquitto/mosquitto.db"
  tail -n 1 "$site/$1"/var/log/postgresql/*-test.log | grep -q 'database system is shut down'
}

scenario_failovers() {
  offer "compose:unit = 'compose'" "attached:unit = 'attached'" "container:container = 'container'" \
    "nginx:unit = 'nginx'" "mosquitto:unit = 'mosquitto'" "postgresql:unit = 'postgresql'"
  use gw-1 before-move
  mqraft service drain gw-1 >/dev/null
  await all_run_on gw-2
  stopped_in_order gw-1 before-move
  mqraft service undrain gw-1 >/dev/null
  passed "a move gives each its own stop time"

  use gw-2 before-cut
  await all_have_standby gw-1
  ip link set gw-2 nomaster
  use gw-1 before-poweroff
  ip link set gw-2 master lan
  await all_have_standby gw-2
  passed "a cut"

  power_off gw-1
  use gw-2 before-restart
  stopped_in_order gw-1 before-poweroff
  boot gw-1
  on gw-1 'systemctl start mqraft'
  await all_have_standby gw-1
  passed "a poweroff"

  on gw-2 'systemctl restart mqraft'
  stopped_in_order gw-2 before-restart
  use gw-1 before-hang
  await all_have_standby gw-2
  passed "a restart of mqraft, as in an upgrade"

  on gw-1 'systemctl kill --signal STOP docker'
  ip link set gw-1 nomaster
  use gw-2 last
  on gw-1 'systemctl kill --signal CONT docker'
  ip link set gw-1 master lan
  await all_have_standby gw-1
  passed "a cut while the engine hangs"
}

scenario_stops() {
  for id in gw-1 gw-2; do on $id 'docker run -d --name bystander --network none app busybox sleep 999' >/dev/null; done
  offer "script:unit = 'script'" "part:unit = 'umbrella'"
  mqraft service drain gw-1 >/dev/null
  await all_run_on gw-2
  ls "$site"/gw-1/srv/saved/{script,part} >/dev/null
  logged gw-1 'has the restart policy "always"'
  mqraft service undrain gw-1 >/dev/null
  await all_have_standby gw-1
  passed "a container that a script has left, and a slow part, end before the move"

  # Frozen first, so that none of our processes can do anything about the death of another.
  on gw-2 'systemctl kill --signal STOP mqraft; systemctl kill --signal KILL mqraft'
  await all_run_on gw-1
  for id in gw-1 gw-2; do on $id 'docker kill bystander' >/dev/null; done
  passed "they end without mqraft, and other containers go on"

  on gw-1 'systemctl kill --signal KILL part; docker ps -q | xargs docker rm -f' >/dev/null
  await logged gw-1 'part.service has failed (signal'
  await logged gw-1 'no container of script.service runs any more'
  await all_run_on gw-1
  passed "the loss of a part or of all containers restarts the unit"

  offer "opaque:unit = 'opaque'" "untidy:unit = 'untidy@untidy'" "strict:unit = 'untidy@strict'
on-demote-failure = 'block'"
  logged gw-1 'may still run when another machine starts: --grace 20s with --failover'
  for name in "${services[@]}"; do mqraft service move "$name" --to gw-2 --no-wait >/dev/null; done
  await listed '^opaque +blocked'
  await listed '^strict +blocked'
  await runs_on untidy gw-2
  logged gw-1 'the stop command of untidy@untidy.service has failed'
  passed "a failed stop command blocks where it is the only evidence, or where the user asks for that"
}

# spoil SERVICE REASON DAMAGE REPAIR: the standby names the reason, and is ready after the repair.
spoil() {
  on gw-2 "$3" >/dev/null 2>&1
  await listed "gw-2 is unfit.*$2"
  await listed "^$1 .*gw-2 \(unfit"
  on gw-2 "$4" >/dev/null 2>&1
  await all_have_standby gw-2
}

scenario_readiness() {
  offer "nginx:unit = 'nginx'" "container:container = 'container'" "compose:unit = 'compose'"
  on gw-1 'timeout 20 mqraft run --config /etc/mqraft/mqraft.toml --name second --container container 2>&1 | grep -q "another mqraft"'
  spoil nginx 'it is masked' 'systemctl mask nginx' 'systemctl unmask nginx'
  spoil nginx '/usr/sbin/nginx: ' 'chmod -x /usr/sbin/nginx' 'chmod +x /usr/sbin/nginx'
  spoil compose 'compose.yaml is missing' 'mv /srv/compose.yaml /root' 'mv /root/compose.yaml /srv'
  spoil compose 'docker has not answered' 'systemctl kill --signal STOP docker' 'systemctl kill --signal CONT docker'
  spoil container 'no container of this name' 'docker rename container other' 'docker rename other container'
  spoil nginx 'no such unit' 'mv /lib/systemd/system/nginx.service /root; systemctl daemon-reload; systemctl restart mqraft' \
    'mv /root/nginx.service /lib/systemd/system; systemctl daemon-reload'
  passed "a standby names what it lacks, also at its start, and is ready once that is repaired"

  # The service is stopped, so that the judge sees no second copy.
  mqraft service stop compose >/dev/null
  on gw-2 'cd /srv; docker-compose up -d' 2>/dev/null
  await logged gw-2 'runs without a claim: stopping it'
  await on gw-2 '! docker ps --quiet | grep .'
  passed "containers of a unit that come up on a standby are stopped"
}

scenario_strangers() {
  for id in gw-2 gw-1; do on $id 'systemctl stop mqraft'; done
  on gw-1 'docker run -d --name look_alike --network none app busybox sleep 998' >/dev/null
  configure gw-1 "dies:unit = 'dies'" "job:unit = 'job'" "unnamed:unit = 'unnamed'"
  on gw-1 'systemctl start mqraft'
  await listed '^dies +failing'
  await listed '^job +running'
  await listed '^unnamed +running'
  on gw-1 '! pgrep -f "[u]nnamed"'
  mqraft service stop unnamed >/dev/null
  on gw-1 'docker kill look_alike' >/dev/null
  if logged gw-1 'no container of job'; then return 1; fi
  passed "a container that dies at once fails its unit, one that does a job does not, and a look-alike runs on"
}

for scenario; do "scenario_$scenario"; done
