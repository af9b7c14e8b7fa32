#!/bin/sh
# usage: boot.sh MQRAFT CAPABILITIES [OPT NODE.JS]
#
# Starts a node much as contrib/systemd/mqraft.service does: without root, with its umask, and with only these
# capabilities. Runs in a machine's directory, below `ip netns exec`, which keeps the mounts private.
set -eu
chown -R --from=root nobody: etc lib tmp
# Programs may lie where that user cannot look.
for program in "$1" ${4:+"$4"}; do
  : >>"bin/${program##*/}"
  mount --bind "$program" "bin/${program##*/}"
done
mount --bind -o ro etc etc
[ -z "${3:-}" ] || mount --bind -o ro "$3" /opt
mount --bind lib /var/lib
umask 077
export HOME=/var/lib/mqraft PATH="$PWD/bin:$PATH" TMPDIR="$PWD/tmp"
exec setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups --no-new-privs \
  --bounding-set "$2" --inh-caps "$2" --ambient-caps "$2" mqraft node --config "$PWD/etc/mqraft.toml"
