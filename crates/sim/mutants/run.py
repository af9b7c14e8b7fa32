#!/usr/bin/env python3
"""Mutants of the protocol: each row in bugs/*.toml plants one bug, and something has to notice.

    run.py                    every mutant, each until its first killer
    run.py "lease|read"       those whose names match
    run.py --all              every killer on every mutant: what would have noticed by itself?
    run.py --check            only whether each row is complete and still applies; takes a second

The mutants are of the last commit: a clone of it below the target directory is built once with all
that can share a build (schemata.py), and once for each of the others. The killer that its row names
is tried first, and then five kinds in this order:

    scripts      golden scripts, hostile peers and the tests of the crates that could notice
    stress       the seeded storm of crates/raft/tests/cluster/stress.rs
    sites        the simulator's clusters that are founded apart and meet: not for raft, store, mqtt and node
    plant        its machines with programs, power cuts, new disks and old images: likewise
    simulation   a bounded campaign of crates/sim, which has its own brokers and sessions: not for mqtt and node

A mutant whose row names a judge must be found by that judge of crates/scenarios, with its stored plan.

A killer counts only if the same command passes with no mutant switched on.
The exit code is 0 if every mutant applies, builds and is killed.
"""

import argparse
import re
import sys
import time
from collections import Counter
from pathlib import Path

import catalog
from catalog import BadMutant, Mutant, Workspace
from killers import KILLERS, SCENARIOS, Verdict, plan_of
from scratch import ROOT, DoesNotBuild, Scratch


def try_mutant(scratch: Scratch, mutant: Mutant, options: argparse.Namespace) -> tuple[str | None, dict[str, Verdict]]:
    """The verdicts by kind; with --all one of each, otherwise up to the first killer."""
    verdicts = {}
    kinds = ["scenarios"] if mutant.judge and not options.all else options.kinds
    try:
        for kind in sorted(kinds, key=lambda kind: not mutant.killer.startswith(kind)):
            verdicts[kind] = KILLERS[kind](scratch, mutant, options)
            if verdicts[kind].by and not options.all:
                break
    except DoesNotBuild as error:
        return f"does not build: {error}", {}
    return None, verdicts


def check(mutants: list[Mutant]) -> bool:
    workspace, failed = Workspace(ROOT), 0
    for mutant in mutants:
        try:
            workspace.mutate(mutant)
            if mutant.judge and not (ROOT / plan_of(mutant)).exists():
                raise BadMutant(f"a row with a judge needs a plan in {plan_of(mutant)}")
        except BadMutant as error:
            failed += 1
            print(f"{mutant.file}: {mutant.name}: {error}")
    print(f"{len(mutants)} mutants, {failed} to be mended")
    return failed == 0


def check_judges(mutants: list[Mutant]) -> bool:
    """Returns whether each judge of the scenarios has a mutant."""
    source = (ROOT / SCENARIOS / "src/judges.rs").read_text()
    judges = {it.replace("_", "-") for it in re.findall(r"^ +court\.(\w+)\(\);$", source, re.M)}
    unmatched = judges ^ {mutant.judge for mutant in mutants if mutant.judge}
    for judge in sorted(unmatched):
        print(f"the judge {judge} {'has no mutant' if judge in judges else 'does not exist'}")
    return not unmatched


def campaign(mutants: list[Mutant], options: argparse.Namespace) -> bool:
    scratch = Scratch()
    scratch.share(mutants)
    # New ones first, and those that need the simulator or a build of their own last.
    mutants.sort(key=lambda it: (it not in scratch.switched, ", seed" in it.killer, it.killer != ""))
    print(f"mutants of commit {scratch.commit[:12]}, {time.strftime('%Y-%m-%d', time.gmtime())}")
    print(f"stress: {options.stress} seeds")
    print(f"sites: seeds {options.sites}")
    print(f"simulation: seeds {options.seeds}, {options.seconds} virtual seconds each")
    print()
    columns = [*options.kinds] if options.all else ["killed by"]
    widths = [max(len(mutant.name) for mutant in mutants)]
    widths += [80 if column in ("scripts", "killed by") else 10 for column in columns]
    print(row(widths, ["mutant", *columns, "s", "first words"]), flush=True)
    survived, broken, alone = [], [], Counter[str]()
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
        alone[kinds] += 1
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


def cell(verdict: Verdict, kind: str) -> str:
    if not verdict.by:
        return "-"
    return verdict.by if kind == "scripts" else verdict.after or "killed"


def row(widths: list[int], cells: list[str]) -> str:
    *cells, took, words = cells
    text = "  ".join(cell.ljust(width) for cell, width in zip(cells, widths, strict=True))
    return f"{text}  {took:>4}  {words}".rstrip()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression that their names match")
    parser.add_argument("--check", action="store_true", help="only whether each row applies")
    parser.add_argument("--all", action="store_true", help="every kind of killer on every mutant")
    parser.add_argument("--kinds", default=",".join(KILLERS), help=f"default {','.join(KILLERS)}")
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
    try:
        known = catalog.load(Path(__file__).parent / "bugs")
    except BadMutant as error:
        sys.exit(str(error))
    mutants = [mutant for mutant in known if re.search(options.pattern, mutant.name)]
    if not mutants:
        parser.error(f"no mutant is called {options.pattern}")
    held = check(mutants) and check_judges(known) and (options.check or campaign(mutants, options))
    sys.exit(0 if held else 1)


if __name__ == "__main__":
    main()
