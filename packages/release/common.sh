# shellcheck shell=bash disable=SC2034
# What the scripts of a release share: the platforms, and the tools that come from PyPI.
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
mkdir -p "${CARGO_TARGET_DIR:-target}"
target_dir=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)
tools=$target_dir/release-tools

# Debian 11's. The Debian package names it too, in crates/mqraft/Cargo.toml.
glibc=2.31
export MACOSX_DEPLOYMENT_TARGET=11.0

# Each platform as Rust, Node.js and Python name it.
platforms="\
x86_64-unknown-linux-gnu       linux-x64         manylinux_${glibc/./_}_x86_64
aarch64-unknown-linux-gnu      linux-arm64       manylinux_${glibc/./_}_aarch64
armv7-unknown-linux-gnueabihf  linux-arm         manylinux_${glibc/./_}_armv7l
x86_64-unknown-linux-musl      linux-x64-musl    musllinux_1_2_x86_64
aarch64-unknown-linux-musl     linux-arm64-musl  musllinux_1_2_aarch64
x86_64-apple-darwin            darwin-x64        macosx_${MACOSX_DEPLOYMENT_TARGET/./_}_x86_64
aarch64-apple-darwin           darwin-arm64      macosx_${MACOSX_DEPLOYMENT_TARGET/./_}_arm64
x86_64-pc-windows-msvc         win32-x64         win_amd64"

fail() {
  echo "error: $*" >&2
  exit 1
}

# select_target TARGET: sets node_platform, wheel_platform, the folder `compiled`, the files node_library and
# python_library in it, the latter's name in a wheel (python_module), and has_program.
select_target() {
  local name prefix=lib extension=so
  compiled=$target_dir/$1/dist python_module=_native.abi3.so has_program=true
  case $1 in
    *-darwin) extension=dylib ;;
    *-windows-*) prefix='' extension=dll python_module=_native.pyd has_program=false ;;
  esac
  node_library=$compiled/${prefix}raft_over_mqtt_node.$extension
  python_library=$compiled/${prefix}raft_over_mqtt_python.$extension
  while read -r name node_platform wheel_platform; do
    [ "$name" != "$1" ] || return 0
  done <<<"$platforms"
  fail "unknown target '$1'. Choose from: $(cut -d ' ' -f 1 <<<"$platforms" | xargs)"
}

add_rust_target() {
  [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1"
}

use_python_tools() {
  if ! cmp -s packages/release/requirements.txt "$tools/python/requirements.txt"; then
    python3 -m venv "$tools/python"
    "$tools/python/bin/pip" install --quiet --disable-pip-version-check -r packages/release/requirements.txt
    cp packages/release/requirements.txt "$tools/python"
  fi
  PATH=$tools/python/bin:$PATH
}
