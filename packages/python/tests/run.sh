#!/usr/bin/env bash
# usage: packages/python/tests/run.sh [--install]
#
# Builds a wheel, installs it in an empty folder outside the checkout, and tests it there: programs on a real broker, and
# the types with mypy. Needs Rust, Mosquitto and Python with venv; `--install` installs the last two from Debian's
# packages (root). MQRAFT_PROFILE names another profile of Cargo than `release`. MQRAFT_BUILT names a folder where Cargo
# has built the native library already: the package is then installed by copying, and no wheel is built.
set -euo pipefail
package=$(cd "$(dirname "$0")/.." && pwd)
folder=$(mktemp -d)
# For the tests' own files, which killed programs cannot remove. Programs that give up root need to reach it.
scratch=$(mktemp -d)
chmod 1777 "$scratch"
export TMPDIR=$scratch
trap 'rm -rf "$folder" "$scratch"' EXIT

if [ "${1:-}" = --install ]; then
  wanted=(mosquitto:mosquitto)
  python3 -c 'import ensurepip' 2>/dev/null || wanted+=(ensurepip:python3-venv)
  "$package/../../scripts/install-debian.sh" "${wanted[@]}"
fi

python3 -m venv "$folder/venv"
PATH=$folder/venv/bin:$PATH
pip install --quiet --disable-pip-version-check --no-compile 'maturin>=1.9,<2' 'ruff<1' 'mypy<3' pytest uvloop \
  gunicorn uvicorn starlette flask paho-mqtt aiomqtt
ruff check "$package"
ruff format --check "$package"
notices=$package/../release/notices.py
ruff check --config "$package/pyproject.toml" "$notices"
ruff format --config "$package/pyproject.toml" --check "$notices"
mypy --strict --cache-dir "$folder/cache" "$notices"
ruff check --no-cache "$package/../deb"
ruff format --no-cache --line-length 120 --check "$package/../deb"
if [ -n "${MQRAFT_BUILT:-}" ]; then
  installed=$(python -c 'import sysconfig; print(sysconfig.get_path("platlib"))')/raft_over_mqtt
  cp -r "$package/python/raft_over_mqtt" "$installed"
  cp "$MQRAFT_BUILT/libraft_over_mqtt_python.so" "$installed/_native.abi3.so"
else
  maturin build --quiet --profile "${MQRAFT_PROFILE:-release}" --manifest-path "$package/Cargo.toml" --out "$folder"
  pip install --quiet --disable-pip-version-check "$folder"/raft_over_mqtt-*.whl
fi
cp "$package"/tests/*.py "$package"/examples/*.py "$package/README.md" "$folder"
cp "$package/../../crates/node/tests/endings.txt" "$package/../../docs/porting.md" "$folder"
cd "$folder"
# As the oldest Python that pyproject.toml allows.
mypy --strict --python-version 3.10 --package raft_over_mqtt
mypy --strict --python-version 3.10 automation.py writer.py
# A test that waits for more than 2 minutes waits for good.
pytest --quiet --no-header -p no:cacheprovider -o faulthandler_timeout=120 -o faulthandler_exit_on_timeout=true
