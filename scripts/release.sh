#!/usr/bin/env bash
# usage: scripts/release.sh [--no-build] [TARGET…]
#
# Builds the release folder, target/release-folder: for each target a wheel, the program (except on Windows) and a Debian
# package (with glibc); the npm package with the libraries of all targets; the nodes for Node-RED; and SHA256SUMS. The
# default targets are x86-64, aarch64 and ARMv7 (armhf) Linux with glibc, and x86-64 with musl;
# packages/release/common.sh lists the others.
#
# Runs on Linux. Needs Rust with rustup, Python with venv, and Node.js with npm.
# With --no-build, packages/release/compile.sh has run for each target, here or on another machine. Windows and macOS
# need that, since each is compiled on its own system.
#
# The packages name MQRAFT_REPOSITORY as their home and link to it, if it is set. DEBFULLNAME and DEBEMAIL name the
# maintainer of the Debian packages.
set -euo pipefail
if [[ ${1:-} == -h || ${1:-} == --help ]]; then
  exec sed -n '2,/^set /s/^# \{0,1\}//p' "$0"
fi
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/../packages/release/common.sh"

build=true
if [ "${1:-}" = --no-build ]; then
  build=false
  shift
fi
[ $# -gt 0 ] || set -- x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu armv7-unknown-linux-gnueabihf \
  x86_64-unknown-linux-musl
for program in cargo python3 node npm; do
  command -v "$program" >/dev/null || fail "$program is missing. Install it, or add it to PATH."
done
host=$(rustc --print host-tuple)
for target; do
  select_target "$target"
  files=("$node_library" "$python_library")
  if $has_program; then files+=("$compiled/mqraft"); fi
  for file in "${files[@]}"; do
    $build || [ -f "$file" ] || fail "$file is missing. Build it with packages/release/compile.sh $target."
  done
  [[ $target != *-linux-gnu* || " $* " == *" $host "* ]] ||
    fail "add the target $host: its program writes the manual pages of the Debian packages."
done

scripts/version.sh --check
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
umask 022
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT
folder=$staging/release-folder
mkdir "$folder"
# The scripts for the Debian and npm packages also run notices.py.
export MQRAFT_TARGETS=$*
notices=$staging/notices
packages/release/notices.py "$notices"
[ -f "$notices/LICENSE-RUST.html" ] || fail "a release needs the licence notices of Rust's standard library."

pack_program() {
  local name=mqraft-$version-$target
  mkdir "$staging/$name"
  cp "$compiled/mqraft" "$notices"/* "$staging/$name"
  cp -r --parents ./*.md LICENSE-* docs contrib examples crates/http/openapi.json packages/*/README.md "$staging/$name"
  tar --create --gzip --owner=0 --group=0 --file "$folder/$name.tar.gz" --directory "$staging" "$name"
}

pack_deb() {
  MQRAFT_PROFILE=dist MQRAFT_PROGRAM=$target_dir/$host/dist/mqraft \
    packages/deb/build.sh --no-build --no-strip --variant release --target "$target" --output "$folder/"
}

# `maturin build` would compile the library again: maturin writes the metadata alone.
pack_wheel() {
  local wheel=$staging/wheel-$target metadata
  mkdir -p "$wheel/raft_over_mqtt"
  cp packages/python/python/raft_over_mqtt/{*.py,*.pyi,py.typed} "$wheel/raft_over_mqtt"
  cp -r docs "$wheel/raft_over_mqtt"
  cp "$python_library" "$wheel/raft_over_mqtt/$python_module"
  maturin pep517 write-dist-info --manifest-path packages/python/Cargo.toml --metadata-directory "$wheel"
  metadata=$(echo "$wheel"/*.dist-info)
  install -D --mode=644 --target-directory "$metadata/licenses" LICENSE-* "$notices"/*
  # The README follows the first empty line.
  sed -i '/^$/Q' "$metadata/METADATA"
  {
    (cd "$notices" && printf 'License-File: %s\n' *)
    [ -z "${MQRAFT_REPOSITORY:-}" ] || echo "Project-URL: Repository, $MQRAFT_REPOSITORY"
    echo
    node packages/release/readme.js packages/python/README.md
  } >>"$metadata/METADATA"
  sed -i "/^Tag: /s/[^-]*$/$wheel_platform/" "$metadata/WHEEL"
  wheel pack --dest-dir "$folder" "$wheel"
}

use_python_tools
libraries=()
for target; do
  echo "== $target"
  select_target "$target"
  if $build; then packages/release/compile.sh "$target"; fi
  if $has_program; then pack_program; fi
  if [[ $target == *-linux-gnu* ]]; then pack_deb >/dev/null; fi
  pack_wheel >/dev/null
  libraries+=("$node_platform=$node_library")
done
node packages/node/pack.js "$folder" "${libraries[@]}" >/dev/null
node packages/node-red/pack.js "$folder" >/dev/null
(cd "$folder" && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)

rm -rf "$target_dir/release-folder"
mv "$folder" "$target_dir"
echo "== $target_dir/release-folder"
ls -1sh "$target_dir/release-folder"
