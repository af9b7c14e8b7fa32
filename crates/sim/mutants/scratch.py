"""Builds mutants in a clone of the last commit, and runs the programs within limits."""

import functools
import json
import os
import resource
import shutil
import signal
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

import schemata
from catalog import BadMutant, Mutant, Sources, Workspace, crate_of

ROOT = Path(__file__).resolve().parents[3]
MEMORY = 8 << 30

# Most mutants are killed by their first test, so building takes longest.
QUICKLY_BUILT = ["--config=profile.release.opt-level=1", "--config=profile.release.codegen-units=256"]


# Each executable and the folder of its crate, by the name of its target.
Built = dict[str, tuple[str, Path]]


class DoesNotBuild(Exception):
    pass


@dataclass
class Executable:
    """A program with one mutant, and the same program without it."""

    path: str
    folder: Path
    mutant: str
    unmutated: str

    def run(self, words: list[str], limit: int, **environment: str) -> tuple[int | None, str]:
        return run(self.path, self.folder, tuple(words), limit, **environment, **{schemata.VARIABLE: self.mutant})

    def times_out_unmutated(self, words: list[str], limit: int) -> bool:
        """Returns whether the program needs more than half of the time without the mutant."""
        return run_once(self.unmutated, self.folder, tuple(words), limit // 2)[0] is None

    def must_pass_unmutated(self, words: list[str], limit: int, **environment: str) -> str:
        """Returns the output. Half of the time has to be enough."""
        status, output = run_once(self.unmutated, self.folder, tuple(words), limit // 2, **environment)
        if status != 0:
            sys.exit(f"without any mutant, {self.unmutated} {' '.join(words)} fails:\n{output[-2000:]}")
        return output


class Scratch:
    """A clone of the last commit, and one target directory for all that is built in it."""

    def __init__(self) -> None:
        target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
        self.tree = target.absolute() / "mutants" / "tree"
        self.build = target.absolute() / "mutants" / "build"
        self.commit = git("rev-parse", "HEAD")
        if not self.tree.exists():
            self.tree.parent.mkdir(parents=True, exist_ok=True)
            git("clone", "--quiet", "--no-checkout", ROOT, self.tree)
        git("fetch", "--quiet", ROOT, "HEAD", tree=self.tree)
        git("checkout", "--quiet", "--force", "--detach", self.commit, tree=self.tree)
        self.workspace = Workspace(self.tree)
        self.mutated: dict[Mutant, Sources] = {}
        self.shared: Sources = {}  # The sources with all mutants that can be switched on.
        self.switched: set[Mutant] = set()
        self.kept: dict[tuple[str, ...], Built] = {}  # The executables of the shared sources, by cargo's words.

    def clean(self) -> None:
        git("checkout", "--quiet", "--", ".", tree=self.tree)

    def share(self, mutants: list[Mutant]) -> None:
        """Merges the mutants that can share a build."""
        sources = self.workspace.sources
        for mutant in mutants:
            try:
                self.mutated[mutant] = self.workspace.mutate(mutant)
            except BadMutant as error:
                sys.exit(f"{mutant.name} does not fit the last commit, so commit your changes first: {error}")
            if all(schemata.can_switch(sources[file], text) for file, text in self.mutated[mutant].items()):
                self.switched.add(mutant)
        files = {file for changed in self.mutated.values() for file in changed}
        for file in files | {crate_of(file) / "src/lib.rs" for file in files}:
            texts = {it.name: own[file] for it, own in self.mutated.items() if it in self.switched and file in own}
            self.shared[file] = schemata.merge(sources[file], texts)

    def crates(self, mutant: Mutant) -> set[Path]:
        """The folders of the crates that the mutant changes."""
        return set(map(crate_of, self.mutated[mutant]))

    def package(self, crate: Path) -> str:
        return str(tomllib.loads((self.tree / crate / "Cargo.toml").read_text())["package"]["name"])

    def cargo(self, mutant: Mutant, *words: str) -> dict[str, Executable]:
        """The executables of the mutant, by target."""
        if words not in self.kept:
            try:
                built = self.compile(self.shared, words)
            except DoesNotBuild as error:
                sys.exit(f"a mutant no longer compiles; its name stands above this line in {self.tree}: {error}")
            self.kept[words] = {it: (shutil.copy(path, f"{path}-shared"), at) for it, (path, at) in built.items()}
        shared = self.kept[words]
        own = shared if mutant in self.switched else self.compile(self.shared | self.mutated[mutant], words)
        return {target: Executable(*own[target], mutant.name, shared[target][0]) for target in own}

    def compile(self, sources: Sources, words: tuple[str, ...]) -> Built:
        """Builds; returns the executables by target, or what the compiler said."""
        for file, text in sources.items():
            text += schemata.SWITCH if file.name == "lib.rs" else ""
            if (self.tree / file).read_text() != text:
                (self.tree / file).write_text(text)
        environment = {
            **os.environ,
            "CARGO_TARGET_DIR": str(self.build),
            "CARGO_INCREMENTAL": "1",
            "RUSTFLAGS": "-Awarnings",
        }
        command = ["cargo", *words, "--release", "--locked", "--message-format=json", *QUICKLY_BUILT]
        done = subprocess.run(command, cwd=self.tree, env=environment, capture_output=True, text=True)
        executables, error = {}, ""
        for line in done.stdout.splitlines():
            message = json.loads(line)
            if message["reason"] == "compiler-artifact" and message.get("executable"):
                target = message["target"]["name"]
                executables[target] = (message["executable"], Path(message["manifest_path"]).parent)
            elif message["reason"] == "compiler-message" and not error and message["message"]["level"] == "error":
                error = " ".join(message["message"]["rendered"].splitlines()[:2])
        if done.returncode != 0:
            raise DoesNotBuild(error or first_line(done.stderr))
        return executables


def git(*words: str | Path, tree: Path = ROOT) -> str:
    return subprocess.run(["git", "-C", tree, *words], check=True, capture_output=True, text=True).stdout.strip()


def first_line(text: str) -> str:
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[0] if lines else "without a word"


def run(path: str, folder: Path, words: tuple[str, ...], limit: int, **environment: str) -> tuple[int | None, str]:
    """Runs to the end or to the limit; None as exit code says that it had to be stopped."""

    def set_limits() -> None:
        resource.setrlimit(resource.RLIMIT_CPU, (limit, limit))
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY, MEMORY))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    done = subprocess.run(
        [path, *words],
        cwd=folder,
        env={**os.environ, "RUST_BACKTRACE": "0", "MQRAFT_TEST_SIZE": "full", **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        preexec_fn=set_limits,
    )
    return None if done.returncode == -signal.SIGKILL else done.returncode, done.stdout.decode(errors="replace")


run_once = functools.cache(run)
