#!/usr/bin/env bash
# usage: packages/deb/build.sh [--no-build] [ARGUMENTS OF cargo deb…]
#
# Builds the Debian package and prints its path. Needs Rust, Python and dpkg-dev; installs cargo-deb if it is missing.
# MQRAFT_PROFILE names another profile of Cargo than `dist`. With --no-build the program is there already.
# For a package of another architecture, MQRAFT_PROGRAM names a build of mqraft that runs here.
# DEBFULLNAME and DEBEMAIL name the maintainer; without DEBEMAIL the package has no address.
set -euo pipefail
cd "$(dirname "$0")/../.."
profile=${MQRAFT_PROFILE:-dist}
target=${CARGO_TARGET_DIR:-target}

type cargo-deb >/dev/null 2>&1 || cargo install --quiet --locked cargo-deb
if [ "${1:-}" = --no-build ]; then
  shift
else
  cargo build --quiet --locked -p mqraft --profile "$profile" >&2
fi

# What the program says of itself: manual pages, completions and a configuration.
mqraft=${MQRAFT_PROGRAM:-$target/${profile/#dev/debug}/mqraft}
made=target/deb
rm -rf "$made"
mkdir -p "$made/man"
"$mqraft" manual "$made/man"
gzip -9n "$made"/man/*
for shell in bash zsh fish; do
  "$mqraft" completions "$shell" >"$made/mqraft.$shell"
done
"$mqraft" init --dir "$made" --broker mqtt://broker.example:1883 --id gw-1 --data-dir /var/lib/mqraft >/dev/null
sed "s|$PWD/$made|/etc/mqraft|" "$made/mqraft.toml" >"$made/mqraft.toml.example"

packages/release/notices.py "$made"
# Images for containers leave out all documentation but this file, so it has the dependencies' notices too.
{
  printf 'mqraft is under the Apache License 2.0 (/usr/share/common-licenses/Apache-2.0)\nor, at your option, the following one.\n\n'
  cat LICENSE-MIT
  echo
  cat "$made/LICENSE-THIRD-PARTY.txt"
} >"$made/copyright"

maintainer=${DEBEMAIL:-}
# Debian's tools also accept a name with an address there. A changelog needs the brackets even if they are empty.
[[ $maintainer == *'<'* ]] || maintainer="${DEBFULLNAME:-The raft-over-mqtt authors} <$maintainer>"
[ -z "${DEBEMAIL:-}" ] || set -- --maintainer "$maintainer" "$@"

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
changed=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
gzip -9n <CHANGELOG.md >"$made/changelog.gz"
gzip -9n >"$made/changelog.Debian.gz" <<EOF
mqraft ($version-1) unstable; urgency=medium

  * Upstream release $version. See changelog.gz for the changes.

 -- $maintainer  $(date --utc --rfc-email --date "@$changed")
EOF

cargo deb --quiet -p mqraft --profile "$profile" --no-build "$@"
