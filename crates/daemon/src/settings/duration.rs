//! Durations as the command line and the configuration file spell them: `500ms`, `8s`, `1h30m`.
//!
//! Our own few lines: `humantime` also takes months (`1M` beside `1m`), and it is one dependency more on a
//! router.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// A [`Duration`] that is written with its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub Duration);

/// The units, and how many milliseconds each has.
const UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];

/// A text that is no duration.
#[derive(Debug, PartialEq, Eq)]
pub struct SpanError(String);

impl fmt::Display for SpanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SpanError(text) = self;
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        match is_number && text.len() < 20 {
            true => write!(
                f,
                "{text} has no unit: write {text}ms, {text}s, {text}m, {text}h or {text}d"
            ),
            false => write!(
                f,
                "{text:?} is not a duration: write whole numbers with a unit (ms, s, m, h, d), as in 500ms, 8s \
                 or 1h30m"
            ),
        }
    }
}

impl std::error::Error for SpanError {}

impl FromStr for Span {
    type Err = SpanError;

    fn from_str(text: &str) -> Result<Span, SpanError> {
        let wrong = || SpanError(text.trim().to_owned());
        let spelled = text.to_ascii_lowercase();
        let mut rest = spelled.trim();
        let mut total: u64 = 0;
        while !rest.is_empty() {
            let (number, after) = split_where(rest, |c| !c.is_ascii_digit());
            let (unit, after) = split_where(after.trim_start(), |c| !c.is_ascii_lowercase());
            let number: u64 = number.parse().map_err(|_| wrong())?;
            let known = UNITS.iter().find(|(name, _)| *name == unit);
            let (_, milliseconds_each) = known.ok_or_else(wrong)?;
            let milliseconds = number.checked_mul(*milliseconds_each);
            let sum = milliseconds.and_then(|milliseconds| total.checked_add(milliseconds));
            total = sum.ok_or_else(wrong)?;
            rest = after.trim_start();
        }
        match spelled.trim().is_empty() {
            true => Err(wrong()),
            false => Ok(Span(Duration::from_millis(total))),
        }
    }
}

/// Splits before the first character that `ends` it.
fn split_where(text: &str, ends: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(ends).unwrap_or(text.len()))
}

/// In a form that `from_str` accepts.
impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.subsec_millis() {
            0 => write!(f, "{}s", self.0.as_secs()),
            _ => write!(f, "{}ms", self.0.as_millis()),
        }
    }
}

/// From a text; a bare number is answered with the units that it lacks.
impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        struct Written;
        impl Visitor<'_> for Written {
            type Value = Span;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration with its unit, as in \"8s\"")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Span, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Span, E> {
                Err(E::custom(SpanError(number.to_string())))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Span, E> {
                Err(E::custom(SpanError(number.to_string())))
            }
        }
        deserializer.deserialize_any(Written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_and_a_unit_make_a_duration() {
        let table = [
            ("500ms", Some(500)),
            ("8s", Some(8_000)),
            ("2m", Some(120_000)),
            ("0s", Some(0)),
            ("1h", Some(3_600_000)),
            ("2d", Some(172_800_000)),
            ("1h30m", Some(5_400_000)),
            ("1h 30m", Some(5_400_000)),
            (" 8 S\n", Some(8_000)),
            ("", None),
            (" ", None),
            ("8", None),
            ("8s5", None),
            ("s", None),
            ("-1s", None),
            ("1.5s", None),
            ("1w", None),
            ("1µs", None),
            ("18446744073709551615m", None),
            ("18446744073709551615ms1ms", None),
            ("18446744073709551616ms", None),
        ];
        for (text, milliseconds) in table {
            let expected = milliseconds.map(|ms| Span(Duration::from_millis(ms)));
            assert_eq!(text.parse().ok(), expected, "{text:?}");
        }
    }

    #[test]
    fn a_bare_number_is_answered_with_the_units() {
        for text in ["timeout = 8", "timeout = '8'"] {
            let read: Result<std::collections::BTreeMap<String, Span>, _> = toml::from_str(text);
            let message = read.unwrap_err().to_string();
            assert!(
                message.contains("8 has no unit: write 8ms, 8s"),
                "{message}"
            );
        }
        let message = "soon".parse::<Span>().unwrap_err().to_string();
        assert!(message.contains("ms, s, m, h, d"), "{message}");
    }
}
