#!/usr/bin/env bash
# usage: machine.sh HOST LINE
#
# Runs a line of the manual as root's shell on HOST would. The folder ./HOST holds that machine's /etc, /var/lib, /usr/local/bin and home.
# Functions stand in for apt and systemd; packages/deb/test.sh tests the real package under real systemd.
# PROGRAM names mqraft, and UNIT its systemd unit.
# shellcheck disable=SC2317 # LINE calls the functions.
set -euo pipefail
[ "$1" = --unshared ] || exec unshare --mount --uts bash "$0" --unshared "$@"
site=$PWD machine=$PWD/$2

mkdir -p "$machine"/{etc,lib,home,bin,programs}
cp "$site/hosts" /etc/passwd "$machine/etc/"
mount --no-mtab --bind "$machine/lib" /var/lib
mount --no-mtab --bind "$machine/etc" /etc
mount --no-mtab --bind "$machine/programs" /usr/local/bin
mount --no-mtab -t tmpfs tmpfs /run
mkdir -p /run/systemd/system
hostname "$2"
export HOME=$machine/home PATH=$machine/bin:$PATH
cd

apt() {
  [[ $* == 'install ./mqraft_'*.deb ]]
  ln -s "$PROGRAM" "$machine/bin/mqraft"
  install -D "$UNIT" /etc/systemd/system/mqraft.service
}

# A program, since mqraft calls it.
install /dev/stdin "$machine/bin/systemctl" <<'END'
#!/bin/sh -e
[ "$1 $2" = 'enable --now' ]
# Returns only once the node is in its own session, where the end of the caller's terminal cannot kill it.
setsid --wait sh -c "$(sed -n 's/^ExecStart=//p' "/etc/systemd/system/$3.service") &" </dev/null >>"$HOME/../$3.journal" 2>&1
END

journalctl() {
  [ "$1 $3 $5 $6" = '-u -n -o cat' ]
  tail -n "$4" "$machine/$2.journal"
}

eval "$3"
