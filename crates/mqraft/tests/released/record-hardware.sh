#!/usr/bin/env bash
# usage: record-hardware.sh PROGRAM DIRECTORY
#
# Records a machine that `setup` configured on the hardware of fake-board.sh, with its record of that hardware. Needs root.
# The result is DIRECTORY/hardware.tar.gz.
set -euo pipefail
board=$(realpath "$(dirname "$0")/fake-board.sh")
# shellcheck source=crates/mqraft/tests/released/site.sh
source "$(dirname "$0")/site.sh"
out=$(realpath -m "$2")
cd "$work"

unshare --mount "$board" "$program" setup "mqtt://127.0.0.1:$port" --yes --id gw-1 --dir "$PWD/gw-1" \
  --data-dir "$PWD/gw-1/data" --direct 127.0.0.1:0 >/dev/null
sed -i "s|$PWD|@DIR@|g; s|:$port|:@PORT@|g" gw-1/mqraft.toml
mkdir -p "$out"
tar --format=posix -czf "$out/hardware.tar.gz" gw-1
