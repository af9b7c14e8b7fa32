#!/bin/sh
# usage: unshare --mount fake-board.sh COMMAND…
#
# Runs a command on a machine with systemd and fixed hardware identifiers, whose files the command may change.
set -eu
if [ "$(readlink /proc/self/ns/mnt)" = "$(readlink "/proc/$PPID/ns/mnt")" ]; then
  echo "Run this with \`unshare --mount\`, since it mounts over /etc, /run and /sys." >&2
  exit 2
fi
mount -n -t tmpfs tmpfs /run
mount -n -t tmpfs tmpfs /sys
mkdir -p /run/systemd/system /sys/firmware/devicetree/base /sys/class/dmi/id

# /etc/machine-id may not exist, so replace the whole directory.
cp -a /etc /run/etc
rm -f /run/etc/machine-id
echo 0123456789abcdef0123456789abcdef >/run/etc/machine-id
mount -n --bind /run/etc /etc

printf 'Serial\t\t: 10000000ABCDEF01\n' >/run/cpuinfo
mount -n --bind /run/cpuinfo /proc/cpuinfo
printf '10000000abcdef02\0' >/sys/firmware/devicetree/base/serial-number
echo '.7XK3 CN-123.' >/sys/class/dmi/id/board_serial
echo PF-4Z9Q >/sys/class/dmi/id/product_serial
echo 4C4C4544-0037-5810-804B-B3C04F333233 >/sys/class/dmi/id/product_uuid
exec "$@"
