#!/usr/bin/env bash
# usage: packages/deb/test.sh [--install] [--no-build]
#
# Builds the Debian package, and installs, upgrades and removes it on a copy of this machine: an overlay that systemd
# boots in a container, with a loopback of its own, and of which nothing is left. Then setup.sh, day-two.sh, deploy.sh and
# recipes.sh follow the manual on several such machines. Needs root, Rust and dpkg-dev,
# Mosquitto, nginx, Docker, BusyBox, Node.js, Python and systemd-container; `--install` installs what is missing from Debian's packages. MQRAFT_PROFILE names
# another profile of Cargo than `dist`; with `--no-build` the program is there already.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

if [ "${1:-}" = --install ]; then
  shift
  "$here/../../scripts/install-debian.sh" mosquitto:mosquitto python3:python3 nginx:nginx ip:iproute2 systemd-nspawn:systemd-container dpkg-shlibdeps:dpkg-dev \
    dockerd:docker.io busybox:busybox-static node:nodejs openssl:openssl sudo:sudo mosquitto_sub:mosquitto-clients
  # These packages have no program to look for.
  /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || "$here/../../scripts/install-debian.sh" python3-venv:python3-venv
  python3 -m pip --version &>/dev/null || "$here/../../scripts/install-debian.sh" python3-pip:python3-pip
fi

"$here/build.sh" "$@" --fast --output "$folder/new.deb"
"$here/build.sh" --no-build --fast --deb-version 0.0.1 --output "$folder/old.deb"
# Not on the machine, since images for containers tell dpkg to leave documentation out.
dpkg-deb --extract "$folder/new.deb" "$folder/unpacked"
for file in docs/recovery.md docs/recipes/mosquitto.md LICENSE-APACHE LICENSE-MIT; do
  cmp "$here/../../$file" "$folder/unpacked/usr/share/doc/mqraft/$file"
done
echo "ok: has the manual and the licence texts"
cp "$here/on-machine.sh" "$here/services.sh" "$folder"

boot() {
  mount -t tmpfs tmpfs /mnt
  mkdir /mnt/upper /mnt/work /mnt/root
  mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work /mnt/root
  exec systemd-nspawn --quiet --directory=/mnt/root --bind="$1:/mnt" --private-network --link-journal=no \
    --register=no --keep-unit --console=pipe /lib/systemd/systemd systemd.run=/mnt/on-machine.sh </dev/null
}
export -f boot
# A machine that shuts down before the last check also ends with 0.
if ! timeout 600 unshare --mount bash -ec "boot '$folder'" >"$folder/boot.log" 2>&1 ||
  ! grep -q '^ok: purged' "$folder/log"; then
  cat "$folder/boot.log" "$folder/log"
  exit 1
fi
grep '^ok: ' "$folder/log"
for part in setup day-two deploy recipes; do "$here/$part.sh" "$folder/new.deb"; done
