//! The last lines that a program wrote to stderr before it failed.

use crate::text::short_line;

/// How many lines an event keeps.
const MAX_LINES: usize = 12;

/// How many of the last lines without indentation come before any indented one.
const MESSAGES: usize = 7;

/// The longest line, in characters.
const MAX_LINE: usize = 200;

/// The limit for all lines together, in bytes. A hundred events thus take at most 100 KiB more of the state.
const MAX_BYTES: usize = 1024;

/// The end of this output as plain text, within the limits.
///
/// Runtimes indent stack frames, and not the message, which may come before or after them. So indented lines are left
/// out first, from the middle of their blocks.
pub fn last_lines(output: &str) -> Vec<String> {
    let plain = without_colours(output);
    let all: Vec<&str> = plain
        .rsplit(['\n', '\r'])
        .filter(|line| !line.trim().is_empty())
        .collect();
    let is_indented = |line: &&str| line.starts_with([' ', '\t']);
    // The rank of each line, and its distance from the end.
    let (mut ranked, mut messages) = (Vec::new(), 0);
    for block in all.chunk_by(|a, b| is_indented(a) && is_indented(b)) {
        for (at, line) in block.iter().enumerate() {
            let rank = match is_indented(line) {
                _ if messages >= MESSAGES => usize::MAX,
                true => 1 + at.min(block.len() - 1 - at),
                false => 0,
            };
            messages += usize::from(rank == 0);
            ranked.push((rank, ranked.len()));
        }
    }
    ranked.sort_unstable();
    let mut bytes = 0;
    let lines = ranked
        .into_iter()
        .map(|(_, age)| (age, short_line(all[age], MAX_LINE)));
    let lines = lines
        .filter(|(_, line)| !line.is_empty())
        .take(MAX_LINES)
        .take_while(|(_, line)| {
            bytes += line.len();
            bytes <= MAX_BYTES
        });
    let mut lines = Vec::from_iter(lines);
    lines.sort_unstable();
    lines.into_iter().rev().map(|(_, line)| line).collect()
}

/// Removes the sequences that set colours and styles, and keeps all other control characters.
pub fn without_colours(text: &str) -> String {
    // Part of `tput sgr0`.
    let text = text.replace("\x1b(B", "");
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part
            .trim_start_matches(|it: char| it.is_ascii_digit() || ";:".contains(it))
            .strip_prefix('m')
        {
            Some(rest) => plain += rest,
            None => plain.extend(["\x1b[", part]),
        }
    }
    plain
}

#[test]
fn the_message_outlasts_its_stack_trace() {
    let (log, frames) = (
        "connecting\n".repeat(20),
        format!("    at {}\n", "x".repeat(150)).repeat(40),
    );
    for crash in [
        format!(
            "app.js:1\nopen()\n^\n\nError: no port\n{frames}  code: 'ENOENT'\n}}\n\nNode.js v24.0.0\n"
        ),
        format!(
            "Error: no port\n{}",
            "\x1b[90m    at run\x1b[39m\n".repeat(40)
        ),
        format!("Traceback (most recent call last):\n{frames}OSError: no port\n"),
        format!(
            "Exception in thread \"main\" java.lang.Error: no port\n{frames}Caused by: other\n{frames}\t... 9 more\n"
        ),
        format!(
            "thread 'main' panicked at a.rs:1:1:\nno port\nstack backtrace:\n{frames}note: Some details are omitted\n"
        ),
    ] {
        let kept = last_lines(&format!("{log}{crash}"));
        assert!(
            kept.iter().any(|line| line.ends_with("no port")),
            "{kept:?}"
        );
    }
}

#[test]
fn only_colours_are_removed() {
    assert_eq!(
        without_colours("\x1b[1;32minfo\x1b(B\x1b[m \x1b[2J\x1b["),
        "info \x1b[2J\x1b["
    );
}

#[test]
fn the_end_is_kept_as_plain_text_within_the_limits() {
    assert_eq!(last_lines("a\n\n  \x1b[31mb\x07\r\nc"), ["a", "b", "c"]);
    assert_eq!(last_lines(&"x\n".repeat(99)).len(), MAX_LINES);
    let wide = last_lines(&("🦀".repeat(9_999) + "\n").repeat(9));
    assert!(!wide.is_empty() && wide.concat().len() <= MAX_BYTES);
}
