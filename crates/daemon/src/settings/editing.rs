//! Changes of one section in the text of a configuration file. All other bytes stay, comments included.
//!
//! `toml_edit` would change Windows line ends, so this works on the spans that the parser reports.

use std::ops::Range;

use serde_json::json;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::section::{SERVICE, line_at};

/// A key and its value, or the header of a table, with their places in the text.
struct Item {
    /// The keys from the section down. Empty for the section's own header.
    path: Vec<String>,
    key_start: usize,
    value: Range<usize>,
    is_header: bool,
}

/// The text with the key at `path` of this service set to a value in TOML, or with `None` removed.
pub fn set(
    text: &str,
    service: &str,
    path: &[&str],
    value: Option<&str>,
) -> Result<String, String> {
    let text = &*with_own_lines(text, service);
    let items = items(text, service)?;
    let is_below = |item: &&Item| {
        item.path.len() >= path.len() && item.path.iter().zip(path).all(|(a, b)| a == b)
    };
    let old = Vec::from_iter(items.iter().filter(is_below));
    match (&old[..], value) {
        ([item], Some(value)) if item.path.len() == path.len() && !item.is_header => {
            Ok([&text[..item.value.start], value, &text[item.value.end..]].concat())
        }
        ([], Some(value)) => insert(text, &items, path, value),
        (_, Some(_)) => set(&without(text, &old), service, path, value),
        (_, None) => Ok(without(text, &old)),
    }
}

/// Whether the key is a table whose entries have lines of their own, as below `[service.NAME.env]`.
pub fn has_own_lines(text: &str, service: &str, key: &str) -> bool {
    let is_entry = |item: &Item| item.path.len() > 1 && item.path[0] == key;
    items(text, service).is_ok_and(|items| items.iter().any(is_entry))
}

/// The text without the section, and without the comments between its keys.
pub fn remove(text: &str, service: &str) -> Result<String, String> {
    let text = &*with_own_lines(text, service);
    let mut spans: Vec<Range<usize>> = Vec::new();
    for item in items(text, service)? {
        let lines = item.lines(text);
        let is_comment = |line: &str| line.trim().is_empty() || line.trim().starts_with('#');
        match spans.last_mut() {
            Some(last)
                if text[last.end.min(lines.start)..lines.start]
                    .lines()
                    .all(is_comment) =>
            {
                last.end = lines.end
            }
            _ => spans.push(lines),
        }
    }
    let mut text = text.to_owned();
    for span in spans.into_iter().rev() {
        // `service add` writes an empty line before the section.
        let empty_line = ["\r\n", "\n"]
            .into_iter()
            .find(|end| text[..span.start].ends_with(&end.repeat(2)));
        text.replace_range(span.start - empty_line.map_or(0, str::len)..span.end, "");
    }
    Ok(text)
}

/// The line end that a text uses.
pub fn line_end(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}

/// TOML knows no line that ends with a carriage return alone.
pub fn with_toml_line_ends(text: &str) -> String {
    Vec::from_iter(text.split("\r\n").map(|part| part.replace('\r', "\n"))).join("\r\n")
}

/// Rewrites a section that is an inline table, or lies in one, with a line for each key.
fn with_own_lines(text: &str, service: &str) -> String {
    let unfold = |text: &str, path: &[&str]| {
        let top = DeTable::parse(text).ok()?;
        let (last, above) = path.split_last()?;
        let table = above.iter().try_fold(top.get_ref(), |table, name| {
            table.get(*name)?.get_ref().as_table()
        })?;
        let (name, value) = table.iter().find(|(name, _)| name.get_ref() == last)?;
        let mut items = Vec::new();
        for (name, inner) in value
            .get_ref()
            .as_table()
            .filter(|_| text[value.span()].starts_with('{'))?
        {
            collect(text, vec![name.get_ref().to_string()], 0, inner, &mut items);
        }
        items.sort_by_key(|item| item.value.start);
        let start = text[..name.span().start].rfind('\n').map_or(0, |at| at + 1);
        let lines = items.into_iter().map(|item| {
            let keys = Vec::from_iter(item.path.iter().map(|it| key(it))).join(".");
            format!(
                "{}.{keys} = {}",
                &text[start..name.span().end],
                &text[item.value]
            )
        });
        Some(
            [
                &text[..start],
                &Vec::from_iter(lines).join(line_end(text)),
                &text[value.span().end..],
            ]
            .concat(),
        )
    };
    [&[SERVICE][..], &[SERVICE, service]]
        .iter()
        .fold(text.to_owned(), |text, path| {
            unfold(&text, path).unwrap_or(text)
        })
}

/// A key of TOML, in quotes if it needs them.
pub fn key(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    match !name.is_empty() && name.chars().all(is_plain) {
        true => name.to_owned(),
        false => json!(name).to_string(),
    }
}

fn without(text: &str, items: &[&Item]) -> String {
    let mut shorter = text.to_owned();
    for item in items.iter().rev() {
        shorter.replace_range(item.lines(text), "");
    }
    shorter
}

/// Adds a line after the last key of the same table, with that key's indentation and dotted prefix.
fn insert(text: &str, items: &[Item], path: &[&str], value: &str) -> Result<String, String> {
    let (name, table) = path.split_last().ok_or("a key is missing")?;
    let is_sibling = |item: &&Item| match item.is_header {
        true => item.path == table,
        false => item.path.len() == path.len() && item.path[..table.len()] == *table,
    };
    let last = items.iter().rfind(is_sibling).ok_or(BY_HAND)?;
    let lines = last.lines(text);
    let prefix = if last.is_header {
        ""
    } else {
        &text[lines.start..last.key_start]
    };
    let end = line_end(text);
    let (before, after) = text.split_at(lines.end);
    let missing_end = if before.ends_with('\n') { "" } else { end };
    Ok(format!(
        "{before}{missing_end}{prefix}{} = {value}{end}{after}",
        key(name)
    ))
}

const BY_HAND: &str = "the section is not written as [service.NAME] with a line for each key: edit the file, and run `mqraft config reload`";

/// The items of a section, in the order of the text.
fn items(text: &str, service: &str) -> Result<Vec<Item>, String> {
    let top = DeTable::parse(text).map_err(|error| {
        let line = line_at(text, error.span().map_or(0, |span| span.start));
        format!("line {line}: {}: correct that first", error.message())
    })?;
    let all = top
        .get_ref()
        .get(SERVICE)
        .and_then(|it| it.get_ref().as_table());
    let found = all
        .into_iter()
        .flatten()
        .find(|(name, _)| name.get_ref() == service);
    let (name, section) = found.ok_or_else(|| format!("it has no service {service:?}"))?;
    let mut items = Vec::new();
    collect(text, Vec::new(), name.span().start, section, &mut items);
    items.sort_by_key(|item| item.value.start);
    Ok(items)
}

fn collect(
    text: &str,
    path: Vec<String>,
    key_start: usize,
    value: &Spanned<DeValue<'_>>,
    items: &mut Vec<Item>,
) {
    let written = &text[value.span()];
    let table = value
        .get_ref()
        .as_table()
        .filter(|_| !written.starts_with('{'));
    for (name, inner) in table.into_iter().flatten() {
        let path = [&path[..], &[name.get_ref().to_string()]].concat();
        collect(text, path, name.span().start, inner, items);
    }
    let is_header = table.is_some();
    // A table that exists only by dotted keys has no line of its own.
    if !is_header || written.starts_with('[') {
        let span = value.span();
        items.push(Item {
            path,
            key_start: if is_header { span.start } else { key_start },
            value: if is_header {
                span.start..span.start
            } else {
                span
            },
            is_header,
        });
    }
}

impl Item {
    /// Its whole lines, with the last line end.
    fn lines(&self, text: &str) -> Range<usize> {
        let start = text[..self.key_start].rfind('\n').map_or(0, |at| at + 1);
        let rest = &text[self.value.end..];
        start..self.value.end + rest.find('\n').map_or(rest.len(), |at| at + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "id = 'a'\n# The door.\n[service.door] # one\n  # Slow.\n  grace = '9s' # two\n  check = [\n 'a', # three\n]\n\n\
                        [service.door.env]\nA = '1' # four\n\n# The pump.\n[service.pump]\nenv.B = '2'";

    #[test]
    fn only_the_value_or_the_line_of_the_key_changes() {
        for (service, path, value, old, new) in [
            ("door", &["grace"][..], Some("'1s'"), "'9s'", "'1s'"),
            (
                "door",
                &["check"],
                None,
                "  check = [\n 'a', # three\n]\n",
                "",
            ),
            (
                "door",
                &["user"],
                Some("'pi'"),
                "three\n]\n",
                "three\n]\n  user = 'pi'\n",
            ),
            ("door", &["user"], None, "", ""),
            ("door", &["env", "A"], Some("'x'"), "'1'", "'x'"),
            (
                "door",
                &["env", "C"],
                Some("'3'"),
                "four\n",
                "four\nC = '3'\n",
            ),
            (
                "door",
                &["env"],
                None,
                "[service.door.env]\nA = '1' # four\n",
                "",
            ),
            (
                "pump",
                &["env", "C"],
                Some("'3'"),
                "'2'",
                "'2'\nenv.C = '3'\n",
            ),
            (
                "pump",
                &["user"],
                Some("'pi'"),
                "pump]\n",
                "pump]\nuser = 'pi'\n",
            ),
        ] {
            assert_eq!(
                set(TEXT, service, path, value),
                Ok(TEXT.replacen(old, new, 1)),
                "{path:?}"
            );
        }
    }

    #[test]
    fn a_removed_section_leaves_the_comments_around_it() {
        let rest = "id = 'a'\n# The door.\n\n# The pump.\n[service.pump]\nenv.B = '2'";
        assert_eq!(remove(TEXT, "door").as_deref(), Ok(rest));
        assert_eq!(
            remove("a = 1\n\n[service.b]\nc = 1\n", "b").as_deref(),
            Ok("a = 1\n")
        );
        assert_eq!(
            remove("[service]\nb = { c = 1 }", "b"),
            Ok("[service]\n".to_owned())
        );
        assert_eq!(
            set(
                "service = { b = { c = 1, env.A = 'x' } } # why\n",
                "b",
                &["d"],
                Some("2")
            )
            .as_deref(),
            Ok("service.b.c = 1\nservice.b.d = 2\nservice.b.env.A = 'x' # why\n")
        );
    }
}
