//! Keys as JSON Lines, for `mqraft export` and `import`:
//!
//! ```json
//! {"key":"door/1","value":"open"}
//! {"key":"door/2","ttl_ms":59000,"value_base64":"/w=="}
//! ```

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use replica::{LEASE_TTL_MS, RESERVED, key_fits, value_fits};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json};

use super::document::{not_null, text_or_base64};

/// A key and its value, as one line of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyLine {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The key's remaining lifetime in milliseconds, or `None` if it does not expire.
    pub ttl_ms: Option<u64>,
}

/// A line that cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct LineError {
    /// The line's number, from 1.
    pub line: usize,
    /// The mistake in it.
    pub why: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineForm {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    ttl_ms: Option<u64>,
    // The pairs of `list` have these, which mean nothing in another cluster.
    #[serde(rename = "created")]
    _created: Option<IgnoredAny>,
    #[serde(rename = "modified")]
    _modified: Option<IgnoredAny>,
    #[serde(rename = "version")]
    _version: Option<IgnoredAny>,
}

impl KeyLine {
    /// Encodes the line as JSON, without a line break. Text stays readable.
    pub fn to_json(&self) -> String {
        let mut fields = Map::new();
        for (name, bytes) in [("key", &self.key), ("value", &self.value)] {
            match std::str::from_utf8(bytes) {
                Ok(text) => fields.insert(name.to_owned(), text.into()),
                Err(_) => fields.insert(format!("{name}_base64"), BASE64.encode(bytes).into()),
            };
        }
        fields.extend(self.ttl_ms.map(|ms| ("ttl_ms".to_owned(), ms.into())));
        Json::Object(fields).to_string()
    }

    /// Parses all lines of a text, and skips empty ones.
    ///
    /// # Errors
    /// Reports the first line that is invalid, exceeds a limit, or repeats a key.
    pub fn parse_all(text: &str) -> Result<Vec<KeyLine>, LineError> {
        let (mut all, mut seen) = (Vec::new(), BTreeMap::new());
        for (line, text) in (1..).zip(text.lines()) {
            if text.trim().is_empty() {
                continue;
            }
            let read = KeyLine::parse(text).map_err(|why| LineError { line, why })?;
            if let Some(first) = seen.insert(read.key.clone(), line) {
                let why = format!("line {first} has the same key: remove one of them");
                return Err(LineError { line, why });
            }
            all.push(read);
        }
        Ok(all)
    }

    fn parse(text: &str) -> Result<KeyLine, String> {
        let fields: Map<String, Json> = serde_json::from_str(text).map_err(|error| {
            format!(
                r#"it is no JSON object (see column {}): each line must be one, as in {{"key":"door","value":"open"}}; `jq -c` writes them so"#,
                error.column()
            )
        })?;
        let form: LineForm = serde_path_to_error::deserialize(Json::Object(fields))
            .map_err(|error| error.to_string())?;
        let bytes = |name: &str, text: Option<String>, base64| {
            let bytes = text_or_base64(name, text.map(Bytes::from), base64)?;
            bytes.ok_or_else(|| format!("{name:?} is missing or null"))
        };
        let line = KeyLine {
            key: bytes("key", form.key, form.key_base64)?,
            value: bytes("value", form.value, form.value_base64)?,
            ttl_ms: form.ttl_ms,
        };
        line.check().map(|()| line)
    }

    /// Checks that a user may write this key.
    ///
    /// # Errors
    /// Fails if it exceeds a limit, or is reserved for the cluster.
    pub fn check(&self) -> Result<(), String> {
        let fits = key_fits(&self.key).and(value_fits(&self.value));
        fits.map_err(|excess| excess.to_string())?;
        if self.key.starts_with(RESERVED) {
            return Err("keys that begin with _/ belong to the cluster itself".to_owned());
        }
        match self.ttl_ms {
            Some(ms) if !LEASE_TTL_MS.contains(&ms) => {
                Err(format!("a time to live is 100 ms to 365 days, not {ms} ms"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back() {
        let line = |key: &'static [u8], value: &'static [u8], ttl_ms| KeyLine {
            key: key.into(),
            value: value.into(),
            ttl_ms,
        };
        let lines = [
            line(b"door", b"open\r\n\0", None),
            line(b"\xff", b"\xfe", Some(100)),
            line(b"", b"", None),
        ];
        let text: String = lines.iter().map(|it| it.to_json() + "\r\n\n").collect();
        assert_eq!(KeyLine::parse_all(&text).as_deref(), Ok(&lines[..]));
    }

    #[test]
    fn a_wrong_line_is_named() {
        let long = format!(r#"{{"key":"b","value":"{}"}}"#, "x".repeat(65_537));
        for (wrong, words) in [
            ("[]", "no JSON object"),
            ("{", "no JSON object"),
            (r#"{"key":"b","value":null}"#, "\"value\" is missing"),
            (r#"{"key":"b","value":1}"#, "value: invalid type"),
            (r#"{"key":"b","value":"","lease":7}"#, "unknown field"),
            (r#"{"key":"b","value":"","ttl_ms":null}"#, "null"),
            (r#"{"key":"b","value":"","ttl_ms":0}"#, "100 ms to"),
            (r#"{"key":"_/b","value":""}"#, "belong to the cluster"),
            (r#"{"key":"a","value":""}"#, "line 1 has the same key"),
            (&long, "at most 65536"),
        ] {
            let text = format!("{{\"key\":\"a\",\"value\":\"\",\"version\":3}}\n\n{wrong}");
            let error = KeyLine::parse_all(&text).expect_err(words);
            assert!(error.line == 3 && error.why.contains(words), "{error}");
        }
    }
}
