//! The last lines that a program wrote to stderr before it failed.

use crate::health::short_line;

/// How many lines an event keeps.
const MAX_LINES: usize = 8;

/// The longest line, in characters.
const MAX_LINE: usize = 200;

/// The limit for all lines together, in bytes. A hundred events thus take at most 100 KiB more of the state.
const MAX_BYTES: usize = 1024;

/// The last lines of this output as plain text, within the limits. Empty lines are left out.
pub(crate) fn last_lines(output: &str) -> Vec<String> {
    let lines = output
        .rsplit(['\n', '\r'])
        .map(|line| short_line(line, MAX_LINE));
    let mut bytes = 0;
    let fits = |line: &String| {
        bytes += line.len();
        bytes <= MAX_BYTES
    };
    let lines = lines.filter(|line| !line.is_empty()).take(MAX_LINES);
    let mut lines: Vec<String> = lines.take_while(fits).collect();
    lines.reverse();
    lines
}

#[test]
fn the_end_is_kept_as_plain_text_within_the_limits() {
    assert_eq!(last_lines("a\n\n  \x1b[31mb\x07\r\nc"), ["a", "b", "c"]);
    assert_eq!(last_lines(&"x\n".repeat(99)).len(), MAX_LINES);
    let wide = last_lines(&("🦀".repeat(9_999) + "\n").repeat(9));
    assert!(!wide.is_empty() && wide.concat().len() <= MAX_BYTES);
}
