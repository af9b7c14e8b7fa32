//! What a node's owner says of it beside its name: where it stands, what it can do.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::map_of;

/// How many tags a node has at most.
pub const MAX_TAGS: usize = 16;

/// The longest key of a tag, in bytes.
pub const MAX_TAG_KEY: usize = 64;

/// The longest value of a tag, in bytes.
pub const MAX_TAG_VALUE: usize = 256;

/// Key-value pairs that describe a node, and that other nodes see in its presence.
///
/// A node can have 16 tags. Keys have 1 to 64 bytes and values up to 256, without control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    try_from = "BTreeMap<String, String>",
    into = "BTreeMap<String, String>"
)]
pub struct Tags(Arc<BTreeMap<String, String>>);

/// The reason why [`Tags`] are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TagError {
    /// There are more than 16 tags.
    #[error("a node has at most {MAX_TAGS} tags, not {0}")]
    TooMany(usize),
    /// A key is empty or too long.
    #[error("the key of a tag has 1 to {MAX_TAG_KEY} bytes, {0:?} has not")]
    Key(String),
    /// A value is too long.
    #[error("the value of tag {0} has more than {MAX_TAG_VALUE} bytes")]
    Value(String),
    /// A key or value contains a control character.
    #[error("tag {0:?} holds a control character")]
    Control(String),
}

impl Tags {
    /// Validates tags. If a key occurs twice, its last value is used.
    ///
    /// # Errors
    /// Returns the limit that was exceeded.
    pub fn new<K, V>(tags: impl IntoIterator<Item = (K, V)>) -> Result<Tags, TagError>
    where
        K: Into<String>,
        V: Into<String>,
    {
        let pairs = tags
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()));
        map_of(pairs).try_into()
    }

    /// Returns the value of a tag.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Iterates over the tags, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns whether there are no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Tags> for BTreeMap<String, String> {
    fn from(tags: Tags) -> Self {
        Arc::unwrap_or_clone(tags.0)
    }
}

impl TryFrom<BTreeMap<String, String>> for Tags {
    type Error = TagError;

    fn try_from(tags: BTreeMap<String, String>) -> Result<Tags, TagError> {
        if tags.len() > MAX_TAGS {
            return Err(TagError::TooMany(tags.len()));
        }
        for (key, value) in &tags {
            if key.is_empty() || key.len() > MAX_TAG_KEY {
                return Err(TagError::Key(key.clone()));
            }
            if value.len() > MAX_TAG_VALUE {
                return Err(TagError::Value(key.clone()));
            }
            if key.chars().chain(value.chars()).any(char::is_control) {
                return Err(TagError::Control(key.clone()));
            }
        }
        Ok(Tags(Arc::new(tags)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_bounded() {
        let many = |n: usize| Tags::new((0..n).map(|n| (format!("k{n}"), "v")));
        assert!(many(MAX_TAGS).is_ok());
        assert_eq!(many(MAX_TAGS + 1), Err(TagError::TooMany(MAX_TAGS + 1)));
        let one = |key: &str, value: &str| Tags::new([(key, value)]);
        let long = "x".repeat(MAX_TAG_VALUE + 1);
        assert!(one(&long[..MAX_TAG_KEY], &long[1..]).is_ok());
        assert!(matches!(one("", "v"), Err(TagError::Key(_))));
        assert!(matches!(one(&long[..65], "v"), Err(TagError::Key(_))));
        assert!(matches!(one("k", &long), Err(TagError::Value(_))));
        assert!(matches!(one("k", "two\nlines"), Err(TagError::Control(_))));
        assert!(serde_json::from_str::<Tags>(r#"{"":"v"}"#).is_err());
    }

    #[test]
    fn the_last_value_of_a_key_counts() {
        let tags = Tags::new([("zone", "a"), ("zone", "b"), ("arch", "arm")]).unwrap();
        let pairs: Vec<_> = tags.iter().collect();
        assert_eq!(pairs, [("arch", "arm"), ("zone", "b")]);
        assert_eq!(tags.get("zone"), Some("b"));
    }
}
