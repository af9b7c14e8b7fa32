"""The kinds of tests that can notice a mutant. Each builds what it needs, so a mutant killed early costs little."""

import re
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path

from catalog import Mutant, crate_of
from scratch import Executable, Scratch

# Seconds of processor time after which a killer has been made to go round in circles: one test, or anything else.
SHORT, LONG = 60, 1800

PANIC = re.compile(r"panicked at (\S+?):\d+:\d+:\n(.*)")


RAFT, REPLICA, STORE, MQTT, NODE = (Path("crates", name) for name in ("raft", "replica", "store", "mqtt", "node"))
PROTOCOL, SERVICE, INTEGRATIONS = (Path("crates", name) for name in ("protocol", "service", "integration-rules"))
STATUS, SCENARIOS = Path("crates", "status"), Path("crates", "scenarios")


@dataclass
class Verdict:
    """What a killer said: `by` is None if it noticed nothing."""

    by: str | None = None
    why: str = ""
    after: str = ""


@dataclass(frozen=True)
class Suite:
    """Tests that one command builds."""

    crate: Path
    words: tuple[str, ...] = ()  # For cargo, after `--lib`.
    targets: tuple[str, ...] = ()  # Those to run, if not all.


# Leaves out the tests in real time, which a busy machine can fail without any mutant.
VIRTUAL_TIME = ("--test", "virtual_time")

# The tests that can notice a mutant of a crate. For any other crate, they are all of its own.
SUITES = {
    RAFT: [
        Suite(RAFT, ("--test", "cluster")),
        Suite(RAFT, ("--test", "bookkeeping"), ("bookkeeping",)),
        Suite(REPLICA),
    ],
    PROTOCOL: [Suite(PROTOCOL), Suite(REPLICA)],
    REPLICA: [Suite(REPLICA)],
    STATUS: [Suite(STATUS), Suite(SERVICE)],
    SERVICE: [Suite(SERVICE)],
    INTEGRATIONS: [Suite(INTEGRATIONS)],
    STORE: [Suite(STORE, ("--tests",), ("store", "recovery"))],
    MQTT: [Suite(MQTT, VIRTUAL_TIME), Suite(NODE, VIRTUAL_TIME)],
    NODE: [Suite(NODE, VIRTUAL_TIME)],
}


def suites(scratch: Scratch, mutant: Mutant) -> list[Suite]:
    """Those of the mutant's crates, after those of the crate that has its known killer."""
    homes = set(map(crate_of, scratch.workspace.files_defining[mutant.killing_test]))
    homes = {crate for crate in homes if mutant.killer.startswith(f"{crate.name} ")} or homes
    crates = sorted(scratch.crates(mutant) | homes)
    found = dict.fromkeys(suite for crate in crates for suite in SUITES.get(crate, [Suite(crate, ("--tests",))]))
    return sorted(found, key=lambda it: (it.crate not in homes, not mutant.killer.startswith(f"{it.crate.name} ")))


def scripts(scratch: Scratch, mutant: Mutant, options: Namespace) -> Verdict:
    for suite in suites(scratch, mutant):
        own = "--lib" if (scratch.tree / suite.crate / "src/lib.rs").exists() else "--bins"
        built = scratch.cargo(mutant, "test", "--no-run", "-p", scratch.package(suite.crate), own, *suite.words)
        crate, targets = suite.crate.name, suite.targets or sorted(built)
        listed = {target: built[target].must_pass_unmutated(["--list"], SHORT) for target in targets}
        found = [(target, name) for target in targets for name in re.findall(r"^(\S+): test$", listed[target], re.M)]
        found.sort(key=lambda test: likelihood(scratch, mutant, test[1]), reverse=True)
        for target, name in found:
            is_chosen = crate != "replica" or not options.tests or any(part in name for part in options.tests)
            if is_chosen and not name.startswith("stress::") and (verdict := test(built[target], crate, name)).by:
                return verdict
    return Verdict()


def likelihood(scratch: Scratch, mutant: Mutant, name: str) -> tuple[bool, bool, int]:
    """Ranks a test: the known killer, then the golden scripts, then by the words that it shares with the mutant."""
    is_known = name.rpartition("::")[2] == mutant.killing_test
    words = set(re.findall(r"[a-z]{4,}", " ".join([mutant.name, mutant.killer, *map(str, scratch.mutated[mutant])])))
    return is_known, "script" in name, len((words - {"tests", "replica"}) & set(re.findall(r"[a-z]+", name)))


def test(executable: Executable, crate: str, name: str) -> Verdict:
    words = ["--exact", name, "--include-ignored", "--nocapture"]
    status, output = executable.run(words, SHORT)
    # On a slow machine, some tests exceed the short limit without any mutant.
    limit = LONG if status != 0 and executable.times_out_unmutated(words, SHORT) else SHORT
    if status is None and limit == LONG:
        status, output = executable.run(words, limit)
    if status == 0:
        return Verdict()
    executable.must_pass_unmutated(words, limit)
    stories = re.findall(r"testscripts/(\w+)\.txt", output.partition("scripts that failed:")[2])
    if stories:
        return Verdict(some(stories), first_panic(output))
    why = "it does not end" if status is None else first_panic(output)
    return Verdict(f"{crate} {name.replace('::tests::', '::')}", why)


def stress(scratch: Scratch, mutant: Mutant, options: Namespace) -> Verdict:
    if RAFT not in scratch.crates(mutant):
        return Verdict()
    built = scratch.cargo(mutant, "test", "--no-run", "-p", "mqraft-raft", "--lib", "--test", "cluster")
    words = ["stress::", "--nocapture"]
    status, output = built["cluster"].run(words, LONG, STRESS_SEEDS=str(options.stress))
    if status == 0:
        return Verdict()
    built["cluster"].must_pass_unmutated(words, LONG, STRESS_SEEDS=str(options.stress))
    if status is None:
        return Verdict("stress", "it does not end")
    seeds = [int(seed) for seed in re.findall(r"STRESS_SEED=(\d+)", output)]
    return Verdict("stress", first_panic(output), f"seed {min(seeds, default=0)}")


def sites(scratch: Scratch, mutant: Mutant, options: Namespace) -> Verdict:
    if scratch.crates(mutant) <= {RAFT, STORE, MQTT, NODE}:
        return Verdict()
    return simulate(scratch, mutant, "sites", ["--sites"], options.sites, options)


def plant(scratch: Scratch, mutant: Mutant, options: Namespace) -> Verdict:
    if scratch.crates(mutant) <= {RAFT, STORE, MQTT, NODE}:
        return Verdict()
    return simulate(scratch, mutant, "plant", ["--plant"], options.sites, options)


def simulation(scratch: Scratch, mutant: Mutant, options: Namespace) -> Verdict:
    if scratch.crates(mutant) <= {MQTT, NODE}:
        return Verdict()
    return simulate(scratch, mutant, "simulation", [], options.seeds, options)


def simulate(scratch: Scratch, mutant: Mutant, kind: str, words: list[str], seeds: str, options: Namespace) -> Verdict:
    sim = scratch.cargo(mutant, "build", "-p", "sim")["sim"]
    words = [*words, "--jobs", str(options.jobs), "--seconds", str(options.seconds), "--fail-fast", "--seeds"]
    for tried in [*map(one_seed, re.findall(rf"^{kind}, seed (\d+)", mutant.killer)), seeds]:
        status, output = sim.run([*words, tried], LONG)
        if found := re.search(r"^seed (\d+)(?: failed)?: (.*)$", output, re.M):
            sim.must_pass_unmutated([*words, one_seed(found[1])], LONG)
            return Verdict(kind, found[2], f"seed {found[1]}")
        if status != 0:
            sim.must_pass_unmutated([*words, tried], LONG)
            return Verdict(kind, "it does not end" if status is None else first_panic(output))
    return Verdict()


def scenarios(scratch: Scratch, mutant: Mutant, options: Namespace) -> Verdict:
    """Runs the mutant's stored plan. Only a finding of its own judge counts."""
    if not mutant.judge:
        return Verdict()
    program = scratch.cargo(mutant, "build", "-p", "scenarios")["scenarios"]
    # There is no such folder, so no finding counts as known.
    words = ["--plan", str(scratch.tree / plan_of(mutant)), "--known", "none"]
    _, output = program.run(words, LONG)
    if found := re.search(rf"^({re.escape(mutant.judge)}\.\S+): (.*)$", output, re.M):
        program.must_pass_unmutated(words, LONG)
        return Verdict("scenarios", found[2], found[1])
    return Verdict()


def plan_of(mutant: Mutant) -> Path:
    return SCENARIOS / "planted" / f"{mutant.name}.json"


def one_seed(seed: str) -> str:
    return f"{seed}..{int(seed) + 1}"


def first_panic(output: str) -> str:
    """The first panic that is more than a story that reads differently."""
    panics = [p for p in PANIC.findall(output) if "goldenfile" not in p[0]]
    told: list[str] = [p[1].strip() for p in panics if "scripts that failed" not in p[1]]
    if told:
        return told[0]
    return "the story reads differently" if "goldenfile" in output else "without a word"


def some(names: list[str]) -> str:
    names = sorted(set(names))
    more = f" +{len(names) - 2}" if len(names) > 2 else ""
    return ", ".join(names[:2]) + more


KILLERS = {it.__name__: it for it in (scripts, stress, sites, plant, simulation, scenarios)}
