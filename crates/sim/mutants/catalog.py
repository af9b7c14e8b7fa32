"""Reads the mutants from their TOML files, and finds the code that each changes. README.md describes a row."""

import re
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import rust

# The text of files, by their path from the root of the workspace.
Sources = dict[Path, str]


class BadMutant(Exception):
    """A row is malformed, or does not fit the code."""


@dataclass(frozen=True)
class Edit:
    item: str
    old: str
    new: str


@dataclass(frozen=True)
class Mutant:
    name: str
    file: str
    killer: str
    edits: tuple[Edit, ...]
    judge: str = ""  # The judge of the scenarios that has to find it.

    @property
    def killing_test(self) -> str:
        """The function in a killer such as `replica module::function`. It keeps its name when it moves."""
        test = re.fullmatch(r"[\w-]+ (?:\w+::)*(\w+)", self.killer)
        return test[1] if test else ""


def load(folder: Path) -> list[Mutant]:
    """All mutants, in the order of their names."""
    mutants: dict[str, Mutant] = {}
    for path in sorted(folder.glob("*.toml")):
        try:
            rows = tomllib.loads(path.read_text())
        except tomllib.TOMLDecodeError as error:
            raise BadMutant(f"{path.name}: {error}") from None
        for name, row in rows.items():
            try:
                if name in mutants:
                    raise BadMutant(f"{mutants[name].file} has a mutant of this name: rename one")
                mutants[name] = read_row(name, path.name, row)
            except BadMutant as error:
                raise BadMutant(f"{path.name}: {name}: {error}") from None
    return [mutants[name] for name in sorted(mutants)]


def read_row(name: str, file: str, row: object) -> Mutant:
    if not isinstance(row, dict) or not re.fullmatch(r"[a-z0-9-]+", name):
        raise BadMutant("begin a row with a name of lower-case words, such as [vote-twice]")
    further = row.pop("also", [])
    if not isinstance(further, list) or not all(isinstance(table, dict) for table in further):
        raise BadMutant(f"begin a further edit with [[{name}.also]]")
    for key in ("bug", "invariant"):
        take(row, key)
    killer = take(row, "killer") if "killer" in row else ""
    judge = take(row, "judge") if "judge" in row else ""
    return Mutant(name, file, killer, tuple(read_edit(table) for table in [row, *further]), judge)


def read_edit(table: dict[str, object]) -> Edit:
    edit = Edit(take(table, "struct" if "struct" in table else "function"), take(table, "old"), take(table, "new"))
    if table:
        raise BadMutant(f"unknown keys: {', '.join(table)}; README.md lists those of a row")
    if rust.Tokens(edit.old).words == rust.Tokens(edit.new).words:
        raise BadMutant("`old` and `new` are the same code")
    return edit


def take(table: dict[str, object], key: str) -> str:
    value = table.pop(key, None)
    if not isinstance(value, str) or not (value.strip() or key == "new"):
        raise BadMutant(f"`{key}` needs a text")
    return value


def crate_of(file: Path) -> Path:
    return Path(*file.parts[: file.parts.index("src")])


class Workspace:
    """The files below `src` in all crates of a Cargo workspace."""

    def __init__(self, root: Path) -> None:
        members = tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["members"]
        paths = sorted(path for member in members for path in root.glob(f"{member}/src/**/*.rs"))
        self.sources: Sources = {path.relative_to(root): path.read_text() for path in paths}
        # Parsing all files would take seconds.
        self.files_defining: dict[str, list[Path]] = defaultdict(list)
        for file, source in self.sources.items():
            for name in set(re.findall(r"(?:fn|struct)\s+(\w+)", source)):
                self.files_defining[name].append(file)

    def mutate(self, mutant: Mutant) -> Sources:
        """The files that the mutant changes, with their new text."""
        edited: dict[tuple[Path, int, int], str] = {}
        for edit in mutant.edits:
            named = list(self.places_of(edit.item))
            found = [
                ((file, start, stop), text)
                for file, start, stop in named
                for text in rust.replacements(
                    edited.get((file, start, stop), self.sources[file][start:stop]), edit.old, edit.new
                )
            ]
            if not found:
                problem = f"({self.lines(named)}) lacks the old text" if named else "is not in the workspace"
                raise BadMutant(f"{edit.item} {problem}. {self.advice(edit)}")
            if len(found) > 1:
                lines = self.lines(place for place, _ in found)
                raise BadMutant(f"{edit.item} ({lines}) has `{one_line(edit.old)}` {len(found)} times: quote more code")
            edited.update(found)
        changed: Sources = {}
        for (file, start, stop), text in sorted(edited.items(), reverse=True):
            if crate_of(file) / "src/lib.rs" not in self.sources:
                raise BadMutant(f"{file} is not part of a library, and only the tests of libraries are run")
            source = changed.get(file, self.sources[file])
            changed[file] = source[:start] + text + source[stop:]
        return changed

    def places_of(self, name: str) -> Iterator[tuple[Path, int, int]]:
        """The file, the start and the end of each item with this name."""
        owner, _, own_name = name.rpartition("::")
        for file in self.files_defining[own_name]:
            if owner in self.sources[file]:
                for item in rust.items(self.sources[file]):
                    if item.name == name:
                        yield file, item.whole.start, item.whole.stop

    def advice(self, edit: Edit) -> str:
        """Names the functions that have the old text now."""
        words = rust.Tokens(edit.old).words
        others = [
            f"{item.name} ({file})"
            for file, source in self.sources.items()
            if all(word in source for word in words)
            for item in rust.items(source)
            if rust.replacements(source[item.whole], edit.old, edit.new)
        ]
        if not others:
            return f"No function has `{one_line(edit.old)}`: rewrite `old` and `new`"
        more = " and others" if len(others) > 3 else ""
        return f"`{one_line(edit.old)}` is in {', '.join(others[:3])}{more}: correct `function` if it moved there"

    def lines(self, places: Iterable[tuple[Path, int, int]]) -> str:
        numbered = {(file, self.sources[file].count("\n", 0, start) + 1) for file, start, _ in places}
        return ", ".join(f"{file}:{line}" for file, line in sorted(numbered))


def one_line(code: str) -> str:
    return " ".join(code.split())
