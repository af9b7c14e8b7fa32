#!/usr/bin/env bash
# usage: scripts/semver.sh COMMIT
#
# Fails if a program that was written against the library of that commit may no longer compile. Needs
# cargo-semver-checks.
set -euo pipefail
cd "$(dirname "$0")/.."
release=${1:?name the commit of a release}

# The sources are unpacked at fixed places, and built outside them, so that the next run can use the built dependencies.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
baseline=$CARGO_TARGET_DIR/semver-baseline
unpack() {
  rm -rf "$baseline"
  mkdir -p "$baseline"
  git archive "$release" | tar -x -C "$baseline"
  unhide "$baseline/crates/node/src/lib.rs"
  # This module was released as internal to our own crates, with the notice that it may change.
  sed -i 's/^pub mod __private;/#[doc(hidden)] &/' "$baseline/crates/node/src/lib.rs"
}

# cargo-semver-checks takes a hidden item for a removed one, but released items keep working when we hide them. So it
# gets a copy of the work tree in which no crate hides anything.
current=${baseline%-baseline}-current
unhide() {
  sed -i '/^ *#\[doc(hidden)\]$/d' "$@"
}
copy_work_tree() {
  rm -rf "$current"
  mkdir -p "$current"
  git ls-files -z | tar -c --null -T - | tar -x -C "$current"
  mapfile -t sources < <(grep -rlF '#[doc(hidden)]' "$current"/crates/*/src)
  unhide "${sources[@]}"
}

check() {
  cargo semver-checks --manifest-path "$current/Cargo.toml" --baseline-root "$baseline" --release-type minor \
    --all-features --package "$1" 2>&1
}

# The names that a lib.rs on stdin exports from the crates that match this pattern.
exported_from() {
  tr -d '\n' | grep -oP "pub use (::)?($1)::\K[^;]+" | sed -E 's/ as \w+//g; s/\w+:://g' | grep -oP '\w+' | sort -u
}

copy_work_tree
unpack
check raft-over-mqtt
check mqraft-http

# cargo-semver-checks does not follow `pub use` into other crates. So the inner crates are checked too, but only a
# finding about a name that the library exports is a failure: all else in them may change.
result=0
# What the library exports at its root, in the tree at this path.
root_of() {
  find "$1/crates/node/src" -maxdepth 1 \( -name lib.rs -o -name compat.rs \) -exec cat {} +
}
released=$(root_of "$baseline" | exported_from 'raft|replica|store|mqtt|::service|::integrations')
if grep -vxF "$(root_of . | exported_from '\w+')" <<<"$released"; then
  echo "the library no longer exports the names above"
  result=1
fi
# The library gets protocol's types through replica. The copy exports them as replica does, for a release that had them there.
in_protocol=$(sed -E 's/(\w+)::\{self,/{\1,/' crates/replica/src/lib.rs | exported_from protocol)
tr -d '\n' <crates/replica/src/lib.rs | grep -oP 'pub use protocol::[^;]+;' | sed 's/protocol::/crate::/' >>"$current/crates/protocol/src/lib.rs"
for crate in raft replica store mqtt service integrations protocol; do
  exported=$(root_of . | exported_from "${crate/protocol/replica}" | grep -xF "$released")
  case $crate in
    replica) exported=$(grep -vxF "$in_protocol" <<<"$exported") ;;
    protocol) exported=$(grep -xF "$in_protocol" <<<"$exported") ;;
  esac
  if [ ! -d "$baseline/crates/$crate" ]; then
    # The release had this crate's types in replica, which stands in for it.
    unpack
    sed -i -E "s/\"(mqraft-)?replica\"/\"\1$crate\"/" "$baseline"/{,crates/replica/}Cargo.toml
  fi
  report=$(check "mqraft-$crate") || true
  if ! grep -q ' Summary ' <<<"$report"; then
    echo "$report"
    exit 1
  fi
  # A variant counts by the name of its enum.
  findings=$(sed -n '/^Failed in:/,/^$/{s/[^ ]*\.rs:[0-9]*//;s/\(variant \w*\)::\w*/\1/;p}' <<<"$report")
  if grep -wF "$exported" <<<"$findings"; then
    echo "mqraft-$crate: the lines above break what the library exports"
    result=1
  else
    echo "mqraft-$crate: no break in the $(wc -l <<<"$exported") names that the library exports"
  fi
done
exit "$result"
