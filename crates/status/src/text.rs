//! Shortens foreign text, such as a program's output, for logs and records.

/// `text` as one line of at most `length` characters, without control characters, colours and changes of direction.
pub fn short_line(text: &str, length: usize) -> String {
    let mut plain = String::new();
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\x1b' if letters.next_if_eq(&'[').is_some() => {
                letters.find(|letter| !(' '..='?').contains(letter));
            }
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {}
            _ if letter.is_control() => plain.push(' '),
            _ => plain.push(letter),
        }
    }
    let line = plain.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.chars().count() > length {
        true => line
            .chars()
            .take(length.saturating_sub(1))
            .chain(['…'])
            .collect(),
        false => line,
    }
}
