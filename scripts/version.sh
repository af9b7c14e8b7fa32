#!/usr/bin/env bash
# usage: scripts/version.sh PROGRAM PACKAGES
#        scripts/version.sh --check
#
# Sets every version number, as in `scripts/version.sh 0.3.0 2.2.0`. PROGRAM is the version of the crates, the program,
# the Debian package and the OpenAPI description. PACKAGES is that of the npm, Node-RED and Python packages, which go on
# from node-raft-over-mqtt 1.2.1. With --check it changes nothing, and fails if a file disagrees with Cargo.toml or
# package.json.
set -euo pipefail
number='[0-9]+\.[0-9]+\.[0-9]+'
if [ "$*" = --check ]; then
  check=true
elif [[ $# = 2 && $* =~ ^$number\ $number$ ]]; then
  check=false program=$1 packages=$2
else
  sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2
  exit 2
fi
cd "$(dirname "$0")/.."
if $check; then
  program=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
  packages=$(sed -n 's/^  "version": "\(.*\)",/\1/p' package.json)
fi

result=0
# edit FILE SCRIPT: applies a script of sed to the file, or with --check shows what that would change.
edit() {
  if ! $check; then
    sed -E -i "$2" "$1"
  elif ! sed -E "$2" "$1" | diff --unified=0 --label "$1" --label expected "$1" - >&2; then
    result=1
  fi
}

edit Cargo.toml "/^version = |path = \"crates\//s/(version = \")$number/\1$program/"
ours=$(sed -sn '/^\[package\]/,/^name = /s/^name = "\(.*\)"/\1/p' crates/*/Cargo.toml packages/*/Cargo.toml | paste -sd '|')
for lock in Cargo.lock fuzz/Cargo.lock; do
  edit "$lock" "/^name = \"($ours)\"$/{n;s/$number/$program/}"
done
edit crates/http/openapi.json "/^    \"version\": /s/$number/$program/"

edit package.json "/^  \"version\": /s/$number/$packages/"
edit packages/node-red/package.json "/^  \"version\": |\"node-raft-over-mqtt\": /s/$number/$packages/"
edit packages/python/pyproject.toml "/^version = /s/$number/$packages/"

[ "$result" = 0 ] || echo "The versions disagree. Run: scripts/version.sh $program $packages" >&2
exit "$result"
