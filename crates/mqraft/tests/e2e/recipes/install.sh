#!/usr/bin/env bash
# usage: crates/mqraft/tests/e2e/recipes/install.sh DIR
#
# Installs the programs of the recipes in DIR, which the tests' machines see as /opt (MQRAFT_RECIPES=DIR), and lints the
# recipes' Python. Needs Debian, root and Node.js. For MQRAFT_PROFILE and MQRAFT_BUILT see packages/node/build.js.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../../..
umask 022
install -d "$1" "$1/node-red" "$1/zigbee"
opt=$(realpath "$1")

# Debian's Python, which every user can run. Its package for virtual environments has no program to look for.
/usr/bin/python3 -c 'import ensurepip' 2>/dev/null || "$root/scripts/install-debian.sh" python3-venv:python3-venv
/usr/bin/python3 -m venv "$opt/modbus"
"$opt/modbus/bin/pip" install --quiet -r "$root/contrib/recipes/modbus/requirements.txt" 'ruff<1'
"$opt/modbus/bin/ruff" check --no-cache --line-length 120 "$here" "$root/contrib/recipes"
"$opt/modbus/bin/ruff" format --no-cache --line-length 120 --check "$here" "$root/contrib/recipes"

node "$root/packages/node/pack.js" "$opt"
(cd "$root/packages/node-red" && npm pack --silent --pack-destination "$opt")
npm install --no-audit --no-fund --silent --prefix "$opt/node-red" node-red@5 "$opt"/*.tgz
cp "$root/contrib/recipes/node-red/settings.js" "$opt/node-red"

npm install --no-audit --no-fund --silent --ignore-scripts --prefix "$opt/zigbee" zigbee2mqtt@2.14
ln -sfn zigbee/node_modules/zigbee2mqtt "$opt/zigbee2mqtt"
