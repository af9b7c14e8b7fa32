//! Text of users and of other machines, made harmless for a terminal.
//!
//! Text is escaped where it leaves the program, in `output::line` and the log, so no command can forget it.
//! `output::field` also keeps a user's text within its row.

use std::borrow::Cow;
use std::fmt::Write;

/// Whether a terminal acts on this character: controls, and the marks that turn the direction of text around.
fn steers(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes all control characters, so that a text can neither steer the terminal nor leave its row and column.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        match steers(letter) {
            true => shown.extend(letter.escape_debug()),
            false => shown.push(letter),
        }
    }
    shown
}

/// Escapes all but line ends and tabs, for whole lines of text or JSON. JSON keeps its meaning.
pub fn lines(text: &str) -> Cow<'_, str> {
    let is_escaped = |letter: char| steers(letter) && !matches!(letter, '\n' | '\t');
    if !text.contains(is_escaped) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        // Nothing fails that writes to a `String`.
        let _ = match letter {
            '\r' => shown.write_str("\\r"),
            _ if is_escaped(letter) => write!(shown, "\\u{:04x}", u32::from(letter)),
            _ => shown.write_char(letter),
        };
    }
    shown.into()
}

pub use service::for_shell;

#[cfg(test)]
mod tests {
    use super::*;

    const NASTY: &str = "ä\t\n\r\x1b[2J\u{9b}\x7f\u{202e}";

    #[test]
    fn a_field_stays_in_its_place() {
        assert_eq!(printable(NASTY), r"ä\t\n\r\u{1b}[2J\u{9b}\u{7f}\u{202e}");
    }

    #[test]
    fn lines_stay_lines_and_json_stays_json() {
        assert_eq!(lines(NASTY), "ä\t\n\\r\\u001b[2J\\u009b\\u007f\\u202e");
        let json = serde_json::json!(NASTY).to_string();
        let shown = lines(&json);
        assert!(!shown.contains(steers), "{shown:?}");
        assert_eq!(serde_json::from_str::<String>(&shown).unwrap(), NASTY);
    }
}
