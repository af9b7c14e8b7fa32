"""Mutant schemata: many mutants in one build, of which the variable MQRAFT_MUTANT switches one on.

A function that a patch changes gets the patched body in front of its own:

    fn f() { if crate::mutant("name") { return { PATCHED BODY }; } OWN BODY }

Functions are found by their indentation, which rustfmt fixes. A patch that changes anything else needs a build of its own.
"""

import re

VARIABLE = "MQRAFT_MUTANT"

# For the root of each crate.
SWITCH = f"""
fn mutant(name: &str) -> bool {{
    static CHOSEN: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    CHOSEN.get_or_init(|| std::env::var("{VARIABLE}").unwrap_or_default()) == name
}}
"""

FUNCTION = re.compile(
    r"^(?P<indent> *)(?:pub(?:\([^)]*\))? )?fn (?P<signature>(?:.*[^;{}\n]\n)*?.*\{\n)(?P<body>(?:.*\n)*?)(?P=indent)\}$",
    re.M,
)


def split(source: str) -> list[str]:
    """The parts of a file: the odd ones are the bodies of functions, the even ones all that is between."""
    parts, end = [], 0
    for function in FUNCTION.finditer(source):
        # Two bodies would return two types.
        if "impl " not in function["signature"].rpartition(") ->")[2] or ") ->" not in function["signature"]:
            parts += [source[end : function.start("body")], function["body"]]
            end = function.end("body")
    return [*parts, source[end:]]


def can_switch(source: str, patched: str) -> bool:
    return split(source)[::2] == split(patched)[::2]


def merge(source: str, patched_by_name: dict[str, str]) -> str:
    own = split(source)
    merged = own.copy()
    for name, patched in patched_by_name.items():
        for place, body in enumerate(split(patched)):
            if body != own[place]:
                merged[place] = f'if crate::mutant("{name}") {{ return {{\n{body}}}; }}\n{merged[place]}'
    return "".join(merged)
