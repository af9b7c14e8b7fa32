#!/usr/bin/env bash
# usage: packages/release/compile.sh TARGET
#
# Compiles the program and the libraries for Node.js and Python into target/TARGET/dist. For Linux, Zig is the C compiler
# and linker: it knows every processor and every version of the C library. macOS is built on macOS. Windows gets only
# the libraries, and is built on Windows, in Git Bash with Visual Studio's build tools.
set -euo pipefail
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/common.sh"
target=${1:-}
select_target "$target"

# One command, so that what the three share is compiled once.
arguments=(--locked --profile dist -p node-package -p python-package)
if $has_program; then arguments+=(-p mqraft); fi

cargo_home=${CARGO_HOME:-$HOME/.cargo}
if [[ $target == *-windows-* ]]; then
  command -v cygpath >/dev/null || fail "compile $target on Windows, in Git Bash."
  # The compiler does not know Git Bash's paths, such as /c/Users.
  cargo_home=$(cygpath --windows "$cargo_home")
fi

# A mirror of rustup's files may lack the less common targets.
if ! add_rust_target "$target"; then
  echo "Compiling the standard library for $target from its source instead." >&2
  sysroot=$(rustc --print sysroot)
  [ -d "$sysroot/lib/rustlib/src" ] || rustup component add rust-src ||
    fail "Rust has no standard library for $target. Install that target or the component rust-src."
  export RUSTC_BOOTSTRAP=1 RUSTFLAGS="${RUSTFLAGS:-} --remap-path-prefix=$sysroot=rust"
  arguments+=(-Z build-std)
fi

# Messages of panics name source files: not by the folders of whoever built the release.
RUSTFLAGS="${RUSTFLAGS:-} --remap-path-prefix=$cargo_home=cargo"
export RUSTFLAGS

case $target in
  *-darwin) exec cargo build "${arguments[@]}" --target "$target" ;;
  *-windows-*)
    # Neither Windows nor Node.js comes with vcruntime140.dll, so the C runtime is linked statically.
    RUSTFLAGS+=" -C target-feature=+crt-static"
    # PyO3 imports from python3.dll by name, so it needs neither an interpreter nor python3.lib.
    PYO3_NO_PYTHON=1 exec cargo build "${arguments[@]}" --target "$target"
    ;;
  # Linked statically, which is the default for musl, there would be no shared libraries.
  *-musl) RUSTFLAGS+=" -C target-feature=-crt-static" ;;
  *) target+=.$glibc ;;
esac
use_python_tools
exec cargo zigbuild "${arguments[@]}" --target "$target"
