#!/usr/bin/env bash
# usage: scripts/install-debian.sh PROGRAM:PACKAGE…
#
# Installs Debian's package of each program that is missing (needs root then), and starts no service.
# Exits with 77 if it cannot, which .ci/campaign and .ci/release report as "could not run".
set -euo pipefail

missing=()
for wanted in "$@"; do
  PATH=$PATH:/usr/sbin command -v "${wanted%:*}" >/dev/null || missing+=("${wanted#*:}")
done
[ ${#missing[@]} -gt 0 ] || exit 0

if [ "$EUID" != 0 ]; then
  echo "Installing needs root. Leave out --install, or first: sudo apt-get install ${missing[*]}" >&2
  exit 77
fi

# apt refuses to run twice at once.
exec 9>/run/mqraft-install.lock
flock 9

# Packages of servers start them as services unless this file says no (101). Ours is removed afterwards.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  trap 'rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod +x "$policy"
fi
apt-get update -qq || exit 77
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null || exit 77
