#!/usr/bin/env python3
"""usage: packages/release/notices.py FOLDER

Writes the licence notices of the code that is linked into the program and the native libraries to FOLDER:
LICENSE-THIRD-PARTY.txt for the crates, and LICENSE-RUST.html for the standard library. MQRAFT_TARGETS lists other
targets than this machine's.

The crates' files are copied as they are, so they keep their copyright lines. This needs only Cargo, because every
package that is built from source runs it. cargo-deny checks which licences are allowed.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from collections import defaultdict
from pathlib import Path
from typing import Any

# A package as `cargo metadata` describes it.
Crate = dict[str, Any]

ROOT = Path(__file__).resolve().parents[2]
TEXTS = ROOT / "packages/release/licenses"

# compile.sh builds these together, so each gets the features of the others. On Windows it leaves out the program.
SHIPPED = ["mqraft", "node-package", "python-package"]

# The texts for crates that are published without one, by name and declared licence.
MISSING_TEXTS = {
    ("mqttbytes-core-next", "Apache-2.0"): ROOT / "LICENSE-APACHE",
    ("rumqttc-core-next", "Apache-2.0"): ROOT / "LICENSE-APACHE",
    ("rumqttc-v4-next", "Apache-2.0"): ROOT / "LICENSE-APACHE",
    ("rumqttc-v5-next", "Apache-2.0"): ROOT / "LICENSE-APACHE",
    ("napi", "MIT"): TEXTS / "napi-rs.txt",
    ("napi-sys", "MIT"): TEXTS / "napi-rs.txt",
}

NOTICE_NAME = re.compile(r"((un)?licen[cs]e|copying|copyright|notice)(?!.*\.(rs|ya?ml)$)", re.IGNORECASE)

INTRODUCTION = """\
The program mqraft and the native libraries for Node.js and Python each contain
some of the following crates. Their licence texts follow the list. The notices
of Rust's standard library are in LICENSE-RUST.html.
"""


def run(*command: str) -> str:
    """Runs a command in the repository, and returns its output."""
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=False)
    if done.returncode != 0:
        sys.exit(f"error: {' '.join(command)} failed")
    return done.stdout.strip()


def linked_crates(targets: list[str]) -> list[Crate]:
    """Returns the metadata of the dependencies, without those that only tests, build scripts and macros use."""
    selection = [f"--package={name}" for name in SHIPPED] + [f"--target={target}" for target in targets]
    tree = run("cargo", "tree", "--quiet", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *selection)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    platforms = [f"--filter-platform={target}" for target in targets]
    metadata = json.loads(run("cargo", "metadata", "--quiet", "--locked", "--format-version=1", *platforms))
    crates = {(crate["name"], crate["version"]): crate for crate in metadata["packages"]}
    return [crates[key] for key in sorted(linked) if crates[key]["source"]]


def notice_files(crate: Crate) -> list[Path]:
    """Returns a crate's licence files, including those of the code that it bundles in subfolders."""
    folder = Path(crate["manifest_path"]).parent
    files = sorted(path for path in folder.rglob("*") if NOTICE_NAME.match(path.name) and path.is_file())
    if files:
        return files
    if text := MISSING_TEXTS.get((crate["name"], crate["license"])):
        return [text]
    sys.exit(f"error: the crate {crate['name']} has no licence file. Add its text to MISSING_TEXTS in {__file__}.")


def render(crates: list[Crate]) -> str:
    """Lists the crates, and then each distinct text once, below the names of those that use it."""
    lines = [INTRODUCTION]
    users: dict[str, set[str]] = defaultdict(set)
    for crate in crates:
        lines.append(f"{crate['name']} {crate['version']} ({crate['license']}) {crate['repository'] or ''}".rstrip())
        for file in notice_files(crate):
            users[file.read_text("utf-8").strip("\n")].add(crate["name"])
    users[(TEXTS / "zig.txt").read_text("utf-8").strip("\n")].add("Zig's runtime, in the prebuilt files for Linux")
    for text, names in users.items():
        heading = textwrap.fill(", ".join(sorted(names)), 80, break_on_hyphens=False)
        lines += ["", "=" * 80, heading, "=" * 80, "", text]
    return "\n".join(lines) + "\n"


def main() -> None:
    """Writes both files to the folder that the command line names."""
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    folder = Path(sys.argv[1])
    targets = (os.environ.get("MQRAFT_TARGETS") or run("rustc", "--print=host-tuple")).split()
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "LICENSE-THIRD-PARTY.txt").write_text(render(linked_crates(targets)), "utf-8")

    standard_library = Path(run("rustc", "--print=sysroot"), "share/doc/rust/COPYRIGHT-library.html")
    if standard_library.exists():
        shutil.copyfile(standard_library, folder / "LICENSE-RUST.html")
    else:
        print(f"warning: {standard_library} is missing. Use rustup's Rust for files that you pass on.", file=sys.stderr)


if __name__ == "__main__":
    main()
