#!/usr/bin/env bash
# usage: packages/node/test/run.sh [--install] [FILE.test.js…]
#
# Builds the npm packages, installs them in an empty folder outside the checkout, and tests them there: programs on real
# brokers, a flow in a real Node-RED, the types with tsc. Needs Rust, Mosquitto, Node.js with npm, Python and openssl;
# `--install` installs all but Rust from Debian's packages (root). It uses Node-RED 5, or 4 if Node.js is too old for
# that; MQRAFT_NODE_RED names another version. For MQRAFT_PROFILE and MQRAFT_BUILT see ../build.js.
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
  "$here/../../../scripts/install-debian.sh" mosquitto:mosquitto node:nodejs npm:npm openssl:openssl xz:xz-utils python3:python3
fi
node_red=${MQRAFT_NODE_RED:-$(node -p 'parseInt(process.versions.node) >= 22 ? "5" : "4"')}

"$here/../../../scripts/version.sh" --check
package=$(node "$here/../pack.js" "$folder")
nodes=$(node "$here/../../node-red/pack.js" "$folder")
cp "$here"/*.js "$here"/*.ts "$here"/../examples/*.js "$here"/../../node-red/test/*.{js,xz} "$folder"
cp "$here/../../../crates/node/tests/endings.txt" "$here/../../../docs/porting.md" "$folder"
cd "$folder"
npm init -y >/dev/null
npm install --no-audit --no-fund --silent "./$package" "./$nodes" "node-red@$node_red" \
  typescript@5 @types/node@20 @biomejs/biome@2 express@5 esbuild@0 webpack@5 mqtt@5
grep -q '^ring ' node_modules/node-raft-over-mqtt/LICENSE-THIRD-PARTY.txt
(cd "$here/../.." && "$folder/node_modules/.bin/biome" check .)
node_modules/.bin/tsc --noEmit --strict --module nodenext --target es2022 --lib es2023,esnext.disposable types.ts
[ $# -gt 0 ] || set -- ./*.test.js
node --test --test-concurrency=2 "$@"
