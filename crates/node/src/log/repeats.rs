//! A bound on lines of one kind: a node that flaps for a night must not fill the disk with its log.

use std::time::Duration;

use litemap::LiteMap;
use raft::Time;

/// The period in which lines of one kind are counted.
const PERIOD: Duration = Duration::from_mins(10);

/// How many lines of one kind a period has.
const MAX_LINES: u32 = 30;

/// How many kinds are counted; lines of further kinds count as one.
const MAX_KINDS: usize = 256;

/// Counts lines by kind.
#[derive(Debug, Default)]
pub(super) struct Repeats(LiteMap<String, Count>);

#[derive(Debug)]
struct Count {
    since: Time,
    lines: u32,
}

impl Repeats {
    /// The message as it is to be logged, if it is.
    pub(super) fn bounded(&mut self, kind: &str, message: &str, now: Time) -> Option<String> {
        let is_known = self.0.contains_key(kind);
        let kind = if is_known || self.0.len() < MAX_KINDS {
            kind
        } else {
            ""
        };
        let fresh = || Count {
            since: now,
            lines: 0,
        };
        let count = self.0.entry(kind.to_owned()).or_insert_with(fresh);
        let mut suppressed = 0;
        if now.since(count.since) >= PERIOD {
            suppressed = count.lines.saturating_sub(MAX_LINES);
            *count = fresh();
        }
        count.lines = count.lines.saturating_add(1);
        match count.lines {
            1 if suppressed > 0 => {
                Some(format!("{message} ({suppressed} similar lines suppressed)"))
            }
            MAX_LINES => Some(format!(
                "{message} (line {MAX_LINES} of its kind within {} minutes: further ones are suppressed for a while)",
                PERIOD.as_secs() / 60
            )),
            lines => (lines < MAX_LINES).then(|| message.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A voter that goes and comes back every ten seconds for a day.
    #[test]
    fn a_day_of_flapping_fills_no_log() {
        let mut repeats = Repeats::default();
        let lines = (0..8_640).filter_map(|nth| {
            let now = Time(0) + Duration::from_secs(10) * nth;
            repeats.bounded("voter gw-3", "voter gw-3 is offline", now)
        });
        let lines: Vec<String> = lines.collect();
        assert_eq!(lines[0], "voter gw-3 is offline");
        assert!(
            lines[29].contains("suppressed for a while"),
            "{}",
            lines[29]
        );
        assert!(
            lines[30].contains("(30 similar lines suppressed)"),
            "{}",
            lines[30]
        );
        assert!(lines.len() <= 144 * 30, "{}", lines.len());
        let other = repeats.bounded("voter gw-2", "voter gw-2 is offline", Time(0));
        assert!(other.is_some(), "each kind has its own bound");
    }
}
