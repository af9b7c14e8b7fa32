# shellcheck shell=bash
# The environment, the build and the table of times of the scripts in this folder.
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
export CARGO_TERM_COLOR=never
# A test that lacks a broker, root or anything else fails here instead of saying "skipped".
export MQRAFT_REQUIRE_ALL=1
# Nothing is built twice here, and incremental builds would fill the disk.
export CARGO_INCREMENTAL=0

# Where build_everything leaves the programs and the packages' native libraries.
# shellcheck disable=SC2034
built=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug

# The program, the packages' libraries, the examples and the tests. One command, because cargo builds
# a crate again for each other set of features.
build_everything() {
  cargo build --locked --workspace --lib --examples --tests
}

# timed NAME COMMAND…: runs a command or function that stops at its first error, and adds a row to the table that is
# printed at the end. A failure sets `failed`: bash would ignore `set -e` in a function that is called as a condition.
table="" failed=0
timed() {
  local name=$1 begun=$SECONDS result outcome=ok
  shift
  printf '\n== %s (after %s s)\n' "$name" "$SECONDS"
  set +e
  (
    set -e
    "$@"
  )
  result=$?
  set -e
  # shellcheck disable=SC2034
  [ "$result" = 0 ] || outcome=FAILED failed=1
  table+=$(printf '%5d s  %-6s  %s' $((SECONDS - begun)) "$outcome" "$name")$'\n'
}
trap 'printf "\n%s%5d s  in all\n" "$table" "$SECONDS"' EXIT
