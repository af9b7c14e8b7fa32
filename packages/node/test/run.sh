#!/usr/bin/env bash
# usage: packages/node/test/run.sh [--install] [FILE.test.js…]
#
# Builds the npm packages, installs them in an empty folder outside the checkout, and tests them there: programs on real
# brokers, a flow in a real Node-RED, the types with tsc. Needs Rust, Node.js 26 with npm, Mosquitto, Python and openssl;
# `--install` installs the last three from Debian's packages (root). It uses Node-RED 5, unless MQRAFT_NODE_RED names
# another version. For MQRAFT_PROFILE and MQRAFT_BUILT see ../build.js.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
folder=$(mktemp -d)
# For the tests' own files, which killed programs cannot remove. Programs that give up root need to reach it.
scratch=$(mktemp -d)
chmod 1777 "$scratch"
export TMPDIR=$scratch
trap 'rm -rf "$folder" "$scratch"' EXIT

if [ "${1:-}" = --install ]; then
  shift
  "$here/../../../scripts/install-debian.sh" mosquitto:mosquitto openssl:openssl xz:xz-utils python3:python3
fi
if ! node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'; then
  echo "These tests need Node.js 26 or later. Install it from https://nodejs.org." >&2
  exit 77
fi

"$here/../../../scripts/version.sh" --check
package=$(node "$here/../pack.js" "$folder")
nodes=$(node "$here/../../node-red/pack.js" "$folder")
cp "$here"/*.js "$here"/*.ts "$here"/../examples/*.js "$here"/../../node-red/test/*.{js,xz} "$folder"
cp "$here/../../../crates/node/tests/endings.txt" "$here/../../../docs/porting.md" "$folder"
cd "$folder"
npm init -y >/dev/null
npm install --no-audit --no-fund --silent "./$package" "./$nodes" "node-red@${MQRAFT_NODE_RED:-5}" \
  typescript@7 @types/node@26 @biomejs/biome@2 express@5 esbuild@0 webpack@5 mqtt@5
grep -q '^ring ' node_modules/node-raft-over-mqtt/LICENSE-THIRD-PARTY.txt
(cd "$here/../.." && "$folder/node_modules/.bin/biome" check .)
node_modules/.bin/tsc --noEmit --strict --module nodenext --target esnext --lib esnext types.ts
[ $# -gt 0 ] || set -- ./*.test.js
node --test --test-concurrency=2 "$@"
