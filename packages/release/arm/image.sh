#!/usr/bin/env bash
# usage: packages/release/arm/image.sh ARCHITECTURE CACHE
#
# Builds a Debian 12 system in CACHE/ARCHITECTURE/root, unless this version of the script has already done so.
# An ARM system also gets the files `kernel` and `initrd` beside that directory.
set -euo pipefail
umask 022
architecture=$1 image=$2/$1
root=$image/root
packages=systemd,systemd-sysv,dbus,procps,adduser,iproute2,socat

# Running the packages' installation scripts would need an emulator. This function unpacks the packages instead, and
# does the little that is needed for systemd and apt to work.
unpack() {
  local kernel=linux-image-${architecture/armhf/armmp-lpae} package
  mkdir -p "$root"/var/lib/dpkg/{info,updates} "$root"/usr/{bin,sbin,lib}
  ln -s usr/{bin,sbin,lib} "$root"
  # shellcheck disable=SC2016  # The hook's shell expands $1.
  mmdebstrap --quiet --variant=extract --architectures="$architecture" --skip=check/empty \
    --include='?essential' --include="$packages,apt,usr-is-merged,busybox-static,$kernel" \
    --extract-hook='cp "$1"/var/cache/apt/archives/*.deb "$1/.."' bookworm "$root"
  for package in "$image"/*.deb; do
    dpkg-deb --field "$package"
    printf 'Status: install ok installed\n\n'
    touch "$root/var/lib/dpkg/info/$(dpkg-deb --field "$package" Package).list"
    rm "$package"
  done >"$root/var/lib/dpkg/status"
  cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
  cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
  systemd-sysusers --root="$root" 2>/dev/null
  mkdir -p "$root/usr/local/bin" "$root/var/log/journal"
  # Each process is expensive to emulate, and a machine with fixed devices and no users does not need these.
  rm "$root"/usr/lib/systemd/system-generators/*
  systemctl --quiet --root="$root" mask {getty,timers}.target {modprobe@,kmod-static-nodes}.service \
    systemd-{udevd,udev-trigger,firstboot,logind,modules-load,remount-fs,update-utmp,update-utmp-runlevel}.service \
    systemd-udevd-{control,kernel}.socket {dev-hugepages,dev-mqueue,sys-kernel-debug,sys-kernel-tracing}.mount
}

# The initial RAM disk loads the drivers for QEMU's devices, sets the address, and starts systemd.
make_initrd() {
  local tree=$image/initrd-tree version module
  version=$(ls "$root/usr/lib/modules")
  mv "$root/boot/vmlinuz-$version" "$image/kernel"
  depmod --basedir "$root" "$version"
  mkdir -p "$tree"/{dev,root}
  cp "$root/usr/bin/busybox" "$tree"
  {
    echo '#!/busybox sh'
    for module in $(modprobe --dirname "$root" --set-version "$version" --show-depends --all \
      virtio_mmio virtio_blk virtio_net crc32c_generic ext4 | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
      cp "$module" "$tree"
      echo "/busybox insmod /${module##*/}"
    done
    echo '/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /root
/busybox ip address add 192.0.2.1/24 dev eth0
/busybox ip link set eth0 up
exec /busybox switch_root /root /sbin/init'
  } >"$tree/init"
  chmod +x "$tree/init"
  (cd "$tree" && find . | cpio --quiet --create --format=newc) >"$image/initrd"
  rm -r "$tree"
}

if cmp -s "$0" "$image/built-by"; then exit; fi
echo "building the $architecture system"
rm -rf --one-file-system "$image"
mkdir -p "$image"
if [ "$architecture" = amd64 ]; then
  mmdebstrap --quiet --variant=apt --include="$packages,mosquitto" bookworm "$root"
else
  unpack
  make_initrd
fi
cp "$0" "$image/built-by"
