//! Numbers, times and ranges of keys as another language gives and takes them.

use std::time::Duration;

use integrations::Data;
use raft_over_mqtt::kv::KeyRange;
use serde::de::{self, Deserialize, Deserializer};
use serde::ser::{Serialize, Serializer};

/// A whole number that may lie beyond those that JavaScript's numbers tell apart; a bigint there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sum(pub i64);

impl Serialize for Sum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.unsigned_abs() < 1 << 53 {
            true => serializer.serialize_i64(self.0),
            false => serializer.serialize_i128(self.0.into()),
        }
    }
}

/// A time in milliseconds; fractions are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Millis(pub Duration);

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Millis, D::Error> {
        let millis = f64::deserialize(deserializer)?;
        let time = Duration::try_from_secs_f64(millis / 1_000.0);
        time.map(Millis)
            .map_err(|_| de::Error::custom(format!("{millis} is no length of time")))
    }
}

/// The keys that are meant: one, or many.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "the keys are one key, or named by `prefix`, or by `from` and `to`"
)]
pub enum Range {
    /// One, by its name alone.
    Name(Data),
    /// One.
    Key {
        /// The key.
        key: Data,
    },
    /// All keys with a prefix.
    Prefix {
        /// The beginning.
        prefix: Data,
    },
    /// From one on.
    Interval {
        /// The first.
        from: Data,
        /// The first beyond; none: all that follow.
        to: Option<Data>,
    },
}

impl From<Range> for KeyRange {
    fn from(range: Range) -> KeyRange {
        match range {
            Range::Name(key) | Range::Key { key } => KeyRange::Key(key.0),
            Range::Prefix { prefix } => KeyRange::Prefix(prefix.0),
            Range::Interval { from, to } => KeyRange::Interval {
                from: from.0,
                to: to.map(|to| raft_over_mqtt::kv::Value(to.0)),
            },
        }
    }
}
