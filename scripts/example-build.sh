#!/usr/bin/env bash
# usage: scripts/example-build.sh crates|time
#
# Checks what the README's Rust example costs to build, with the library's default features and without them.
#
#   crates   counts its dependencies, and builds nothing
#   time     compares the CPU time of clean debug builds with that of release 0.6.0
set -euo pipefail
cd "$(dirname "$0")/.."

baseline=895e0c56
default_crates=119 lean_crates=92
default_percent=100 lean_percent=75

# Outside the workspace and without our variables, so that cargo's default profile applies.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
unset CARGO_TARGET_DIR CARGO_INCREMENTAL

# first_block LANGUAGE: prints the README's first code block in that language.
first_block() { awk -v fence='```'"$1" 'inside && /^```/ { exit } inside; index($0, fence) == 1 { inside = 1 }' README.md; }

# create NAME TREE DEFAULT_FEATURES: creates the example as a crate that uses the library and the lock file of that tree.
create() {
  mkdir -p "$scratch/$1/src"
  first_block rust >"$scratch/$1/src/main.rs"
  {
    printf '[package]\nname = "example"\nedition = "2024"\n'
    first_block toml | sed "s|path = \"[^\"]*\"|path = \"$2/crates/node\", default-features = $3|"
  } >"$scratch/$1/Cargo.toml"
  cp "$2/Cargo.lock" "$scratch/$1"
}

check_crates() {
  local count
  count=$(cd "$scratch/$1" && cargo tree --quiet --prefix none | tail -n +2 | cut -d ' ' -f 1,2 | sort -u | wc -l)
  echo "$1: $count crates; the limit is $2"
  [ "$count" -le "$2" ] || result=1
}

# build NAME: writes the CPU seconds of its build to the file `seconds`.
build() {
  cd "$scratch/$1"
  TIMEFORMAT='%U %S'
  { time cargo build --quiet --offline --jobs 1 2>&3; } 3>&2 2>cpu
  awk '{ print int($1 + $2) }' cpu >seconds
}

check_time() {
  local seconds before
  seconds=$(<"$scratch/$1/seconds") before=$(<"$scratch/baseline/seconds")
  echo "$1: $seconds CPU seconds, or $((100 * seconds / before)) % of the $before of $baseline; it must be below $2 %"
  [ $((100 * seconds)) -lt $(($2 * before)) ] || result=1
}

create default "$PWD" true
create lean "$PWD" false
result=0
case ${1:-} in
  crates)
    check_crates default "$default_crates"
    check_crates lean "$lean_crates"
    ;;
  time)
    mkdir "$scratch/source"
    git archive "$baseline" | tar -x -C "$scratch/source"
    create baseline "$scratch/source" true
    for name in baseline default lean; do (cd "$scratch/$name" && cargo fetch --quiet); done
    # All at once, so that other work on the machine slows them alike.
    builds=()
    for name in baseline default lean; do
      build "$name" &
      builds+=($!)
    done
    for pid in "${builds[@]}"; do wait "$pid" || result=1; done
    [ "$result" = 0 ] || exit 1
    check_time default "$default_percent"
    check_time lean "$lean_percent"
    ;;
  *)
    sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2
    exit 2
    ;;
esac
exit "$result"
