#!/usr/bin/env bash
# usage: packages/release/windows.sh
#
# The part of test.sh that packs for Windows. Only Windows can compile those libraries, so two text files stand in for
# them. It checks that each ends up where its loader looks, with the licence notices of that target's dependencies.
set -euo pipefail
# shellcheck source=packages/release/common.sh
source "$(dirname "$0")/common.sh"
use_python_tools
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

target=x86_64-pc-windows-msvc
compiled=$scratch/$target/dist release=$scratch/release-folder
mkdir -p "$compiled" "$scratch/npm"
ln -s "$tools" "$scratch/release-tools"
echo node >"$compiled/raft_over_mqtt_node.dll"
echo python >"$compiled/raft_over_mqtt_python.dll"
CARGO_TARGET_DIR=$scratch scripts/release.sh --no-build $target >/dev/null

pip install --quiet --disable-pip-version-check --no-index --find-links "$release" --target "$scratch/pip" \
  --platform win_amd64 --python-version 3.10 --only-binary :all: raft-over-mqtt
cmp "$compiled/raft_over_mqtt_python.dll" "$scratch/pip/raft_over_mqtt/_native.pyd"

tar -xf "$release"/node-raft-over-mqtt-*.tgz -C "$scratch/npm" --strip-components=1
grep -q '"win32"' "$scratch/npm/package.json" || fail "npm would refuse the package on Windows"
cmp "$compiled/raft_over_mqtt_node.dll" "$scratch/npm/packages/node/native/raft-over-mqtt.win32-x64.node"

for folder in "$scratch/npm" "$scratch"/pip/*.dist-info/licenses; do
  grep -q '^schannel ' "$folder/LICENSE-THIRD-PARTY.txt" || fail "the notices in $folder lack the crates for Windows"
done
echo "ok: the npm package and the wheel hold the libraries for Windows"
