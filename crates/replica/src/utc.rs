//! The wall clock in words, for operators: there is no other use for a date in here.

use time::UtcDateTime;

/// Seconds since the Unix epoch as `2026-12-17 20:55:03 UTC`. Later years than 9999 are shown as its end.
pub fn utc(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    let moment = UtcDateTime::from_unix_timestamp(seconds).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second) = moment.as_hms();
    format!("{} {hour:02}:{minute:02}:{second:02} UTC", moment.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `date -u -d @SECONDS` has them.
    #[test]
    fn a_moment_is_named() {
        for (seconds, named) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (951_868_800, "2000-03-01 00:00:00 UTC"),
            (1_797_540_903, "2026-12-17 20:55:03 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(utc(seconds), named);
        }
        // A clock that was never set does no harm.
        assert!(utc(u64::MAX / 1_000_000).ends_with("UTC"));
    }
}
