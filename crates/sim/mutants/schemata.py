"""Mutant schemata: many mutants in one build, of which the variable MQRAFT_MUTANT switches one on.

A function that a mutant changes gets the mutated body in front of its own:

    fn f() { if crate::mutant("name") { return { MUTATED BODY }; } OWN BODY }

A mutant that changes anything else needs a build of its own.
"""

import rust

VARIABLE = "MQRAFT_MUTANT"

# For the root of each crate.
SWITCH = f"""
fn mutant(name: &str) -> bool {{
    static CHOSEN: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    CHOSEN.get_or_init(|| std::env::var("{VARIABLE}").unwrap_or_default()) == name
}}
"""


def split(source: str) -> list[str]:
    """The parts of a file: the odd ones are the bodies of functions, the even ones all that is between."""
    parts, end = [], 0
    for item in rust.items(source):
        if can_have_two_bodies(item.header):
            parts += [source[end : item.body.start + 1], source[item.body][1:-1]]
            end = item.body.stop - 1
    return [*parts, source[end:]]


def can_have_two_bodies(header: list[str]) -> bool:
    """A `const fn` cannot read the variable, and with `-> impl Trait` two bodies would return two types."""
    if "fn" not in header or "const" in header[: header.index("fn")]:
        return False
    return "->" not in header or "impl" not in header[header.index("->") :]


def can_switch(source: str, mutated: str) -> bool:
    return split(source)[::2] == split(mutated)[::2]


def merge(source: str, mutated_by_name: dict[str, str]) -> str:
    own = split(source)
    merged = own.copy()
    for name, mutated in mutated_by_name.items():
        for place, body in enumerate(split(mutated)):
            if body != own[place]:
                merged[place] = f'if crate::mutant("{name}") {{ return {{\n{body}}}; }}\n{merged[place]}'
    return "".join(merged)
