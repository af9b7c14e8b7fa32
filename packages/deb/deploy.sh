#!/usr/bin/env bash
# usage: packages/deb/deploy.sh PACKAGE
#
# A part of test.sh. The life of a user's Python service on two machines: new versions, a new password, a crash, and its
# removal. Apart from putting files in place, each step is one command on each machine at most.
# shellcheck disable=SC2016 # The machines' shells expand these.
set -Eeuo pipefail
[ "$1" = --unshared ] || exec unshare --net --mount "$0" --unshared "$@"
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=packages/deb/machines.sh
. "$here/machines.sh"
install_cluster "$2"

# release FOLDER VERSION [LAST LINE]: writes the program on both machines, as its user. It never flushes its output.
release() {
  on_both "runuser -u pi -- mkdir -p /home/pi/$1; printf '%s\n' 'import os, time' \
    'print(\"version $2 with\", os.environ[\"DB_PASSWORD\"], \"in\", len(os.getgroups()), \"groups\")' '${3:-time.sleep(9999)}' |
    runuser -u pi -- tee /home/pi/$1/meter.py >/dev/null"
}
restart_shows() {
  on gw-2 'mqraft service restart meter' >>"$site/commands.log"
  await says "$1" on gw-1 'mqraft service logs meter'
}

on_both 'useradd --create-home pi; chmod 700 /home/pi; umask 077; echo DB_PASSWORD=first-secret >/etc/mqraft/meter.env
  cp /etc/mqraft/mqraft.toml before.toml'
release meter 1
add='mqraft service add meter --user pi --directory /home/pi/meter --env-file /etc/mqraft/meter.env -- python3 meter.py'
on gw-1 "$add" >>"$site/commands.log"
await runs_on meter gw-1
on gw-2 "$add" >>"$site/commands.log"
await says "version 1 with first-secret in 1 groups" on gw-1 'mqraft service logs meter'
says "runs on gw-1" on gw-2 'mqraft service logs meter'
says "program started" on gw-1 'mqraft service logs hello'
fails says "version 1" on gw-1 'mqraft service logs hello'
echo "ok: the output of each service is found, and Python's arrives unasked"

release meter 2
restart_shows "version 2"
on_both 'rm -r /home/pi/meter'
release meter 3
restart_shows "version 3"
release four 4
release five 5
on_both 'rm -r /home/pi/meter; ln -s four /home/pi/meter'
restart_shows "version 4"
on_both 'ln -sfn five /home/pi/meter'
restart_shows "version 5"
echo "ok: deployed in place, by a replaced folder and by a link"

on_both 'echo DB_PASSWORD=second-secret >/etc/mqraft/meter.env'
restart_shows "version 5 with second-secret"
on_both 'adduser --quiet pi dialout' >>"$site/commands.log"
restart_shows "in 2 groups"
await is_ok
runs_on meter gw-1 >/dev/null
shown=$(on gw-2 'mqraft config check --show')
[[ $shown == *"/home/pi/five/meter.py"* && $shown != *secret* ]]
on_both 'install -d /srv/data'
says "cannot write /srv/data" on gw-1 'mqraft service set meter sync-dir=/srv/data'
on_both 'mqraft service set meter env.RATE=2' >>"$site/commands.log"
await is_ok
echo "ok: a new password and a new group apply, and a change that cannot work is refused"

release five 6 'raise RuntimeError("no login with " + os.environ["DB_PASSWORD"])'
on gw-1 'mqraft service restart meter' &>>"$site/commands.log" || true
await says "| RuntimeError: no login with <hidden>" on gw-2 'mqraft service history meter | grep -A8 "failed on gw-1"'
echo "ok: the other machine shows why the program has crashed"

on_both 'mqraft service remove meter --here; cmp before.toml /etc/mqraft/mqraft.toml' >>"$site/commands.log"
fails says meter on gw-1 'mqraft service list'
await is_ok
echo "ok: removed with one command on each machine"

# at_prompt FOLDER PREPARATION NAME COMMAND: pi puts `service add` before a command, and pastes the remedy that it prints.
at_prompt() {
  local said
  said=$(on gw-1 "runuser -u pi -- sh -c 'cd $1; $2; sudo mqraft service add $3 -- $4'" 2>&1) || true
  echo "$said" >>"$site/commands.log"
  on gw-1 "$(grep -om1 -e 'mqraft service add .* --user pi .*' -e 'mqraft service set .* user=pi' <<<"$said")" >>"$site/commands.log"
}
on gw-1 'echo "pi ALL=NOPASSWD: ALL" >/etc/sudoers.d/pi; install -d -o pi /srv/web; runuser -u pi -- sh -e' <<'END'
mkdir -p /home/pi/py /srv/web/nvm; cd /home/pi/py; python3 -m venv --without-pip venv
echo 'import sys, time; print(sys.prefix, file=open("got", "w"), flush=True); time.sleep(999)' >app.py
cd /srv/web; cp /usr/bin/node nvm
echo 'require("fs").writeFileSync("got", process.execPath); setInterval(() => {}, 1000)' >index.js
END
at_prompt /home/pi/py '. venv/bin/activate' py 'python -m app'
at_prompt /srv/web 'PATH=/srv/web/nvm:$PATH' web 'node .'
await on gw-1 'grep /home/pi/py/venv /home/pi/py/got; grep /srv/web/nvm/node /srv/web/got'
echo "ok: a virtual environment and a Node.js of the user's own become services with the printed remedy"

for rate in 1 2 3; do on gw-1 "mqraft service set web env.RATE=$rate; timeout 20 systemctl restart mqraft" >>"$site/commands.log"; done
echo "ok: a restart right after a change does not hang"

# The writer has to stay alive: journald cannot find the unit of a process that has ended, and then applies no limit.
flood='sh -c '\''printf "%s\n" $(seq 5000); exec sleep 999'\'
on gw-1 'printf "[Journal]\nRateLimitBurst=200\n" >/etc/systemd/journald.conf; systemctl restart systemd-journald'
fails says dropped on gw-1 'mqraft service logs hello'
says sandbox on gw-1 "mqraft service add loud -- $flood"
await says "has dropped lines of mqraft.service" on gw-1 'mqraft service logs hello'
echo "ok: the sandbox is named, and so are lines that the journal has dropped"

on gw-1 "mqraft service add louder --user pi -- $flood" >>"$site/commands.log"
await says "has dropped lines of mqraft-service@" on gw-1 'mqraft service logs louder'
echo "ok: dropped lines are also named for a service with its own unit"
