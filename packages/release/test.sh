#!/usr/bin/env bash
# usage: packages/release/test.sh
#
# Tries the folder that scripts/release.sh has built, as a new user would: on a clean Debian 11 without a compiler or a
# way to the internet. The ARM programs run under qemu-user, and the files for musl in a root without glibc. Needs root
# on x86-64 Debian, and micromamba for a newer Node.js and Python than Debian 11 has; installs the rest.
set -euo pipefail
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/common.sh"
release=$target_dir/release-folder
root=$tools/debian-11
[ -f "$release/SHA256SUMS" ] || fail "$release is missing. Run scripts/release.sh."
command -v micromamba >/dev/null || fail "micromamba is missing. Install it, or add it to PATH."
scripts/install-debian.sh debootstrap:debootstrap qemu-aarch64:qemu-user systemd-nspawn:systemd-container ip:iproute2 \
  dpkg-parsechangelog:dpkg-dev
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

make_roots() {
  rm -rf "$root" "$root"-arm{64,hf}
  debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,procps,openssh-server,mosquitto,mosquitto-clients,curl \
    bullseye "$root"
  chroot "$root" sh -c 'ssh-keygen -t ed25519 -N "" -f /root/.ssh/id_ed25519 && cp /root/.ssh/*.pub /root/.ssh/authorized_keys'
  echo "gw-* $(cat "$root/etc/ssh/ssh_host_ed25519_key.pub")" >"$root/root/.ssh/known_hosts"
  micromamba create --quiet --yes --prefix "$root/opt/languages" --relocate-prefix /opt/languages \
    --override-channels --channel conda-forge nodejs=26 python=3.10
  npm install --loglevel=error --prefix "$root/opt" npm@12 express@5
  for architecture in arm64 armhf; do
    debootstrap --variant=minbase --foreign --arch="$architecture" bullseye "$root-$architecture"
  done
  touch "$root/complete"
}
[ "$root/complete" -nt packages/release/test.sh ] || make_roots >/dev/null

(cd "$release" && sha256sum --check --quiet SHA256SUMS)
echo "ok: checksums"

# The size of the x86-64 program. Update it with each release.
reference=24789752
for archive in "$release"/mqraft-*.tar.gz; do
  tar -xf "$archive" -C "$scratch"
  name=$(basename "$archive" .tar.gz)
  size=$(stat -c %s "$scratch/$name/mqraft")
  [ "$size" -le $((reference * 115 / 100)) ] || fail "$name has $size bytes, over 15 % more than $reference"
  echo "ok: $name has $size bytes"
done

# has_notices FILE FOLDER: checks a sample of the notices, among them one that its crate lacks.
has_notices() {
  local words
  for words in '^ring ' '^rustls-webpki ' 'Copyright.*Brian Smith' 'Copyright.*Isis Agora Lovecruft' \
    'Blue Oak Model License' 'Copyright.*LongYinan'; do
    grep -q "$words" "$2/LICENSE-THIRD-PARTY.txt" || fail "the notices of $1 lack '$words'"
  done
  grep -q 'Rust Standard Library' "$2/LICENSE-RUST.html" || fail "$1 lacks the notices of the standard library"
}

for file in "$release"/{*.tar.gz,node-raft-*.tgz,*.whl,*.deb}; do
  unpacked=$(mktemp -d -p "$scratch")
  case $file in
    *.deb)
      dpkg-deb --extract "$file" "$unpacked"
      documents=$unpacked/usr/share/doc/mqraft
      has_notices "$file" "$documents"
      grep -q '^ring ' "$documents/copyright"
      logged=$(dpkg-parsechangelog --file "$documents/changelog.Debian.gz" --show-field Version 2>&1)
      [ "$logged" = "$(dpkg-deb --field "$file" Version)" ] || fail "the changelog of $file says: $logged"
      ;;
    *.whl)
      python3 -m zipfile --extract "$file" "$unpacked"
      has_notices "$file" "$unpacked"/*.dist-info/licenses
      ;;
    *)
      tar -xf "$file" -C "$unpacked" --strip-components=1
      has_notices "$file" "$unpacked"
      ;;
  esac
done
echo "ok: all compiled files come with licence notices, and the Debian packages with a changelog"

node --test packages/release/publish.test.js
packages/release/windows.sh
packages/release/musl.sh "$release"

for architecture in arm64 armhf; do
  dpkg-deb --extract "$release"/mqraft_*_"$architecture".deb "$scratch/$architecture"
  timeout 120 packages/release/emulate.sh "$root-$architecture" "$scratch/$architecture/usr/bin/mqraft" \
    demo --no-service --kill-leader-after 5s --exit
  echo "ok: the $architecture program runs the demo with Debian 11's C library"
done

timeout 900 unshare --mount --net packages/release/machines.sh "$root" "$release" "$scratch"
