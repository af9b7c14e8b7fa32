//! Whether a cluster is well, and the page that `mqraft status` prints: the nodes, the problems that they
//! report, and the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, IsTerminal};

use raft_over_mqtt::{AgreedMembers, AgreedRole, NodeStatus};

use crate::output;
use crate::status::survival::Survival;

/// The width of the page.
const WIDTH: usize = 80;

/// The answers of the nodes.
pub(crate) struct Answers<'a> {
    pub(crate) statuses: &'a [NodeStatus],
    pub(crate) leader: Option<&'a str>,
    /// The voters that nodes wait for at the first start, by node.
    pub(crate) not_formed: &'a BTreeMap<String, Vec<String>>,
    /// The faults of services, each with its remedy.
    pub(crate) service_problems: &'a [String],
    /// The voters that look offline, but are online with another cluster key.
    pub(crate) with_other_key: &'a [String],
    /// The voters that have not answered, although a node has a direct path to them.
    pub(crate) without_broker: &'a [&'a str],
    pub(crate) survival: &'a Survival<'a>,
}

impl Answers<'_> {
    /// Whether the cluster is well.
    pub(crate) fn verdict(&self) -> Verdict {
        let (voters, mut offline) = voters(self.statuses);
        offline.retain(|name| !self.without_broker.contains(name));
        let health = Health {
            leader: self.leader,
            is_exclusive: self.statuses.iter().any(|status| status.is_leader),
            voters: voters.len(),
            offline: &offline,
            without_broker: self.without_broker,
            waits: self.not_formed.iter().next(),
            has_problems: self.statuses.iter().any(|status| status.trouble.is_some()),
            nodes: self.statuses.len(),
            has_tiebreaker: self.survival.has_tiebreaker,
        };
        let mut verdict = health.verdict();
        if !self.with_other_key.is_empty() {
            verdict.reason += &format!(
                "; the broker has {} online with another cluster key: give all machines the same key file",
                self.with_other_key.join(" and ")
            );
        }
        if self.service_problems.is_empty() || verdict.condition == Condition::Down {
            return verdict;
        }
        Verdict {
            condition: Condition::Degraded,
            reason: format!("{}; {}", self.service_problems.join("; "), verdict.reason),
        }
    }
}

/// All voters, and those of them that are offline.
pub(crate) fn voters(statuses: &[NodeStatus]) -> (BTreeSet<&str>, Vec<&str>) {
    let newest = statuses.iter().max_by_key(|status| status.applied_index);
    let voters: BTreeSet<&str> = newest
        .iter()
        .flat_map(|status| status.voters.iter().map(String::as_str))
        .collect();
    let votes = |status: &&NodeStatus| voters.contains(&*status.node) && can_vote(status);
    let online = statuses.iter().filter(votes);
    let online: BTreeSet<&str> = online.map(|status| &*status.node).collect();
    let offline = voters.difference(&online).copied().collect();
    (voters, offline)
}

/// Whether a node with the name of a voter can vote: one that lost its disk is starting or a learner, and one whose
/// disk hangs is stalled.
pub(crate) fn can_vote(status: &NodeStatus) -> bool {
    !matches!(status.role.as_str(), "learner" | "starting" | "stalled")
}

/// The page. `agreed` tells learners from observers, where it is known.
pub(crate) fn page(answers: &Answers<'_>, agreed: Option<&AgreedMembers>) -> String {
    let Answers {
        statuses, leader, ..
    } = answers;
    let (_, offline) = voters(statuses);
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
            "leader" if *leader != Some(&status.node) => "leader (old)",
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
    rows.extend(statuses.iter().map(row));
    rows.extend(offline.iter().map(|name| {
        let role = match answers.without_broker.contains(name) {
            true => "no answer",
            false => "offline",
        };
        vec![(*name).to_owned(), role.to_owned()]
    }));
    let mut page = output::table(&rows);
    // For a script the last line is all that it says.
    let width = match io::stdout().is_terminal() {
        true => WIDTH,
        false => usize::MAX,
    };
    if let Some(note) = mixed_versions(statuses) {
        page = page + "\n" + &wrapped(&output::field(note), width);
    }
    for problem in problems(statuses) {
        page = page + "\n" + &wrapped(&problem, width);
    }
    let verdict = answers.verdict();
    if verdict.condition != Condition::Down {
        page = page + "\n" + &wrapped(&answers.survival.line(), width);
    }
    page + "\n" + &wrapped(&verdict.to_string(), width)
}

/// A line that says which nodes run which version, if they differ. That is usual during an upgrade, so the verdict
/// does not depend on it.
pub(crate) fn mixed_versions(statuses: &[NodeStatus]) -> Option<String> {
    let nodes = statuses.iter();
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
    match metric {
        None => "-".to_owned(),
        // A node that has stepped down has a metric of over 300 digits.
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

/// The problems that nodes report, a line each; identical reports share a line.
pub(crate) fn problems(statuses: &[NodeStatus]) -> Vec<String> {
    let mut found: Vec<(&String, Vec<&str>)> = Vec::new();
    for status in statuses {
        let Some(problem) = &status.trouble else {
            continue;
        };
        match found.iter_mut().find(|(other, _)| *other == problem) {
            Some((_, nodes)) => nodes.push(&status.node),
            None => found.push((problem, vec![&status.node])),
        }
    }
    let line = |(problem, nodes): (&String, Vec<&str>)| {
        output::field(format!("{}: {problem}", nodes.join(", ")))
    };
    found.into_iter().map(line).collect()
}

/// How well a cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// All voters are online, no node reports a problem, and no service has a fault.
    Ok,
    /// The cluster works, and something needs attention.
    Degraded,
    /// Nothing can be written.
    Down,
}

impl Condition {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Condition::Ok => "ok",
            Condition::Degraded => "degraded",
            Condition::Down => "down",
        }
    }
}

/// How well a cluster is, and why.
pub(crate) struct Verdict {
    pub(crate) condition: Condition,
    pub(crate) reason: String,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.condition.as_str(), self.reason)
    }
}

/// The facts behind the verdict.
#[derive(Clone, Copy)]
struct Health<'a> {
    leader: Option<&'a str>,
    /// The leader is certain to be the only one.
    is_exclusive: bool,
    voters: usize,
    offline: &'a [&'a str],
    without_broker: &'a [&'a str],
    /// A node that waits for voters at the first start, and those voters.
    waits: Option<(&'a String, &'a Vec<String>)>,
    has_problems: bool,
    /// How many nodes are online, with and without a vote.
    nodes: usize,
    has_tiebreaker: bool,
}

impl Health<'_> {
    fn verdict(&self) -> Verdict {
        let (condition, reason) = self.judge();
        Verdict { condition, reason }
    }

    fn judge(&self) -> (Condition, String) {
        let (voters, offline) = (self.voters, self.offline.join(", "));
        let online = voters - self.offline.len();
        let quorum = voters / 2 + 1;
        let count = format!("{online} of {voters} voters online");
        if voters == 0 && self.leader.is_none() {
            let starting = || "no node has finished starting; writes are unavailable".to_owned();
            return (
                Condition::Down,
                self.waits.map_or_else(starting, not_formed),
            );
        }
        if online < quorum {
            let reason = format!("no quorum, {count}; writes are unavailable");
            return (Condition::Down, reason);
        }
        let Some(leader) = self.leader else {
            let reason = format!("no leader, {count}; writes are unavailable");
            return (Condition::Down, reason);
        };
        if !self.offline.is_empty() {
            let outlook = match online == quorum {
                true => "; if another voter fails, writes stop",
                false => "",
            };
            let reason = format!("{offline} offline, {count}, {leader} is leader{outlook}");
            return (Condition::Degraded, reason);
        }
        if !self.without_broker.is_empty() {
            let reason = format!(
                "no answer from {}, in spite of a direct path: check the connection to the broker there; {leader} is leader, {count}",
                self.without_broker.join(" and ")
            );
            return (Condition::Degraded, reason);
        }
        if self.has_problems {
            let reason = format!("nodes report problems; {leader} is leader, {count}");
            return (Condition::Degraded, reason);
        }
        if self.has_tiebreaker && voters == 1 {
            let reason = format!(
                "{leader} is leader without the other machine of its pair; if it fails, writes stop"
            );
            return (Condition::Degraded, reason);
        }
        if !self.is_exclusive {
            let reason =
                format!("{leader} is leader, but not yet exclusively (is_leader); {count}");
            return (Condition::Degraded, reason);
        }
        let outlook = self.outlook();
        (
            Condition::Ok,
            format!("{leader} is leader, {count}{outlook}"),
        )
    }

    /// The remedy for a cluster of several nodes that cannot lose any voter.
    fn outlook(&self) -> String {
        let voter = match self.voters {
            _ if self.has_tiebreaker => return String::new(),
            1 if self.nodes > 1 => "it",
            2 => "either",
            _ => return String::new(),
        };
        let remedy = match (self.nodes, self.voters) {
            (..=2, 1) => {
                "start a third node, or a witness (`mqraft witness --auto`, with the flags of this command). In a cluster founded with --auto they get votes by themselves, in others by `mqraft member add`"
            }
            (..=2, _) => {
                "start a third node, or a witness (`mqraft witness`, with the flags of this command), and give it a vote: `mqraft member add NODE`, with --witness for a witness"
            }
            (_, 1) => {
                "two more nodes need a vote (`mqraft member add NODE`; in a cluster that was founded with --auto they get it by themselves)"
            }
            _ => {
                "a third node needs a vote (`mqraft member add NODE`; in a cluster that was founded with --auto it gets it by itself)"
            }
        };
        format!("; if {voter} fails, writes stop: {remedy}")
    }
}

/// Why there is no cluster yet, in the words of every command.
pub(crate) fn not_formed((node, missing): (&String, &Vec<String>)) -> String {
    match missing.is_empty() {
        true => format!("the cluster is not formed yet: {node} waits for other nodes"),
        false => format!(
            "the cluster is not formed yet: {node} waits for {}; its first start needs all voters",
            missing.join(", ")
        ),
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
    fn the_last_line_says_whether_all_is_well() {
        let well = Health {
            leader: Some("a"),
            is_exclusive: true,
            voters: 3,
            offline: &[],
            without_broker: &[],
            waits: None,
            has_problems: false,
            nodes: 3,
            has_tiebreaker: false,
        };
        let verdict = well.verdict().to_string();
        assert_eq!(verdict, "ok: a is leader, 3 of 3 voters online");
        let waits = ("a".to_owned(), vec!["b".to_owned(), "c".to_owned()]);
        let table = [
            (
                Health {
                    voters: 2,
                    nodes: 2,
                    ..well
                },
                "ok: a is leader, 2 of 2 voters online; if either fails, writes stop: start a third node, or a witness (`mqraft witness`, with the flags of this command), and give it a vote: `mqraft member add NODE`, with --witness for a witness",
            ),
            (
                Health {
                    voters: 1,
                    nodes: 2,
                    ..well
                },
                "ok: a is leader, 1 of 1 voters online; if it fails, writes stop: start a third node, or a witness (`mqraft witness --auto`, with the flags of this command). In a cluster founded with --auto they get votes by themselves, in others by `mqraft member add`",
            ),
            (
                Health { voters: 1, ..well },
                "ok: a is leader, 1 of 1 voters online; if it fails, writes stop: two more nodes need a vote (`mqraft member add NODE`; in a cluster that was founded with --auto they get it by themselves)",
            ),
            (
                Health {
                    voters: 1,
                    nodes: 1,
                    has_tiebreaker: true,
                    ..well
                },
                "degraded: a is leader without the other machine of its pair; if it fails, writes stop",
            ),
            (
                Health { voters: 2, ..well },
                "ok: a is leader, 2 of 2 voters online; if either fails, writes stop: a third node needs a vote (`mqraft member add NODE`; in a cluster that was founded with --auto it gets it by itself)",
            ),
            (
                Health {
                    voters: 1,
                    nodes: 1,
                    ..well
                },
                "ok: a is leader, 1 of 1 voters online",
            ),
            (
                Health {
                    offline: &["c"],
                    ..well
                },
                "degraded: c offline, 2 of 3 voters online, a is leader; if another voter fails, writes stop",
            ),
            (
                Health {
                    offline: &["b", "c"],
                    ..well
                },
                "down: no quorum, 1 of 3 voters online; writes are unavailable",
            ),
            (
                Health {
                    leader: None,
                    ..well
                },
                "down: no leader, 3 of 3 voters online; writes are unavailable",
            ),
            (
                Health {
                    leader: None,
                    voters: 0,
                    ..well
                },
                "down: no node has finished starting; writes are unavailable",
            ),
            (
                Health {
                    leader: None,
                    voters: 0,
                    waits: Some((&waits.0, &waits.1)),
                    ..well
                },
                "down: the cluster is not formed yet: a waits for b, c; its first start needs all voters",
            ),
            (
                Health {
                    has_problems: true,
                    ..well
                },
                "degraded: nodes report problems; a is leader, 3 of 3 voters online",
            ),
        ];
        for (health, verdict) in table {
            assert_eq!(health.verdict().to_string(), verdict);
        }
    }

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
