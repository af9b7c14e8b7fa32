//! The end of the page that `mqraft status` prints: the nodes, the problems, and the verdict.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use raft_over_mqtt::admin::{Absence, ClusterFacts, ClusterVerdict, NodeStatus};
use raft_over_mqtt::presence::{AgreedMembers, AgreedRole};
use serde_json::{Value, json};

use crate::output;

/// The width of the page.
const WIDTH: usize = 80;

/// The page. `agreed` tells learners from observers, where it is known.
pub(crate) fn page(
    facts: &ClusterFacts,
    verdict: &ClusterVerdict,
    agreed: Option<&AgreedMembers>,
) -> String {
    let head = [
        "node",
        "role",
        "term",
        "metric",
        "applied",
        "is_leader",
        "version",
    ];
    let row = |status: &NodeStatus| {
        let role = match status.role.as_str() {
            "leader" if facts.leader.as_ref() != Some(&status.node) => "leader (old)",
            "learner" => without_a_vote(status, agreed),
            role => role,
        };
        let is_leader = if status.is_leader { "yes" } else { "no" };
        let cells = [
            status.node.clone(),
            role.to_owned(),
            status.term.to_string(),
            shown_metric(status.metric_if_set()),
            status.applied_index.to_string(),
            is_leader.to_owned(),
            status.version.clone(),
        ];
        cells.to_vec()
    };
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(facts.nodes.iter().map(|node| row(&node.status)));
    let mut absent = facts.voters().absent;
    let other_key = facts.other_key.iter().map(String::as_str);
    absent.extend(Vec::from_iter(other_key.filter(|it| !absent.contains(it))));
    rows.extend(absent.into_iter().map(|name| {
        let role = match facts.absence(name) {
            Absence::OtherKey => "other key",
            Absence::NoAnswer => "no answer",
            Absence::Stopped | Absence::Offline => "offline",
        };
        vec![name.to_owned(), role.to_owned()]
    }));
    let lines = mixed_versions(facts).into_iter();
    let lines = lines.chain(verdict.problems.iter().map(ToString::to_string));
    let lines = lines.chain(verdict.advice.iter().map(|it| format!("note: {it}")));
    let lines = lines.chain(verdict.survival.iter().map(ToString::to_string));
    lines
        .chain([verdict.to_string()])
        .fold(output::table(&rows), |page, line| {
            page + "\n" + &fitted(&line)
        })
}

/// Makes a line printable, and wraps it for a terminal. A script gets it in one piece.
pub(crate) fn fitted(line: &str) -> String {
    let width = match io::stdout().is_terminal() {
        true => WIDTH,
        false => usize::MAX,
    };
    wrapped(&output::printable(line), width)
}

/// The line `survives` as JSON.
pub(crate) fn survives_json(verdict: &ClusterVerdict) -> Value {
    json!(verdict.survival.as_ref().map(|survival| json!({
        "loss_of": survival.may_fail,
        "unconfirmed": survival.unconfirmed,
        "at_once": survival.at_once,
        "tiebreaker": survival.by.map(|by| by.to_string()),
    })))
}

/// A line that says which nodes run which version, if they differ. That is usual during an upgrade, so the verdict
/// does not depend on it.
pub(crate) fn mixed_versions(facts: &ClusterFacts) -> Option<String> {
    let nodes = facts.nodes.iter().map(|node| &node.status);
    versions_line(nodes.map(|status| (status.node.as_str(), status.version.as_str())))
}

fn versions_line<'a>(nodes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let mut by_version: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, version) in nodes {
        by_version.entry(version).or_default().push(node);
    }
    let groups: Vec<String> = by_version
        .iter()
        .map(|(version, names)| format!("{version} on {}", names.join(", ")))
        .collect();
    (groups.len() > 1).then(|| format!("mixed versions: {}", groups.join("; ")))
}

/// A metric in a table: a node without one ranks behind all that have one, so it is no number.
pub(crate) fn shown_metric(metric: Option<f64>) -> String {
    if let Some(meaning) =
        metric.and_then(|it| raft_over_mqtt::presence::Metric::new(it).ok()?.meaning())
    {
        return meaning.to_owned();
    }
    match metric {
        None => "-".to_owned(),
        Some(metric) if metric.abs() >= 1e16 => format!("{metric:e}"),
        Some(metric) => metric.to_string(),
    }
}

fn without_a_vote(status: &NodeStatus, agreed: Option<&AgreedMembers>) -> &'static str {
    let node = agreed.and_then(|agreed| agreed.nodes.iter().find(|node| node.key == status.key));
    match node {
        Some(node) if node.role == AgreedRole::Learner => "learner",
        _ => "observer",
    }
}

/// Breaks a line between words, so that it fits; what follows is indented.
fn wrapped(text: &str, width: usize) -> String {
    let mut lines = String::new();
    let mut length = 0;
    for word in text.split(' ') {
        let word_length = word.chars().count();
        if length > 0 && length + 1 + word_length > width {
            lines.push_str("\n  ");
            length = 2;
        } else if length > 0 {
            lines.push(' ');
            length += 1;
        }
        lines.push_str(word);
        length += word_length;
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_named_only_if_they_differ() {
        assert_eq!(versions_line([("a", "0.2.0"), ("b", "0.2.0")]), None);
        let mixed = versions_line([("a", "0.2.0"), ("b", "0.1.0"), ("c", "0.2.0")]);
        assert_eq!(
            mixed.as_deref(),
            Some("mixed versions: 0.1.0 on b; 0.2.0 on a, c")
        );
    }

    #[test]
    fn a_long_line_is_broken_between_words() {
        assert_eq!(wrapped("one two three four", 9), "one two\n  three\n  four");
        assert_eq!(wrapped("short", 9), "short");
    }
}
