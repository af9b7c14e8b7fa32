//! Compares topic filters with each other and with topics.

use mqtt::ordered::CallError;

use super::message::{call_error, check_characters};
use crate::error::Result;

pub(crate) fn check(filter: &str) -> Result<()> {
    check_characters(filter)?;
    match mqtt::is_topic_filter(filter) {
        true => Ok(()),
        false => Err(call_error(
            CallError::InvalidFilter(filter.to_owned()),
            filter,
        )),
    }
}

/// Whether a broker may deliver `topic` for this filter. RabbitMQ turns dots into slashes.
pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    covers(filter, topic) || filter.contains('.') && covers(&filter.replace('.', "/"), topic)
}

/// Whether `wide` matches every topic that `narrow` matches.
pub(crate) fn covers(wide: &str, narrow: &str) -> bool {
    compare(wide, narrow, false)
}

/// Whether some topic matches both filters.
pub(crate) fn overlap(one: &str, other: &str) -> bool {
    compare(one, other, true)
}

/// The wildcards of `other` count only if the comparison `is_symmetric`.
fn compare(one: &str, other: &str, is_symmetric: bool) -> bool {
    let (one, other) = (without_group(one), without_group(other));
    // No wildcard matches a leading `$` [MQTT-4.7.2-1].
    if one.starts_with('$') != other.starts_with('$') {
        return false;
    }
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (None, None) => return true,
            (_, Some("#")) => return is_symmetric,
            (Some(a), Some(b)) if a == b || a == "+" || is_symmetric && b == "+" => {}
            _ => return false,
        }
    }
}

/// Whether the filter asks for a shared subscription.
pub(crate) fn is_shared(filter: &str) -> bool {
    without_group(filter).len() < filter.len()
}

/// Removes the prefix of a shared subscription, which on EMQX can also be `$queue/`.
fn without_group(filter: &str) -> &str {
    let shared = filter
        .strip_prefix("$share/")
        .and_then(|rest| rest.split_once('/'));
    shared.map_or(filter.trim_prefix("$queue/"), |(_, filter)| filter)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(levels: &[&str], depth: usize) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|it| it.to_string()).collect();
        if depth > 1 {
            for rest in paths(levels, depth - 1) {
                all.extend(levels.iter().map(|level| format!("{level}/{rest}")));
            }
        }
        all.retain(|path| mqtt::is_topic_filter(path));
        all
    }

    #[test]
    fn comparisons_agree_with_trying_every_topic() {
        let (topics, filters) = (paths(&["a", "b", "c"], 4), paths(&["a", "b", "+", "#"], 3));
        for one in &filters {
            let matching = Vec::from_iter(topics.iter().filter(|it| mqtt::topic_matches(it, one)));
            assert!(
                topics
                    .iter()
                    .all(|it| matches(one, it) == matching.contains(&it))
            );
            for other in &filters {
                let shared = matching
                    .iter()
                    .filter(|it| mqtt::topic_matches(it, other))
                    .count();
                assert_eq!(overlap(one, other), shared > 0, "{one} {other}");
                assert!(
                    !covers(other, one) || shared == matching.len(),
                    "{one} {other}"
                );
            }
        }
        assert!(matches("$SYS/#", "$SYS/uptime") && !matches("#", "$SYS/uptime"));
        assert!(matches("$queue/a/+", "a/b"));
        assert!(matches("$share/group/a/+", "a/b") && matches("v1.2/+", "v1/2/a"));
    }
}
