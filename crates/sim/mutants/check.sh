#!/usr/bin/env bash
# usage: crates/sim/mutants/check.sh [--install]
#
# Lints and tests the runner of the mutants, and checks that each mutant fits the code. Needs Python 3.11 with venv,
# which `--install` installs from Debian's packages (root).
set -euo pipefail
cd "$(dirname "$0")"
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

if [ "${1:-}" = --install ]; then
  python3 -c 'import ensurepip' 2>/dev/null || ../../../scripts/install-debian.sh ensurepip:python3-venv
fi
./run.py --check
python3 -m unittest --quiet

python3 -m venv "$folder"
PATH=$folder/bin:$PATH
pip install --quiet --disable-pip-version-check --no-compile 'ruff<1' 'mypy<3'
ruff check --no-cache
ruff format --no-cache --check
mypy --strict --cache-dir "$folder/cache" .
