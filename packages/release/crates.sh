#!/usr/bin/env bash
# usage: packages/release/crates.sh --dry-run|--publish [ARGUMENTS OF cargo publish…]
#
# Runs `cargo publish` on a copy of the last commit that is made for crates.io: the library has its examples, the README
# has no relative links, and the manifests name MQRAFT_REPOSITORY if that is set. Needs Rust, git and Node.js.
# It waits for the registry's rate limit, and can be run again after an interruption.
set -euo pipefail
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/common.sh"
case ${1:-} in
  --dry-run) ;;
  --publish) shift ;;
  *) fail "say --dry-run or --publish." ;;
esac
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git archive HEAD | tar -x -C "$copy"
cd "$copy"

node packages/release/readme.js README.md >README.new
mv README.new README.md
# Cargo packs only what lies below a crate's folder.
mv examples crates/node
sed -i 's|"\.\./\.\./examples/|"examples/|' crates/node/Cargo.toml
if [ -n "${MQRAFT_REPOSITORY:-}" ]; then
  sed -i "/^\[package\]/a repository = \"$MQRAFT_REPOSITORY\"" crates/*/Cargo.toml
fi
CARGO_TARGET_DIR=$target_dir packages/release/publish.sh --locked "$@"
