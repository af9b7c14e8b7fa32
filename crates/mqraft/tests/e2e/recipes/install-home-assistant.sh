#!/usr/bin/env bash
# usage: crates/mqraft/tests/e2e/recipes/install-home-assistant.sh DIR
#
# Installs Home Assistant, Litestream and an S3 server in DIR, as install.sh does. Needs micromamba: Debian has neither
# of the last two, nor a Python that is new enough.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
if ! command -v micromamba >/dev/null; then
  echo "The recipe for Home Assistant is tested with programs from conda-forge. Put micromamba in PATH." >&2
  exit 2
fi
umask 022
install -d "$1"
opt=$(realpath "$1")

"$here/../../../../../scripts/install-debian.sh" curl:curl sqlite3:sqlite3
micromamba create --quiet --yes --prefix "$opt/conda" --override-channels --channel conda-forge \
  python=3.14 litestream=0.5 minio-server uv
export PATH=$opt/conda/bin:$PATH VIRTUAL_ENV=$opt/home-assistant
uv venv --quiet --clear --python "$opt/conda/bin/python" "$VIRTUAL_ENV"
uv pip install --quiet homeassistant==2026.10.4
"$VIRTUAL_ENV/bin/python" "$here/home_assistant_packages.py" |
  uv pip install --quiet --requirements - --constraints "$VIRTUAL_ENV"/lib/*/site-packages/homeassistant/package_constraints.txt
