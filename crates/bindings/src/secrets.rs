//! Keeps secrets out of messages, also where they were given in the wrong place.

use std::path::Path;

use raft_over_mqtt::__private::input::redact;

const CLUSTER_KEY: &str = "mqraft-key-";
const PEM: &str = "-----BEGIN ";

/// The shortest text that is taken for a key without its frame: 32 bytes in base64.
const BARE_KEY: usize = 43;

/// Whether what should name a file is rather what such a file holds.
pub(crate) fn is_content(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=');
    let is_bare_key = text.len() >= BARE_KEY && text.chars().all(is_base64);
    let is_key = is_bare_key || secret_begins(&text).is_some();
    (is_key || text.trim().contains('\n')) && !path.exists()
}

/// Where a cluster key or a PEM section begins.
fn secret_begins(text: &str) -> Option<usize> {
    let is_key = |at: &usize| {
        let rest = &text[at + CLUSTER_KEY.len()..];
        let digits = rest
            .split_once(':')
            .filter(|(version, _)| version.len() == 1);
        digits.is_some_and(|(_, digits)| digits.starts_with(|c: char| c.is_ascii_hexdigit()))
    };
    let key = text
        .match_indices(CLUSTER_KEY)
        .map(|(at, _)| at)
        .find(is_key);
    key.into_iter().chain(text.find(PEM)).min()
}

/// What `serde` says of a value that does not fit, without that value.
pub(crate) fn without_value(message: &str) -> String {
    // The errors of Node.js begin with their status.
    let message = message.trim_start_matches("InvalidArg, ");
    let found = ["invalid type: ", "invalid value: "].map(|start| message.strip_prefix(start));
    let found = found.into_iter().flatten().next();
    let Some((found, expected)) = found.and_then(|rest| rest.rsplit_once(", expected ")) else {
        return redact(message).into_owned();
    };
    let kind = found.split(['`', '"']).next().unwrap_or_default().trim();
    let kind = match kind {
        "integer" | "floating point" => "this number",
        "string" => "text",
        "boolean" => "true or false",
        "sequence" => "a list",
        "map" => "an object",
        "byte array" => "these bytes",
        _ => "an empty value",
    };
    let expected = match expected {
        "u8" | "u32" | "u64" => "a whole number that is not negative",
        "f64" => "a number",
        "a sequence" => "a list",
        "path string" => "the name of a file",
        other => other,
    };
    format!("expected {expected}, not {kind}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_told_from_the_name_of_a_file() {
        for content in ["mqraft-key-1:00ff", "AAAA\nBBBB", &"Ab+/".repeat(12)] {
            assert!(is_content(Path::new(content)), "{content}");
        }
        for name in ["cluster.key", "/etc/mqraft/key", "mqraft-key-1.txt"] {
            assert!(!is_content(Path::new(name)), "{name}");
        }
    }

    #[test]
    fn a_value_of_the_wrong_kind_is_not_repeated() {
        let said = without_value("InvalidArg, invalid type: integer `4711`, expected a string");
        assert_eq!(said, "expected a string, not this number");
        let said = without_value(r#"invalid type: string "a, expected b", expected f64"#);
        assert_eq!(said, "expected a number, not text");
    }
}
