//! Characters that web pages, word processors and Windows put into text, and that look like others or like nothing.

/// The dashes that word processors make of `--`.
pub const DASHES: [char; 6] = ['‐', '‑', '‒', '–', '—', '−'];

/// Names such a character, with the remedy.
pub fn describe(letter: char) -> Option<String> {
    let (what, remedy) = match letter {
        '“' | '”' | '„' | '‘' | '’' => {
            ("a typographic quote", "type \" or ' in its place")
        }
        '\u{a0}' | '\u{2007}' | '\u{2009}' | '\u{202f}' => {
            ("a special space", "type a plain space in its place")
        }
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("an invisible character", "type the line anew")
        }
        '…' => ("an ellipsis", "in examples it stands for your own flags"),
        _ if DASHES.contains(&letter) => ("a typographic dash", "type - or -- in its place"),
        _ => return None,
    };
    let code = u32::from(letter);
    Some(format!(
        "{what} (U+{code:04X}), as pasted text has: {remedy}"
    ))
}

/// For JSON or TOML that could not be read: a clause that names such a character outside of strings and comments.
/// Empty if there is none.
pub fn hint_for_code(code: &str) -> String {
    let (mut ends_with, mut is_escaped) = (None, false);
    for letter in code.chars() {
        match (ends_with, letter) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (Some(end), _) if letter == end => ends_with = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => ends_with = Some(letter),
            (None, '#') => ends_with = Some('\n'),
            (None, _) if let Some(found) = describe(letter) => {
                return format!("; it holds {found}");
            }
            (None, _) => {}
        }
    }
    String::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_stands_for_syntax_is_named() {
        assert!(hint_for_code("id = “a”").contains("typographic quote (U+201C)"));
        assert!(hint_for_code("{\"a\":\u{a0}1}").contains("space (U+00A0)"));
        assert_eq!(hint_for_code(r#"id = "\"“a” – b" # it’s '“'"#), "");
    }
}
