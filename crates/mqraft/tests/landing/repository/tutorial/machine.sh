#!/usr/bin/env bash
# usage: machine.sh HOST LINE
#
# Runs a line of the manual as root's shell on HOST would. The folder ./HOST holds that machine's /etc, /var/lib and home.
# Functions stand in for apt, systemd and ssh; packages/deb/test.sh tests the real package under real systemd.
# PROGRAM names mqraft, and UNIT its systemd unit.
# shellcheck disable=SC2317 # LINE calls the functions.
set -euo pipefail
[ "$1" = --unshared ] || exec unshare --mount --uts bash "$0" --unshared "$@"
site=$PWD machine=$PWD/$2

mkdir -p "$machine"/{etc,lib,home,bin}
cp "$site/hosts" /etc/passwd "$machine/etc/"
mount --no-mtab --bind "$machine/lib" /var/lib
mount --no-mtab --bind "$machine/etc" /etc
hostname "$2"
export HOME=$machine/home PATH=$machine/bin:$PATH
cd

apt() {
  [[ $* == 'install ./mqraft_'*.deb ]]
  ln -s "$PROGRAM" "$machine/bin/mqraft"
  install -D "$UNIT" /etc/systemd/system/mqraft.service
}

systemctl() {
  [ "$1 $2" = 'enable --now' ]
  start=$(sed -n 's/^ExecStart=//p' "/etc/systemd/system/$3.service")
  sh -c "exec $start" >>"$machine/$3.journal" 2>&1 &
}

journalctl() {
  [ "$1 $3 $5 $6" = '-u -n -o cat' ]
  tail -n "$4" "$machine/$2.journal"
}

scp() {
  local host path
  IFS=: read -r host path <<<"${*: -1}"
  mkdir -p "$site/$host/${path:=home}"
  cp "${@:1:$#-1}" "$site/$host/$path"
}

eval "$3"
