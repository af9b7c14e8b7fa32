//! Names that may stand in a topic, and the metric beside them.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// The destination in a topic that means every node. No node may have this name.
pub(crate) const ALL: &str = "all";

/// The prefix of all clients' names.
pub const CLIENT_PREFIX: &str = "client-";

/// The longest name of a node, a cluster or a prefix level, in bytes.
pub const MAX_NAME: usize = 64;

/// The name of a node or a cluster, which is used as one level of an MQTT topic.
///
/// It has 1 to 64 ASCII letters, digits, `.`, `_` and `-`, and begins with a letter or digit. That excludes the
/// characters that are special in MQTT, and `:`, which node-raft-over-mqtt 1.2.1 uses as a separator. The name `all` is
/// reserved for broadcasts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

/// The reason why a text is not a valid [`Name`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// It is empty.
    #[error("a name must not be empty")]
    Empty,
    /// It is too long.
    #[error("a name has at most {MAX_NAME} bytes, this one has {0}")]
    TooLong(usize),
    /// It contains this forbidden character.
    #[error("a name holds only ASCII letters, digits, '.', '_' and '-', not {0:?}")]
    Character(char),
    /// It begins with a character other than a letter or digit.
    #[error("a name begins with a letter or a digit, not {0:?}")]
    First(char),
    /// It is `all`, which is reserved for broadcasts.
    #[error("{ALL:?} means every node and is no name")]
    Reserved,
}

impl Name {
    /// Validates a name.
    ///
    /// # Errors
    /// Returns the rule that the text breaks.
    pub fn new(text: &str) -> Result<Name, NameError> {
        let first = text.chars().next().ok_or(NameError::Empty)?;
        if text.len() > MAX_NAME {
            return Err(NameError::TooLong(text.len()));
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if let Some(bad) = text.chars().find(|c| !allowed(*c)) {
            return Err(NameError::Character(bad));
        }
        if !first.is_ascii_alphanumeric() {
            return Err(NameError::First(first));
        }
        if text == ALL {
            return Err(NameError::Reserved);
        }
        Ok(Name(text.into()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// By text, which is ordered as names are.
impl Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::str::FromStr for Name {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Name, NameError> {
        Name::new(text)
    }
}

/// A finite number that ranks a node as leader. The lowest is preferred.
///
/// The default is an unset metric, which reads as 0 and is worse than any that is set. For compatibility with older
/// nodes, an unset metric is sent as 0, and a metric of 0 as -0.
#[derive(Clone, Copy, Debug, Default)]
pub struct Metric(f64);

/// The error for a metric that is NaN or infinite.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
#[error("a metric is a finite number, not {0}")]
pub struct MetricError(f64);

impl Metric {
    /// The metric of a node that has stepped down. It ranks behind ordinary and unset metrics.
    pub const STEPPED_DOWN: Metric = Metric(1e307);

    /// Published by a node whose work has failed. It is worse than [`Metric::STEPPED_DOWN`].
    pub const FAILED: Metric = Metric(1e308);

    /// The rank of a node without work, between the two above. Only a node that lacks some of the work publishes it.
    #[doc(hidden)]
    pub const IDLE: Metric = Metric(5e307);

    /// Validates a metric.
    ///
    /// # Errors
    /// Fails if it is NaN or infinite.
    pub fn new(value: f64) -> Result<Metric, MetricError> {
        Metric::received(if value == 0.0 { -0.0 } else { value })
    }

    /// A metric as another node sent it.
    #[doc(hidden)]
    pub fn received(value: f64) -> Result<Metric, MetricError> {
        match value.is_finite() {
            true => Ok(Metric(value)),
            false => Err(MetricError(value)),
        }
    }

    /// The number as it is sent to other nodes.
    #[doc(hidden)]
    pub fn sent(self) -> f64 {
        self.0
    }

    /// Returns the number, which is 0 for an unset metric.
    pub fn value(self) -> f64 {
        // -0 becomes 0.
        self.0 + 0.0
    }

    /// Whether the metric was set.
    pub fn is_set(self) -> bool {
        self.0.to_bits() != 0
    }

    /// Returns the meaning of a reserved metric: "stepped down", "lacks work" or "failed".
    pub fn meaning(self) -> Option<&'static str> {
        let reserved = [
            (Metric::STEPPED_DOWN, "stepped down"),
            (Metric::IDLE, "lacks work"),
            (Metric::FAILED, "failed"),
        ];
        reserved
            .into_iter()
            .find_map(|(metric, word)| (self == metric).then_some(word))
    }

    /// By how much `other` is better. The difference between two classes is infinite.
    #[doc(hidden)]
    pub fn behind(self, other: Metric) -> f64 {
        match self.class().cmp(&other.class()) {
            std::cmp::Ordering::Greater => f64::INFINITY,
            std::cmp::Ordering::Less => f64::NEG_INFINITY,
            std::cmp::Ordering::Equal => self.value() - other.value(),
        }
    }

    /// Orders the kinds of metric, best first.
    fn class(self) -> u8 {
        match self.0 {
            value if value == Metric::FAILED.0 => 4,
            value if value == Metric::IDLE.0 => 3,
            value if value == Metric::STEPPED_DOWN.0 => 2,
            _ => u8::from(!self.is_set()),
        }
    }
}

impl PartialEq for Metric {
    fn eq(&self, other: &Metric) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Metric {}

impl PartialOrd for Metric {
    fn partial_cmp(&self, other: &Metric) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Metric {
    fn cmp(&self, other: &Metric) -> std::cmp::Ordering {
        let by_number = || self.0.total_cmp(&other.0);
        self.class().cmp(&other.class()).then_with(by_number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let long = "x".repeat(MAX_NAME + 1);
        let cases: &[(&str, Result<(), NameError>)] = &[
            ("gw-1", Ok(())),
            ("Plant_A.cell-7", Ok(())),
            ("", Err(NameError::Empty)),
            (&long, Err(NameError::TooLong(MAX_NAME + 1))),
            ("a:b", Err(NameError::Character(':'))),
            ("a/b", Err(NameError::Character('/'))),
            ("+", Err(NameError::Character('+'))),
            ("#", Err(NameError::Character('#'))),
            ("$SYS", Err(NameError::Character('$'))),
            ("-x", Err(NameError::First('-'))),
            ("gäb", Err(NameError::Character('ä'))),
            ("a\0", Err(NameError::Character('\0'))),
            ("all", Err(NameError::Reserved)),
            ("all-1", Ok(())),
        ];
        for (text, expected) in cases {
            assert_eq!(Name::new(text).map(|_| ()), *expected, "{text:?}");
        }
    }

    #[test]
    fn metrics_are_finite_and_ordered() {
        assert!(Metric::new(f64::NAN).is_err());
        assert!(Metric::new(f64::INFINITY).is_err());
        assert_eq!(Metric::new(-0.0), Metric::new(0.0));
        assert!(Metric::new(-1.0).unwrap() < Metric::new(0.5).unwrap());
        assert!(Metric::new(0.0).unwrap() < Metric::new(f64::MIN_POSITIVE).unwrap());
    }

    #[test]
    fn a_metric_that_is_set_is_better_than_none() {
        let none = Metric::default();
        for value in [-1.0, 0.0, 10.0, f64::MAX] {
            let set = Metric::new(value).unwrap();
            assert!(set < none && set != none, "{value}");
            assert_eq!(none.behind(set), f64::INFINITY);
            assert_eq!(set.behind(none), f64::NEG_INFINITY);
            assert_eq!(Metric::received(set.sent()), Ok(set), "as others read it");
        }
        assert_eq!(Metric::received(none.sent()), Ok(none));
        assert_eq!(none.behind(none), 0.0);
        let zero = Metric::new(0.0).unwrap();
        assert!(zero.value().is_sign_positive(), "people see no -0");
        assert_eq!(
            (none.value(), zero.sent()),
            (0.0, 0.0),
            "to older builds both are 0"
        );
    }
}
