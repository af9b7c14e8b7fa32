//! The sections `[service.NAME]` of the configuration file, as they were written.
//!
//! Only a node checks them (`crate::service::config`), so a mistake in one hinders no other command.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The table that holds the sections.
pub(super) const SERVICE: &str = "service";

/// One `[service.NAME]`.
#[derive(Clone, Debug, PartialEq)]
pub struct Section {
    /// The service's name.
    pub name: String,
    /// The line number in the file.
    pub line: usize,
    pub(crate) entries: Vec<Entry>,
    /// Why the section is not valid TOML. Such a section has no entries, and its line is that of the mistake.
    pub(crate) unreadable: Option<String>,
}

impl Section {
    /// The value of a key, or its values if it is a list.
    pub fn texts(&self, key: &str) -> &[String] {
        let entry = self.entries.iter().find(|entry| entry.key == key);
        match entry.map(|entry| &entry.value) {
            Some(Written::Text(text) | Written::Number(text)) => std::slice::from_ref(text),
            Some(Written::List(texts)) => texts,
            Some(Written::Switch(_) | Written::Other) | None => &[],
        }
    }
}

/// A key of a section, with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub(crate) key: String,
    pub(crate) line: usize,
    pub(crate) value: Written,
}

/// A value, as a command line would have it.
#[derive(Clone, Debug, PartialEq)]
pub enum Written {
    /// A boolean.
    Switch(bool),
    /// A string.
    Text(String),
    /// A number, as text.
    Number(String),
    /// An array.
    List(Vec<String>),
    /// A table, a date, or a list of other things than texts and numbers.
    Other,
}

impl Written {
    /// A table as a list of `NAME=VALUE`.
    fn of_variables(table: &DeTable<'_>) -> Written {
        let pairs = table
            .iter()
            .map(|(name, value)| match Written::of(value.get_ref()) {
                Written::Text(value) | Written::Number(value) => {
                    Some(format!("{}={value}", name.get_ref()))
                }
                Written::Switch(value) => Some(format!("{}={value}", name.get_ref())),
                Written::List(_) | Written::Other => None,
            });
        pairs
            .collect::<Option<_>>()
            .map_or(Written::Other, Written::List)
    }

    fn of(value: &DeValue<'_>) -> Written {
        let word = |item: &Spanned<DeValue<'_>>| match Written::of(item.get_ref()) {
            Written::Text(word) | Written::Number(word) => Some(word),
            _ => None,
        };
        match value {
            DeValue::Boolean(is_on) => Written::Switch(*is_on),
            DeValue::String(text) => Written::Text(text.to_string()),
            DeValue::Integer(number) => Written::Number(number.to_string()),
            DeValue::Float(number) => Written::Number(number.to_string()),
            DeValue::Array(items) => {
                let words: Option<Vec<String>> = items.iter().map(word).collect();
                words.map_or(Written::Other, Written::List)
            }
            DeValue::Datetime(_) | DeValue::Table(_) => Written::Other,
        }
    }
}

/// The number of the line that has this byte.
pub(super) fn line_at(text: &str, offset: usize) -> usize {
    let before = text.bytes().take(offset);
    1 + before.filter(|byte| *byte == b'\n').count()
}

/// Reads the value of the key `service`, which is a part of `text`.
pub(super) fn read(text: &str, services: &Spanned<DeValue<'_>>) -> Result<Vec<Section>, String> {
    let unnamed = |offset| {
        let line = line_at(text, offset);
        format!("line {line}: a service needs a name: write [service.NAME], and its keys below it")
    };
    let table = services.get_ref().as_table();
    let mut sections = Vec::new();
    for (name, content) in table.ok_or_else(|| unnamed(services.span().start))? {
        let start = name.span().start;
        let entries = content.get_ref().as_table().ok_or_else(|| unnamed(start))?;
        let entries = entries.iter().map(|(key, value)| Entry {
            key: key.get_ref().to_string(),
            line: line_at(text, key.span().start),
            value: match value.get_ref().as_table() {
                Some(variables) if key.get_ref() == "env" => Written::of_variables(variables),
                _ => Written::of(value.get_ref()),
            },
        });
        sections.push(Section {
            name: name.get_ref().to_string(),
            line: line_at(text, start),
            entries: entries.collect(),
            unreadable: None,
        });
    }
    sections.sort_by_key(|section| section.line);
    Ok(sections)
}
