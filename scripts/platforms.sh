#!/usr/bin/env bash
# usage: scripts/platforms.sh check|wine
#
# Checks the ports on Debian, as root, and installs what it needs.
#   check  type-checks the library and both native packages for Windows and macOS, and the program for macOS
#   wine   runs the tests of the store and the library under Wine, and Windows nodes beside Linux ones
# It adds both targets with rustup. `check` takes Zig from PyPI, for ring's C files.
set -euo pipefail
case "$*" in
check | wine) ;;
*)
  sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2
  exit 2
  ;;
esac
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/../packages/release/common.sh"
windows=x86_64-pc-windows-gnu macos=aarch64-apple-darwin
out=$target_dir/platforms
mkdir -p "$out"

add_rust_target $windows || exit 77
scripts/install-debian.sh x86_64-w64-mingw32-gcc:gcc-mingw-w64-x86-64-win32

# cross TARGET COMMAND ARGUMENT…
cross() {
  cargo "$2" --locked --target "$1" --target-dir "$out" "${@:3}"
}

run_check() {
  local libraries=(-p raft-over-mqtt -p node-package -p python-package --features raft-over-mqtt/testing) errors
  # With MinGW, napi looks for this file, although a type check links nothing.
  touch "$out/libnode.dll"
  export PYO3_NO_PYTHON=1 LIBNODE_PATH=$out
  cross $windows check "${libraries[@]}"
  errors=$(cross $windows check -p mqraft 2>&1 | grep '^error' || true)
  echo "$errors"
  [[ $errors == *"needs Linux or macOS"* && $errors != *"error["* ]]

  add_rust_target $macos || exit 77
  use_python_tools
  # Zig does not know the flags that the crate `cc` passes to Apple's compiler.
  printf '#!/bin/sh\nexec python3 -m ziglang cc -target aarch64-macos "$@"\n' >"$out/macos-cc"
  chmod +x "$out/macos-cc"
  CRATE_CC_NO_DEFAULTS=1 CC_aarch64_apple_darwin=$out/macos-cc cross $macos check "${libraries[@]}" -p mqraft
}

run_wine() {
  scripts/install-debian.sh wine:wine /usr/lib/wine/wine64:wine64 mosquitto:mosquitto
  export WINEPREFIX=$out/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe='
  trap 'wineserver --kill || true' EXIT
  wine wineboot --init
  # Wine 8 lacks this library, from which Rust takes random numbers.
  x86_64-w64-mingw32-gcc -shared -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" -x c - -ladvapi32 <<'C'
unsigned char SystemFunction036(void *, unsigned long);
__declspec(dllexport) int ProcessPrng(void *buffer, unsigned long long size) { return SystemFunction036(buffer, size); }
C
  local tested=(-p mqraft-store -p raft-over-mqtt -p testkit)
  cross $windows build "${tested[@]}" --bins --examples --tests
  # Tests that need Mosquitto or a Unix tool say that they are skipped. More threads would overload Wine's server.
  RUST_TEST_THREADS=2 MQRAFT_REQUIRE_ALL=0 MQRAFT_TEST_SIZE=sample CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine \
    cross $windows test "${tested[@]}" --tests --no-fail-fast
  MQRAFT_WINDOWS_EXAMPLES=$out/$windows/debug/examples scripts/test.sh --test library -- --ignored --show-output wine::
}

"run_$1"
