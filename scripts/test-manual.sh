#!/usr/bin/env bash
# usage: scripts/test-manual.sh COMMIT
#
# Tests the programs in the READMEs, guides and examples of that commit against today's library and packages. They take
# the place of today's in the tests that run those. Needs what packages/*/test*/run.sh need, and uses the dev build.
set -euo pipefail
cd "$(dirname "$0")/.."
release=${1:?name the commit of a release}
export MQRAFT_REQUIRE_ALL=1 MQRAFT_BUILT
MQRAFT_BUILT=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# Today's tree, with the manual of the release.
tree=$scratch/tree
mkdir "$tree" "$scratch/examples"
git ls-files -z -- ':!docs' ':!examples' | tar -c --null -T - | tar -x -C "$tree"
git archive "$release" README.md docs examples packages/{node,node-red,python}/{README.md,examples} | tar -x -C "$tree"

# Cargo would build the workspace again for that tree, so rustc gets the libraries that the examples may import.
cargo build --locked --workspace --lib --examples --tests --message-format json-render-diagnostics >"$scratch/artifacts"
python3 - "$scratch/artifacts" >"$scratch/flags" <<'PYTHON'
import json, os, re, sys

print("--edition=2024")
for message in map(json.loads, open(sys.argv[1])):
    for path in message.get("linked_paths", []):
        print(f"-L{path}")
    if message["reason"] == "compiler-artifact" and not message["profile"]["test"]:
        target = message["target"]
        is_imported = re.search("#(raft-over-mqtt|tokio|serde|rumqttc)@", message["package_id"]) and target["kind"] == ["lib"]
        for file in message["filenames"]:
            print(f"-Ldependency={os.path.dirname(file)}")
            # Macros have their own builds of some crates, without debug assertions.
            if is_imported and message["profile"]["debug_assertions"]:
                print(f"--extern={target['name']}={file}")
PYTHON

for page in "$tree"/README.md "$tree"/docs/*.md; do
  if grep -q '^```rust' "$page"; then rustdoc --test "@$scratch/flags" "$page"; fi
done
for example in "$tree"/examples/*.rs; do
  kind=--crate-type=bin
  [[ $example != *_test.rs ]] || kind=--test
  rustc "@$scratch/flags" "$kind" --out-dir "$scratch/examples" "$example"
done
for test in "$scratch"/examples/*_test; do "$test"; done
MQRAFT_EXAMPLES=$scratch/examples scripts/test.sh --test library -- examples:: messaging::counter::

"$tree/packages/node/test/run.sh" --install {examples,porting,classic,consumer-options,red,red-consumer}.test.js
PYTEST_ADDOPTS=$(echo test_{programs,porting,node,consumer_options}.py) "$tree/packages/python/tests/run.sh" --install
