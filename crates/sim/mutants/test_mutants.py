"""Tests of finding and planting mutants: `python3 -m unittest` in this folder."""

import tempfile
import unittest
from pathlib import Path

import catalog
import rust
import schemata
from catalog import BadMutant, Sources, Workspace

ROW = """[vote-twice]
bug = "A vote is given twice."
invariant = "one leader in a term"
function = "Raft::vote"
old = 'self.free'
new = 'true'
"""
VOTE = "impl Raft { fn vote(&self) -> bool { self.free } }"


def code(source: str) -> str:
    return " ".join(rust.Tokens(source).words)


def plant(row: str, **crates: str) -> Sources:
    """Plants the row in a workspace whose crates have one file each."""
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        files = {"Cargo.toml": 'workspace.members = ["crates/*"]', "bugs/rows.toml": row}
        for name, text in (files | {f"crates/{crate}/src/lib.rs": text for crate, text in crates.items()}).items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        [mutant] = catalog.load(root / "bugs")
        return {file: code(text) for file, text in Workspace(root).mutate(mutant).items()}


class Finding(unittest.TestCase):
    def test_items_are_named_after_their_type(self) -> None:
        source = """
            fn free<'a>(x: &'a [u8; 2]) { let _ = ('}', "\\"}", r#""}"#); /* } */ } // fn comment() {}
            impl<F: Fn() -> Vec<u8>> From<F> for log::Log<F> where F: Send { fn from(f: F) -> Self { todo!() } }
            mod inner { trait Disk: Send { fn sync(&self); fn flush(&self) {} } #[derive(Debug)] struct Vote {} }
        """
        self.assertEqual([item.name for item in rust.items(source)], ["free", "Log::from", "Disk::flush", "Vote"])

    def test_wrapping_does_not_count(self) -> None:
        for short, wrapped in [
            ("a.b(c, d);", "a // Why.\n.b(\nc,\nd,\n);"),
            ("any(|x| x.free)", "any(|x| {\nx.free\n})"),
            ("A => b(), C => return,", "A => {\nb()\n}\nC => {\nreturn;\n}"),
            ("let A = b else { return };", "let A = b else {\nreturn;\n};"),
        ]:
            for source, old in [(short, wrapped), (wrapped, short)]:
                with self.subTest(source):
                    self.assertEqual([code(it) for it in rust.replacements(f"{{{source}}}", old, "x")], ["{ x }"])

    def test_other_code_does_not_match(self) -> None:
        for source in ["resync();", "sync().ok();", '"sync();"', "// sync();"]:
            self.assertEqual(rust.replacements(source, "sync();", ""), [], source)


class Planting(unittest.TestCase):
    def test_a_function_is_found_in_any_crate(self) -> None:
        other, mutated = VOTE.replace("Raft", "RaftLog"), code(VOTE.replace("self.free", "true"))
        self.assertEqual(plant(ROW, a=VOTE, b=other), {Path("crates/a/src/lib.rs"): mutated})
        self.assertEqual(plant(ROW, a=other, b=VOTE), {Path("crates/b/src/lib.rs"): mutated})

    def test_all_edits_are_made(self) -> None:
        also = "[[vote-twice.also]]\n{}\nold = 'bool'\nnew = 'u8'\n"
        row = ROW + also.format("function = 'Raft::vote'") + also.format("struct = 'Raft'")
        [mutated] = plant(row, a="struct Raft { free: bool }" + VOTE).values()
        self.assertEqual(mutated, code("struct Raft { free: u8 } impl Raft { fn vote(&self) -> u8 { true } }"))

    def test_each_mistake_is_named(self) -> None:
        for row, source, message in [
            (ROW, VOTE.replace("Raft", "Voter"), "Raft::vote is not in the workspace.* is in Voter::vote"),
            (ROW, VOTE.replace("free", "idle"), r"lib.rs:1\) lacks the old text. No function has"),
            (ROW, VOTE.replace("free", "free && self.free"), "2 times"),
            (ROW, f"{VOTE}\n{VOTE}", "lib.rs:1, .*lib.rs:2.* 2 times"),
            (ROW.replace("invariant", "breaks"), VOTE, "rows.toml: vote-twice: `invariant` needs a text"),
            (ROW + "kiler = 'x'", VOTE, "unknown keys: kiler"),
            (ROW.replace("true", "self . free"), VOTE, "the same code"),
            (ROW + ROW, VOTE, "rows.toml: .*line 7"),
        ]:
            with self.subTest(message), self.assertRaisesRegex(BadMutant, message):
                plant(row, a=source)

    def test_changed_bodies_share_a_build(self) -> None:
        source, mutated = "fn f() -> u8 { 1 } fn g() {}", "fn f() -> u8 { 2 } fn g() {}"
        self.assertTrue(schemata.can_switch(source, mutated))
        expected = 'fn f() -> u8 { if crate::mutant("two") { return { 2 }; } 1 } fn g() {}'
        self.assertEqual(code(schemata.merge(source, {"two": mutated})), code(expected))

    def test_other_changes_need_their_own_build(self) -> None:
        for source in ["fn f() -> impl Ord { 1 }", "const fn f() -> u8 { 1 }", "fn f(a: [u8; 1]) {}"]:
            self.assertFalse(schemata.can_switch(source, source.replace("1", "2")), source)
