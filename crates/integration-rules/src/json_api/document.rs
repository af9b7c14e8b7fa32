//! A transaction as a document, the same for `mqraft txn`, JSON requests and the packages:
//!
//! ```json
//! { "if":   [ {"key": "door", "value": "open"}, {"key": "lock", "absent": true} ],
//!   "then": [ {"put": "door", "value": "shut"}, {"add": "count", "delta": 1} ],
//!   "else": [ {"get": "door"}, {"delete": "tmp/", "prefix": true} ] }
//! ```

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use replica::{Action, Comparison, Condition, KeyRange, LeaseId, Target, Transaction};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer};

/// A transaction as users write it, with the fields `if`, `then` and `else`. Any format of `serde` can give one.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TransactionDocument {
    #[serde(default, rename = "if")]
    conditions: Vec<ConditionForm>,
    #[serde(default)]
    then: Vec<ActionForm>,
    #[serde(default, rename = "else")]
    otherwise: Vec<ActionForm>,
}

/// A key and one target, compared by `is`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConditionForm {
    key: Data,
    value: Option<Data>,
    value_base64: Option<String>,
    version: Option<u64>,
    created: Option<u64>,
    modified: Option<u64>,
    lease: Option<u64>,
    absent: Option<bool>,
    #[serde(default, deserialize_with = "not_null")]
    is: Option<String>,
}

/// One of `put`, `delete`, `get` and `add`, with its fields.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ActionForm {
    put: Option<Data>,
    delete: Option<Data>,
    get: Option<Data>,
    add: Option<Data>,
    value: Option<Data>,
    value_base64: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    lease: Option<u64>,
    #[serde(default, deserialize_with = "not_null")]
    delta: Option<i64>,
    #[serde(default)]
    prefix: bool,
}

/// A key or a value, given as text or as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Data(pub Bytes);

impl TransactionDocument {
    /// Parses a JSON document.
    ///
    /// # Errors
    /// What is wrong with the document.
    pub fn parse(json: &[u8]) -> Result<Transaction, String> {
        // A list would be read as a document by the places of its fields.
        if !json.trim_ascii_start().starts_with(b"{") {
            return Err(
                r#"it must be a JSON object, as in {"then": [{"put": "door", "value": "open"}]}"#
                    .to_owned(),
            );
        }
        let mut text = serde_json::Deserializer::from_slice(json);
        let document: TransactionDocument =
            serde_path_to_error::deserialize(&mut text).map_err(|error| error.to_string())?;
        text.end().map_err(|error| error.to_string())?;
        document.read()
    }

    /// The transaction that the document describes.
    ///
    /// # Errors
    /// The first condition or action whose fields do not fit together.
    pub fn read(self) -> Result<Transaction, String> {
        let actions = |forms: Vec<ActionForm>| -> Result<Vec<Action>, String> {
            forms.into_iter().map(ActionForm::read).collect()
        };
        let conditions = self.conditions.into_iter().map(ConditionForm::read);
        Ok(Transaction {
            conditions: conditions.collect::<Result<_, _>>()?,
            then: actions(self.then)?,
            otherwise: actions(self.otherwise)?,
        })
    }
}

impl ConditionForm {
    fn read(self) -> Result<Condition, String> {
        let targets = [
            value(self.value, self.value_base64)?.map(Target::Value),
            self.version.map(Target::Version),
            self.created.map(Target::Created),
            self.modified.map(Target::Modified),
            self.lease.map(|lease| Target::Lease(LeaseId(lease))),
            self.absent.map(|_| Target::Created(0)),
        ];
        let mut targets = targets.into_iter().flatten();
        let (Some(target), None) = (targets.next(), targets.next()) else {
            return Err(format!(
                "the condition on {:?} needs exactly one of: value, version, created, modified, lease, absent",
                String::from_utf8_lossy(&self.key.0)
            ));
        };
        let is_negated = self.absent == Some(false);
        let comparison = match (self.is.as_deref().unwrap_or("=="), is_negated) {
            ("==", false) | ("!=", true) => Comparison::Equal,
            ("!=", false) | ("==", true) => Comparison::NotEqual,
            ("<", _) => Comparison::Less,
            (">", _) => Comparison::Greater,
            (other, _) => return Err(format!("{other:?} is no comparison: ==, !=, < or >")),
        };
        Ok(Condition {
            key: self.key.0,
            target,
            comparison,
        })
    }
}

impl ActionForm {
    fn read(self) -> Result<Action, String> {
        let (lease, delta, prefix) = (self.lease.map(LeaseId), self.delta, self.prefix);
        let range = |Data(key)| match prefix {
            true => KeyRange::Prefix(key),
            false => KeyRange::Key(key),
        };
        let value = value(self.value, self.value_base64)?;
        match (self.put, self.delete, self.get, self.add, value, delta) {
            (Some(Data(key)), None, None, None, Some(value), None) if !prefix => {
                Ok(Action::Put { key, value, lease })
            }
            (None, Some(key), None, None, None, None) if lease.is_none() => {
                Ok(Action::Delete(range(key)))
            }
            (None, None, Some(key), None, None, None) if lease.is_none() => Ok(Action::get(range(key))),
            (None, None, None, Some(Data(key)), None, _) if lease.is_none() && !prefix => {
                let delta = delta.unwrap_or(1);
                Ok(Action::Add { key, delta })
            }
            _ => Err("an action has `put` and `value` (and perhaps `lease`), or `add` (and perhaps `delta`), \
                      or `get` or `delete` (and perhaps `prefix`)"
                .to_owned()),
        }
    }
}

/// Reads a field that has a default. Tools such as jq write null for a value that they did not find, and a write must not
/// go ahead with the default then.
pub(super) fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    let null = || de::Error::custom("it is null: give a value, or leave the field out");
    Option::deserialize(field)?.map(Some).ok_or_else(null)
}

fn value(data: Option<Data>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    text_or_base64("value", data.map(|data| data.0), base64)
}

/// The bytes of the field `name`, or of `name_base64`.
pub(super) fn text_or_base64(
    name: &str,
    text: Option<Bytes>,
    base64: Option<String>,
) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (text, None) => Ok(text),
        (None, Some(base64)) => match BASE64.decode(base64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(format!("{name}_base64: {error}")),
        },
        (Some(_), Some(_)) => Err(format!("give {name} or {name}_base64, not both")),
    }
}

impl serde::Serialize for Data {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Data, D::Error> {
        struct TextOrBytes;
        impl Visitor<'_> for TextOrBytes {
            type Value = Data;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("text or bytes")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Data, E> {
                self.visit_bytes(text.as_bytes())
            }
            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Data, E> {
                Ok(Data(Bytes::copy_from_slice(bytes)))
            }
        }
        deserializer.deserialize_any(TextOrBytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_says_what_to_do() {
        let transaction = TransactionDocument::parse(
            br#"{ "if": [ {"key": "door", "value": "open"}, {"key": "lock", "absent": true} ],
                  "then": [ {"put": "door", "value": "shut"}, {"add": "count", "delta": 1} ],
                  "else": [ {"get": "door"}, {"delete": "tmp/", "prefix": true} ] }"#,
        )
        .expect("a document");
        assert_eq!(transaction.conditions[1].target, Target::Created(0));
        let delete = Action::Delete(KeyRange::Prefix("tmp/".into()));
        assert_eq!(transaction.otherwise[1], delete);
        assert_eq!(transaction.then.len(), 2);
    }

    #[test]
    fn what_is_not_clear_is_refused() {
        for wrong in [
            r#"{"if": [{"key": "a"}]}"#,
            r#"{"if": [{"key": "a", "value": "x", "version": 1}]}"#,
            r#"{"if": [{"key": "a", "value": "x", "is": "~"}]}"#,
            r#"{"then": [{"put": "a"}]}"#,
            r#"{"then": [{"put": "a", "get": "b", "value": "x"}]}"#,
            r#"{"then": [{"get": "a", "value": "x"}]}"#,
            r#"{"than": []}"#,
            r#"{"then": []} {"then": []}"#,
            "[]",
            "",
        ] {
            assert!(
                TransactionDocument::parse(wrong.as_bytes()).is_err(),
                "{wrong}"
            );
        }
    }

    #[test]
    fn null_is_not_taken_for_a_default() {
        for (document, field) in [
            (
                r#"{"then": [{"add": "a", "delta": null}]}"#,
                "then[0].delta",
            ),
            (
                r#"{"else": [{"put": "a", "value": "", "lease": null}]}"#,
                "else[0].lease",
            ),
            (
                r#"{"if": [{"key": "a", "value": "", "is": null}]}"#,
                "if[0].is",
            ),
            (
                r#"{"then": [{"delete": "a", "prefix": null}]}"#,
                "then[0].prefix",
            ),
        ] {
            let why = TransactionDocument::parse(document.as_bytes()).expect_err(document);
            assert!(why.starts_with(field) && why.contains("null"), "{why}");
        }
    }

    #[test]
    fn absent_is_compared_like_any_target() {
        for (fields, comparison) in [
            (r#""absent": true, "is": "!=""#, Comparison::NotEqual),
            (r#""absent": false"#, Comparison::NotEqual),
            (r#""absent": false, "is": "==""#, Comparison::NotEqual),
            (r#""absent": false, "is": "!=""#, Comparison::Equal),
        ] {
            let document = format!(r#"{{"if": [{{"key": "a", {fields}}}]}}"#);
            let read = TransactionDocument::parse(document.as_bytes()).expect(fields);
            assert_eq!(read.conditions[0].comparison, comparison, "{fields}");
        }
    }
}
