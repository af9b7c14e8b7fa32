"""Finds functions and pieces of code in Rust source, whatever its indentation, line breaks and comments."""

import functools
import re
from collections.abc import Iterator
from typing import NamedTuple

TOKEN = re.compile(
    r"""(?P<comment>//[^\n]*|/\*.*?\*/)
      | [bc]?r(?P<hashes>\#*)".*?"(?P=hashes)
      | [bc]?"(?:[^"\\]|\\.)*"
      | b?'(?:[^'\\]|\\.[^']*)'
      | \w+ | -> | => | \S""",
    re.S | re.X,
)
OPENING, CLOSING, SEPARATORS = ("(", "[", "{"), (")", "]", "}"), (",", ";")


class Tokens:
    """The tokens of a file, or of a piece whose brackets need not be balanced."""

    def __init__(self, source: str) -> None:
        self.matches = [match for match in TOKEN.finditer(source) if not match["comment"]]
        self.words = [match[0] for match in self.matches]
        self.closed_at: dict[int, int] = {}
        opened = []
        for at, word in enumerate(self.words):
            if word in OPENING:
                opened.append(at)
            elif word in CLOSING and opened:
                self.closed_at[opened.pop()] = at

    def word(self, at: int) -> str:
        return self.words[at] if 0 <= at < len(self.words) else ""

    def span(self, first: int, last: int) -> slice:
        return slice(self.matches[first].start(), self.matches[last].end())

    def outermost(self, at: int, end: int) -> Iterator[int]:
        """The positions up to `end`. An opening bracket stands for its whole group."""
        while at < end:
            yield at
            at = self.closed_at.get(at, at) + 1

    def significant(self) -> list[int]:
        """All positions but those of separators that rustfmt adds or removes when it wraps lines."""
        return [
            at
            for at, word in enumerate(self.words)
            if not (word in SEPARATORS and self.word(at + 1) in (*CLOSING, ""))
            and not (word == "," and self.word(at - 1) == "}")
        ]


class Item(NamedTuple):
    """A function or a struct. A method's name is `Type::method`."""

    name: str
    header: list[str]  # The tokens before the body, attributes included.
    whole: slice
    body: slice  # With its braces.


@functools.cache
def items(source: str) -> list[Item]:
    """The items of a file, in their order. What a function defines is a part of that function."""
    tokens = Tokens(source)

    def within(first: int, end: int, prefix: str) -> Iterator[Item]:
        for at in tokens.outermost(first, end):
            if tokens.words[at] == ";":
                first = at + 1
            elif tokens.words[at] == "{" and (last := tokens.closed_at.get(at)):
                header = " ".join(tokens.words[place] for place in tokens.outermost(first, at))
                if named := re.search(r"\b(?:fn|struct) (\w+)", header):
                    whole, body = tokens.span(first, last), tokens.span(at, last)
                    yield Item(prefix + named[1], tokens.words[first:at], whole, body)
                else:
                    yield from within(at + 1, last, method_prefix(header))
                first = last + 1

    return list(within(0, len(tokens.words), ""))


def method_prefix(header: str) -> str:
    """`Type::` for the header of an `impl` or a trait, and nothing for that of a module."""
    while (shorter := re.sub(r" <(?:->|[^<>])*? >", "", header)) != header:
        header = shorter
    named = re.search(r"\btrait (\w+)|\bimpl\b.* (\w+)$", header.partition(" where ")[0])
    return f"{named[1] or named[2]}::" if named else ""


def find(source: str, piece: str) -> Iterator[slice]:
    """Each place where the source has the tokens of the piece."""
    tokens, sought = Tokens(source), Tokens(piece)
    places = tokens.significant()
    words = [tokens.words[at] for at in places]
    wanted = [sought.words[at] for at in sought.significant()]
    for start in range(len(words)):
        if wanted and words[start : start + len(wanted)] == wanted:
            first, last = places[start], places[start + len(wanted) - 1]
            if sought.words[-1] not in SEPARATORS:
                yield tokens.span(first, last)
            elif tokens.word(last + 1) == sought.words[-1]:
                yield tokens.span(first, last + 1)
            elif tokens.word(last + 1) in CLOSING or wanted[-1] == "}":
                yield tokens.span(first, last)


def without_wrapping_braces(source: str) -> str:
    """Removes the braces that rustfmt puts around a long expression in a closure or a match arm."""
    tokens, characters = Tokens(source), list(source)
    for first, last in tokens.closed_at.items():
        if tokens.words[first] != "{" or tokens.word(first - 1) not in ("=>", "|"):
            continue
        inside = [tokens.words[at] for at in tokens.outermost(first + 1, last)]
        is_jump = tokens.word(first + 1) in ("return", "break", "continue") and inside[-1] == ";"
        if is_expression(inside[:-1] if is_jump else inside):
            needs_comma = tokens.word(first - 1) == "=>" and tokens.word(last + 1) != ","
            characters[tokens.matches[first].start()] = " "
            characters[tokens.matches[last].start()] = "," if needs_comma else " "
            if is_jump:
                characters[tokens.matches[last - 1].start()] = " "
    return "".join(characters)


def is_expression(outermost: list[str]) -> bool:
    """Whether these tokens are surely one expression. A block can end a statement, as a semicolon does."""
    return bool(outermost) and ";" not in outermost and not re.search(r"\{ (?!else\b|\. )", " ".join(outermost))


def replacements(source: str, old: str, new: str) -> list[str]:
    """One copy of the source for each place that has the old code, with the new code in that place."""
    if not (places := list(find(source, old))):
        source = without_wrapping_braces(source)
        places = list(find(source, without_wrapping_braces(old)))
    # The new code may end with a comment.
    return [f"{source[: place.start]}{new}\n{source[place.stop :]}" for place in places]
