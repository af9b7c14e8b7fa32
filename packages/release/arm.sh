#!/usr/bin/env bash
# usage: packages/release/arm.sh [FOLDER [ARCHITECTURE…]]
#
# Tests that a service with an address and files fails over between an emulated ARM machine and an x86-64 container.
# FOLDER holds the Debian packages for amd64 and for each ARCHITECTURE. The defaults are target/release-folder, which
# scripts/release.sh builds, and both arm64 and armhf. arm/failover.sh describes the scenario.
#
# Needs root on x86-64 Debian, and installs the rest. The system images are cached in target/release-tools/arm.
set -euo pipefail
if [[ ${1:-} == -h || ${1:-} == --help ]]; then
  exec sed -n '2,/^set /s/^# \{0,1\}//p' "$0"
fi
release=${1:+$(realpath -m "$1")}
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/common.sh"
release=${release:-$target_dir/release-folder}
images=$tools/arm
if [ $# -gt 1 ]; then shift; else set -- arm64 armhf; fi
for architecture; do
  [[ $architecture == arm64 || $architecture == armhf ]] || fail "unknown architecture '$architecture'. Choose arm64 or armhf."
done
[ "$EUID" = 0 ] || fail "this test needs root."

# /tmp may be in memory, and mqraft warns of a data directory there.
scratch=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/packages"
for architecture in amd64 "$@"; do
  cp "$release"/mqraft_*_"$architecture".deb "$scratch/packages" ||
    fail "$release has no package for $architecture. Run scripts/release.sh."
done

scripts/install-debian.sh qemu-system-arm:qemu-system-arm mmdebstrap:mmdebstrap systemd-nspawn:systemd-container \
  ip:iproute2 pgrep:procps cpio:cpio depmod:kmod mkfs.ext4:e2fsprogs socat:socat
for architecture in amd64 "$@"; do
  nice unshare --mount packages/release/arm/image.sh "$architecture" "$images"
done
for architecture; do
  echo "== $architecture"
  timeout 1800 unshare --mount --net packages/release/arm/failover.sh \
    "$images/amd64/root" "$scratch/packages" "$scratch/$architecture" "$images/$architecture"
done
