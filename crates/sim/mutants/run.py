#!/usr/bin/env python3
"""Mutants of the protocol: each patch beside this file plants one bug, and something has to notice.

    run.py                    every mutant, each until its first killer
    run.py "lease|read"       those whose names match
    run.py --all              every killer on every mutant: what would have noticed by itself?
    run.py --check            only whether each patch is complete and still applies; takes a second

The mutants are of the last commit: a clone of it below the target directory is built once with all
that can share a build (schemata.py), and once for each of the others. The killer that REPORT names
is tried first, and then five kinds in this order:

    scripts      golden scripts, hostile peers and the tests of the crates that could notice
    stress       the seeded storm of crates/raft/tests/cluster/stress.rs
    sites        the simulator's clusters that are founded apart and meet: for crates/replica alone
    plant        its machines with programs, power cuts, new disks and old images: likewise
    simulation   a bounded campaign of crates/sim, which has its own brokers and sessions: not for crates/mqtt

A killer counts only if the same command passes with no mutant switched on.
The exit code is 0 if every mutant applies, builds and is killed.
"""

import argparse
import functools
import json
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import schemata

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
REPORT = ROOT / "docs/internals/bench/mutants.txt"
FIELDS = ["Name", "Area", "Bug", "Breaks", "Killed by"]
KINDS = ["scripts", "stress", "sites", "plant", "simulation"]

# Seconds of processor time after which a killer has been made to go round in circles: one test, or anything else.
SHORT, LONG = 60, 1800
MEMORY = 8 << 30

PANIC = re.compile(r"panicked at (\S+?):\d+:\d+:\n(.*)")


class Mutant:
    def __init__(self, path):
        self.path = path
        text = path.read_text()
        head, separator, self.diff = text.partition("\n--- a/")
        self.fields = {}
        field = None
        for line in head.splitlines():
            name, colon, value = line.partition(":")
            if colon and name in FIELDS:
                field = name
                self.fields[field] = value.strip()
            elif field and line.strip():
                self.fields[field] += " " + line.strip()
        self.files = re.findall(r"^\+\+\+ b/(\S+)", text, re.M)
        self.name = self.fields.get("Name", path.stem)
        reported = re.search(rf"^{re.escape(self.name)} +(.*?)(?:  |$)", REPORT.read_text(), re.M)
        self.last_killer = reported[1] if reported else ""

    def complaint(self):
        """What is wrong with the file itself, if anything."""
        missing = [field for field in FIELDS if not self.fields.get(field)]
        if missing:
            return "has no line " + ", ".join(missing)
        if self.name != self.path.stem:
            return f"is called {self.name} inside"
        crates = ("crates/raft/src/", "crates/replica/src/", "crates/store/src/", "crates/mqtt/src/")
        if not self.files or not all(file.startswith(crates) for file in self.files):
            return "changes something else than raft, replica, store or mqtt"
        return None


class Verdict:
    """What a killer said: `by` is None if it noticed nothing."""

    def __init__(self, by=None, why="", after=""):
        self.by, self.why, self.after = by, why, after


def git(*words, tree=ROOT, check=True):
    return subprocess.run(
        ["git", "-C", str(tree), *map(str, words)], check=check, capture_output=True, text=True
    )


# Most mutants are killed by their first test, so building takes longest.
QUICKLY_BUILT = ["--config=profile.release.opt-level=1", "--config=profile.release.codegen-units=256"]


class Scratch:
    """A clone of the last commit, and one target directory for all that is built in it."""

    def __init__(self):
        target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
        self.tree = target.absolute() / "mutants" / "tree"
        self.build = target.absolute() / "mutants" / "build"
        self.commit = git("rev-parse", "HEAD").stdout.strip()
        if not self.tree.exists():
            self.tree.parent.mkdir(parents=True, exist_ok=True)
            git("clone", "--quiet", "--no-checkout", ROOT, self.tree)
        git("fetch", "--quiet", ROOT, "HEAD", tree=self.tree)
        git("checkout", "--quiet", "--force", "--detach", self.commit, tree=self.tree)
        self.shared = {}  # The sources with all mutants that can be switched on.
        self.switched = set()
        self.kept = {}  # The executables of the shared sources, by cargo's words.
        self.mutant = None

    def clean(self):
        git("checkout", "--quiet", "--", ".", tree=self.tree)

    def share(self, mutants):
        """Merges the mutants that can share a build."""
        sources = {file: (self.tree / file).read_text() for mutant in mutants for file in mutant.files}
        for mutant in mutants:
            git("apply", mutant.path, tree=self.tree)
            mutant.sources = {file: (self.tree / file).read_text() for file in mutant.files}
            self.clean()
            if all(schemata.can_switch(sources[file], text) for file, text in mutant.sources.items()):
                self.switched.add(mutant)
        for file, source in sources.items():
            patched = {it.name: it.sources[file] for it in mutants if it in self.switched and file in it.files}
            self.shared[file] = schemata.merge(source, patched)
        for crate in ("raft", "replica", "store", "mqtt"):
            root = f"crates/{crate}/src/lib.rs"
            self.shared.setdefault(root, (self.tree / root).read_text())

    def cargo(self, *words):
        """The executables of the current mutant, by target."""
        if words not in self.kept:
            try:
                built = self.compile(self.shared, words)
            except DoesNotBuild as error:
                sys.exit(f"a patch no longer compiles; its name stands above this line in {self.tree}: {error}")
            self.kept[words] = {it: (shutil.copy(path, f"{path}-shared"), at) for it, (path, at) in built.items()}
        shared = self.kept[words]
        own = shared if self.mutant in self.switched else self.compile(self.shared | self.mutant.sources, words)
        return {target: Executable(*own[target], self.mutant.name, shared[target][0]) for target in own}

    def compile(self, sources, words):
        """Builds; returns the executables by target, or what the compiler said."""
        for file, text in sources.items():
            text += schemata.SWITCH if file.endswith("/lib.rs") else ""
            if (self.tree / file).read_text() != text:
                (self.tree / file).write_text(text)
        environment = {
            **os.environ,
            "CARGO_TARGET_DIR": str(self.build),
            "CARGO_INCREMENTAL": "1",
            "RUSTFLAGS": "-Awarnings",
        }
        command = ["cargo", *words, "--release", "--locked", "--message-format=json", *QUICKLY_BUILT]
        done = subprocess.run(
            command, cwd=self.tree, env=environment, capture_output=True, text=True
        )
        executables, error = {}, ""
        for line in done.stdout.splitlines():
            message = json.loads(line)
            if message["reason"] == "compiler-artifact" and message.get("executable"):
                target = message["target"]["name"]
                executables[target] = (message["executable"], Path(message["manifest_path"]).parent)
            elif message["reason"] == "compiler-message" and not error:
                if message["message"]["level"] == "error":
                    error = " ".join(message["message"]["rendered"].splitlines()[:2])
        if done.returncode != 0:
            raise DoesNotBuild(error or first_line(done.stderr))
        return executables


class DoesNotBuild(Exception):
    pass


def first_line(text):
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[0] if lines else "without a word"


class Executable:
    """A program with one mutant, and the same program without it."""

    def __init__(self, path, folder, mutant, unmutated):
        self.path, self.folder, self.mutant, self.unmutated = path, folder, mutant, unmutated

    def run(self, words, limit, **environment):
        return run(self.path, self.folder, tuple(words), limit, **environment, **{schemata.VARIABLE: self.mutant})

    def must_pass_unmutated(self, words, limit, **environment):
        """Returns the output. Half of the time has to be enough."""
        status, output = run_once(self.unmutated, self.folder, tuple(words), limit // 2, **environment)
        if status != 0:
            sys.exit(f"without any mutant, {self.unmutated} {' '.join(words)} fails:\n{output[-2000:]}")
        return output


def run(path, folder, words, limit, **environment):
    """Runs to the end or to the limit; None as exit code says that it had to be stopped."""

    def set_limits():
        resource.setrlimit(resource.RLIMIT_CPU, (limit, limit))
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY, MEMORY))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    done = subprocess.run(
        [path, *words],
        cwd=folder,
        env={**os.environ, "RUST_BACKTRACE": "0", **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        preexec_fn=set_limits,
    )
    return None if done.returncode == -signal.SIGKILL else done.returncode, done.stdout.decode(errors="replace")


run_once = functools.cache(run)


def first_panic(output):
    """The first panic that is more than a story that reads differently."""
    panics = [p for p in PANIC.findall(output) if "goldenfile" not in p[0]]
    told = [p[1].strip() for p in panics if "scripts that failed" not in p[1]]
    if told:
        return told[0]
    return "the story reads differently" if "goldenfile" in output else "without a word"


def some(names):
    names = sorted(set(names))
    more = f" +{len(names) - 2}" if len(names) > 2 else ""
    return ", ".join(names[:2]) + more


# Killers. Each builds what it needs, so that a mutant killed early costs little.


def scripts(scratch, files, options):
    def of(crate):
        return any(file.startswith(f"crates/{crate}/") for file in files)

    suites = [
        (of("raft"), "raft", ["--test", "cluster"], ["cluster", "raft"]),
        (of("raft"), "raft", ["--test", "bookkeeping"], ["bookkeeping"]),
        (of("raft") or of("replica"), "replica", [], ["replica"]),
        (of("store"), "store", ["--tests"], ["store", "stories", "crashes", "rot"]),
        (of("mqtt"), "mqtt", [], ["mqtt"]),
    ]
    suites.sort(key=lambda suite: not scratch.mutant.last_killer.startswith(f"{suite[1]} "))
    for crate, more, targets in (suite[1:] for suite in suites if suite[0]):
        built = scratch.cargo("test", "--no-run", "-p", f"mqraft-{crate}", "--lib", *more)
        listed = {target: built[target].must_pass_unmutated(["--list"], SHORT) for target in targets}
        found = [(target, name) for target in targets for name in re.findall(r"^(\S+): test$", listed[target], re.M)]
        found.sort(key=lambda test: likelihood(scratch.mutant, test[1]), reverse=True)
        for target, name in found:
            is_chosen = crate != "replica" or not options.tests or any(part in name for part in options.tests)
            if is_chosen and not name.startswith("stress::") and (verdict := test(built[target], crate, name)).by:
                return verdict
    return Verdict()


def likelihood(mutant, name):
    """Ranks a test: the last killer, then the golden scripts, then by the words that it shares with the mutant."""
    last = mutant.last_killer.replace(",", " ").split()[1:2]
    is_last = any(name.replace("::tests::", "::").startswith(start) for start in last)
    words = set(re.findall(r"[a-z]{4,}", " ".join([mutant.name, mutant.fields["Killed by"], *mutant.files])))
    return is_last, "script" in name, len((words - {"tests", "replica"}) & set(re.findall(r"[a-z]+", name)))


def test(executable, crate, name):
    words = ["--exact", name, "--nocapture"]
    status, output = executable.run(words, SHORT)
    if status == 0:
        return Verdict()
    executable.must_pass_unmutated(words, SHORT)
    stories = output.partition("scripts that failed:")[2]
    stories = re.findall(r"testscripts/(\w+)\.txt", stories)
    if stories:
        return Verdict(some(stories), first_panic(output))
    why = "it does not end" if status is None else first_panic(output)
    return Verdict(f"{crate} {name.replace('::tests::', '::')}", why)


def stress(scratch, files, options):
    if not any(file.startswith("crates/raft/") for file in files):
        return Verdict()
    built = scratch.cargo("test", "--no-run", "-p", "mqraft-raft", "--lib", "--test", "cluster")
    words = ["stress::", "--nocapture"]
    status, output = built["cluster"].run(words, LONG, STRESS_SEEDS=str(options.stress))
    if status == 0:
        return Verdict()
    built["cluster"].must_pass_unmutated(words, LONG, STRESS_SEEDS=str(options.stress))
    if status is None:
        return Verdict("stress", "it does not end")
    seeds = [int(seed) for seed in re.findall(r"STRESS_SEED=(\d+)", output)]
    return Verdict("stress", first_panic(output), f"seed {min(seeds, default=0)}")


def sites(scratch, files, options):
    if not any(file.startswith("crates/replica/") for file in files):
        return Verdict()
    return simulate(scratch, "sites", ["--sites"], options.sites, options)


def plant(scratch, files, options):
    if not any(file.startswith("crates/replica/") for file in files):
        return Verdict()
    return simulate(scratch, "plant", ["--plant"], options.sites, options)


def simulation(scratch, files, options):
    if all(file.startswith("crates/mqtt/") for file in files):
        return Verdict()
    return simulate(scratch, "simulation", [], options.seeds, options)


def simulate(scratch, kind, words, seeds, options):
    sim = scratch.cargo("build", "-p", "sim")["sim"]
    words = [*words, "--jobs", str(options.jobs), "--seconds", str(options.seconds), "--fail-fast", "--seeds"]
    for tried in [*map(one_seed, re.findall(rf"^{kind}, seed (\d+)", scratch.mutant.last_killer)), seeds]:
        status, output = sim.run([*words, tried], LONG)
        if found := re.search(r"^seed (\d+)(?: failed)?: (.*)$", output, re.M):
            sim.must_pass_unmutated([*words, one_seed(found[1])], LONG)
            return Verdict(kind, found[2], f"seed {found[1]}")
        if status != 0:
            sim.must_pass_unmutated([*words, tried], LONG)
            return Verdict(kind, "it does not end" if status is None else first_panic(output))
    return Verdict()


def one_seed(seed):
    return f"{seed}..{int(seed) + 1}"


KILLERS = {"scripts": scripts, "stress": stress, "sites": sites, "plant": plant, "simulation": simulation}


def try_mutant(scratch, mutant, options):
    """The verdicts by kind; with --all one of each, otherwise up to the first killer."""
    scratch.mutant = mutant
    verdicts = {}
    try:
        for kind in sorted(options.kinds, key=lambda kind: not mutant.last_killer.startswith(kind)):
            verdicts[kind] = KILLERS[kind](scratch, mutant.files, options)
            if verdicts[kind].by and not options.all:
                break
    except DoesNotBuild as error:
        return f"does not build: {error}", {}
    return None, verdicts


def check(mutants):
    failed = 0
    for mutant in mutants:
        complaint = mutant.complaint()
        if not complaint:
            applied = git("apply", "--check", mutant.path, check=False)
            complaint = first_line(applied.stderr) if applied.returncode else None
        if complaint:
            failed += 1
            print(f"{mutant.path.name}: {complaint}")
    print(f"{len(mutants)} mutants, {failed} to be mended")
    return failed == 0


def campaign(mutants, options):
    scratch = Scratch()
    scratch.share(mutants)
    # New ones first, and those that need the simulator or a build of their own last.
    mutants.sort(key=lambda it: (it not in scratch.switched, ", seed" in it.last_killer, it.last_killer != ""))
    print(f"mutants of commit {scratch.commit[:12]}, {time.strftime('%Y-%m-%d', time.gmtime())}")
    print(f"stress: {options.stress} seeds")
    print(f"sites: seeds {options.sites}")
    print(f"simulation: seeds {options.seeds}, {options.seconds} virtual seconds each")
    print()
    columns = [*options.kinds] if options.all else ["killed by"]
    widths = [max(len(mutant.name) for mutant in mutants)]
    widths += [80 if column in ("scripts", "killed by") else 10 for column in columns]
    print(row(widths, ["mutant", *columns, "s", "first words"]), flush=True)
    survived, broken, alone = [], [], {}
    for mutant in mutants:
        began = time.monotonic()
        problem, verdicts = try_mutant(scratch, mutant, options)
        took = f"{time.monotonic() - began:.0f}"
        if problem:
            broken.append(mutant.name)
            cells = ["-"] * len(columns)
            print(row(widths, [mutant.name, *cells, took, problem]), flush=True)
            continue
        killers = [kind for kind, verdict in verdicts.items() if verdict.by]
        if not killers:
            survived.append(mutant.name)
        kinds = " and ".join(killers) or "nothing"
        alone[kinds] = alone.get(kinds, 0) + 1
        first = verdicts[killers[0]] if killers else Verdict("survived")
        if options.all:
            cells = [cell(verdicts[kind], kind) for kind in options.kinds]
        else:
            cells = [", ".join(filter(None, [first.by, first.after]))]
        print(row(widths, [mutant.name, *cells, took, first.why[:110]]), flush=True)
    scratch.clean()
    killed = len(mutants) - len(survived) - len(broken)
    print()
    print(f"{killed} of {len(mutants)} killed")
    for kinds, count in sorted(alone.items()):
        print(f"  {count:>3} by {kinds}")
    for name in survived:
        print(f"survived: {name}")
    for name in broken:
        print(f"to be mended: {name}")
    return not survived and not broken


def cell(verdict, kind):
    if not verdict.by:
        return "-"
    return verdict.by if kind == "scripts" else verdict.after or "killed"


def row(widths, cells):
    *cells, took, words = cells
    text = "  ".join(cell[:width].ljust(width) for cell, width in zip(cells, widths))
    return f"{text}  {took:>4}  {words}".rstrip()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression that their names match")
    parser.add_argument("--check", action="store_true", help="only whether each patch applies")
    parser.add_argument("--all", action="store_true", help="every kind of killer on every mutant")
    parser.add_argument("--kinds", default=",".join(KINDS), help=f"default {','.join(KINDS)}")
    parser.add_argument("--tests", nargs="+", default=[], help="of replica's tests only those with such names")
    parser.add_argument("--stress", type=int, default=2_000, help="seeds of the storm")
    parser.add_argument("--seeds", default="0..300", help="seeds of the simulator")
    parser.add_argument("--sites", default="0..3000", help="seeds of the simulator's sites and plants")
    parser.add_argument("--seconds", type=int, default=120, help="virtual seconds of faults a seed")
    parser.add_argument("--jobs", type=int, default=2, help="seeds simulated at a time")
    options = parser.parse_args()
    options.kinds = options.kinds.split(",")
    if unknown := [kind for kind in options.kinds if kind not in KILLERS]:
        parser.error(f"no kind of killer: {', '.join(unknown)}")
    paths = sorted(path for path in HERE.glob("*.patch") if re.search(options.pattern, path.stem))
    if not paths:
        parser.error(f"no mutant is called {options.pattern}")
    mutants = [Mutant(path) for path in paths]
    held = check(mutants) and (options.check or campaign(mutants, options))
    sys.exit(0 if held else 1)


if __name__ == "__main__":
    main()
