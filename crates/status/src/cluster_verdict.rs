//! The one verdict on a cluster, for `mqraft status`, the dashboard, the metrics, their alerts and Home Assistant.
//!
//! An interface gathers [`ClusterFacts`], calls [`ClusterFacts::verdict`], and renders the result. It judges nothing
//! itself. A new kind of problem is a row in `ClusterFacts::outage` or `ClusterFacts::findings`.
//!
//! - `survival.rs`: which machines the cluster and its services can lose;
//! - `remedy.rs`: the remedies for the problems of a service.

mod remedy;
mod survival;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use remedy::{ago, for_shell};
use replica::map_of;
use replica::{ConsumerStatus, NodeFacts, NodeStatus, Problem, Prospects, Replica};
use survival::Site;
pub use survival::Survival;

use crate::service::ServiceStatus;

/// What is known about a cluster at one moment.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterFacts {
    /// The nodes that have answered.
    pub nodes: Vec<NodeFacts>,
    /// The leader.
    pub leader: Option<String>,
    /// The services; `None` if no majority has confirmed them.
    pub services: Option<Vec<ServiceStatus>>,
    /// The consumers, as the leader reports them. A leader from before version 0.5 reports none.
    pub consumers: Vec<ConsumerStatus>,
    /// Under which conditions each node would lead and work.
    pub prospects: BTreeMap<String, Prospects>,
    /// The nodes that wait for the first start, each with the voters that it waits for.
    pub not_formed: BTreeMap<String, Vec<String>>,
    /// The nodes that are online with another cluster key.
    pub other_key: BTreeSet<String>,
    /// The nodes that were shut down cleanly.
    pub stopped: BTreeSet<String>,
    /// Why the asker reaches no node.
    pub cut_off: Option<Problem>,
    /// There was a leader a moment ago, so an election is probably running.
    pub is_electing: bool,
}

/// How well a cluster is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Nothing needs attention.
    Ok,
    /// The cluster accepts writes, and something needs attention.
    Degraded,
    /// Nothing can be written.
    #[default]
    Down,
}

impl Level {
    /// `ok`, `degraded` or `down`.
    pub fn as_str(self) -> &'static str {
        match self {
            Level::Ok => "ok",
            Level::Degraded => "degraded",
            Level::Down => "down",
        }
    }
}

/// How well a cluster is, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterVerdict {
    /// The verdict in a word.
    pub level: Level,
    /// One short sentence, which names the most serious problem.
    pub reason: String,
    /// All problems, most serious first. Empty if the level is [`Level::Ok`].
    pub problems: Vec<Problem>,
    /// A weakness of the way the site was set up, or why the best node does not lead. It does not lower the level.
    pub advice: Option<Problem>,
    /// The losses that are survived; `None` while the cluster is down.
    pub survival: Option<Survival>,
}

impl fmt::Display for ClusterVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.level.as_str(), self.reason)
    }
}

/// A problem, with a few words for the verdict's sentence.
#[derive(PartialEq)]
struct Finding {
    headline: String,
    problem: Problem,
}

impl Finding {
    fn new(headline: String, remedy: impl Into<String>) -> Finding {
        let problem = Problem::new(&headline, remedy);
        Finding { headline, problem }
    }
}

/// The voters, by the node that has applied the most.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Voters<'a> {
    /// All of them.
    pub all: BTreeSet<&'a str>,
    /// Those that have not answered, or cannot vote.
    pub absent: Vec<&'a str>,
}

impl<'a> Voters<'a> {
    /// The voters according to these answers.
    pub fn of(statuses: impl Iterator<Item = &'a NodeStatus> + Clone) -> Voters<'a> {
        let newest = statuses.clone().max_by_key(|status| status.applied_index);
        let all = newest.iter().flat_map(|status| &status.voters);
        let all: BTreeSet<&str> = all.map(String::as_str).collect();
        let able = statuses.filter(|status| Voters::can_vote(status));
        let able: BTreeSet<&str> = able.map(|status| &*status.node).collect();
        let absent = all.difference(&able).copied().collect();
        Voters { all, absent }
    }

    /// Whether a node with the name of a voter can vote. One that lost its disk is starting or a learner, and one whose
    /// disk hangs is stalled.
    pub fn can_vote(status: &NodeStatus) -> bool {
        !matches!(status.role.as_str(), "learner" | "starting" | "stalled")
    }
}

/// Why a voter is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// It is online with another cluster key.
    OtherKey,
    /// It has not answered, but another node has a direct path to it. So it still votes.
    NoAnswer,
    /// It was shut down cleanly.
    Stopped,
    /// It is off, cut off, or unable to vote.
    Offline,
}

impl ClusterFacts {
    /// The facts that follow from the nodes' answers. The leader is the one that the newest term names.
    pub fn of(nodes: Vec<NodeFacts>) -> ClusterFacts {
        let statuses = nodes.iter().map(|node| &node.status);
        let named = statuses.filter(|status| status.leader.is_some());
        let newest = named.max_by_key(|status| status.term);
        ClusterFacts {
            leader: newest.and_then(|status| status.leader.clone()),
            nodes,
            ..ClusterFacts::default()
        }
    }

    /// The facts that a node has from its last poll, without the services.
    pub fn of_node(node: &Replica) -> ClusterFacts {
        let missing = node.missing_voters().into_iter().map(|it| it.to_string());
        let waits = (!node.is_formed()).then(|| (node.name().to_string(), missing.collect()));
        ClusterFacts {
            nodes: node.polled_nodes(),
            consumers: node.polled_consumers(),
            prospects: node.polled_prospects().collect(),
            leader: node.leader().map(|leader| leader.to_string()),
            not_formed: map_of(waits),
            other_key: node.members_with_other_key(),
            cut_off: node.cut_off(),
            ..ClusterFacts::default()
        }
    }

    /// Judges the cluster. `now_ms` is the time since 1970, for the age of copied files.
    pub fn verdict(&self, now_ms: u64) -> ClusterVerdict {
        let voters = self.voters();
        let is_counted = |voter: &&&str| self.absence(voter) == Absence::NoAnswer;
        let offline = voters.absent.len() - voters.absent.iter().filter(is_counted).count();
        let (all, online) = (voters.all.len(), voters.all.len() - offline);
        let count = format!("{online} of {all} voters online");
        if let Some(reason) = self.outage(all, online, &count) {
            let findings = self.node_findings(&voters, false).into_iter();
            let problems = findings.map(|finding| finding.problem).collect();
            return ClusterVerdict {
                level: Level::Down,
                reason,
                problems: self.cut_off.clone().map_or(problems, |it| vec![it]),
                advice: None,
                survival: None,
            };
        }
        let site = Site::of(self, &voters);
        let findings = self.findings(&voters, &site, now_ms);
        let state = match &self.leader {
            Some(leader) => format!("{leader} is leader, {count}"),
            None => count,
        };
        let (level, reason) = match &findings[..] {
            [] => (Level::Ok, state),
            [one] => (Level::Degraded, format!("{}; {state}", one.headline)),
            [first, more @ ..] => (
                Level::Degraded,
                format!("{} (and {} more); {state}", first.headline, more.len()),
            ),
        };
        ClusterVerdict {
            level,
            reason,
            advice: (site.advice().or_else(|| self.passed_over())).filter(|_| findings.is_empty()),
            problems: findings.into_iter().map(|it| it.problem).collect(),
            survival: Some(site.survival()),
        }
    }

    /// The voters.
    pub fn voters(&self) -> Voters<'_> {
        Voters::of(self.nodes.iter().map(|node| &node.status))
    }

    /// Why a voter is among [`Voters::absent`].
    pub fn absence(&self, voter: &str) -> Absence {
        let mut peers = self.nodes.iter().flat_map(|node| &node.direct_peers);
        match self.node(voter) {
            Some(_) => Absence::Offline,
            None if self.other_key.contains(voter) => Absence::OtherKey,
            None if peers.any(|peers| peers.iter().any(|it| it == voter)) => Absence::NoAnswer,
            None if self.stopped.contains(voter) => Absence::Stopped,
            None => Absence::Offline,
        }
    }

    /// The voters, members and standbys that have not answered. The statuses on the broker may tell why.
    pub fn missing_nodes(&self) -> BTreeSet<String> {
        let reports = self.nodes.iter().flat_map(|node| &node.report);
        let paths = reports.flat_map(|it| &it.paths).flat_map(|it| &it.peers);
        let standbys = self.services.iter().flatten().flat_map(|it| &it.standbys);
        let standbys = standbys.filter(|it| it.state == crate::StandbyState::Offline);
        let names = self.voters().absent.into_iter();
        let names = names.chain(paths.map(|path| &*path.from));
        let names = names.chain(standbys.map(|standby| &*standby.machine));
        let missing = names.filter(|name| self.node(name).is_none());
        missing.map(str::to_owned).collect()
    }

    /// Whether asking again in a moment would tell more, because a node is still testing its paths.
    pub fn awaits_paths(&self) -> bool {
        let mut reports = self.nodes.iter().flat_map(|node| &node.report);
        self.leader.is_some() && reports.any(|report| report.paths.is_none())
    }

    /// Why there is no cluster yet, if nodes wait for their first start.
    pub fn why_not_formed(waiting: &BTreeMap<String, Vec<String>>) -> Option<String> {
        let (node, missing) = waiting.iter().next()?;
        let awaited = match missing.is_empty() {
            true => "other nodes".to_owned(),
            false => format!("{}; its first start needs all voters", missing.join(", ")),
        };
        Some(format!(
            "the cluster is not formed yet: {node} waits for {awaited}"
        ))
    }

    /// The problems that nodes report themselves. Equal reports share a line.
    pub fn reported_problems(&self) -> Vec<Problem> {
        self.reports().map(|finding| finding.problem).collect()
    }

    fn node(&self, name: &str) -> Option<&NodeFacts> {
        self.nodes.iter().find(|node| node.status.node == name)
    }

    /// Why nothing can be written, if that is so.
    fn outage(&self, voters: usize, online: usize, count: &str) -> Option<String> {
        let cause = match &self.cut_off {
            Some(problem) => return Some(problem.summary.clone()),
            None if voters == 0 && self.leader.is_none() => {
                match ClusterFacts::why_not_formed(&self.not_formed) {
                    Some(why) => return Some(why),
                    None => "no node has finished starting".to_owned(),
                }
            }
            None if online <= voters / 2 => format!("no quorum, {count}"),
            None if self.leader.is_none() && !self.is_electing => format!("no leader, {count}"),
            None => return None,
        };
        Some(format!("{cause}; writes are unavailable"))
    }

    /// The problems of a cluster that is not down, most serious first.
    fn findings(&self, voters: &Voters<'_>, site: &Site<'_>, now_ms: u64) -> Vec<Finding> {
        let services = self.services.iter().flatten();
        let (faulty, others): (Vec<_>, Vec<_>) = services.partition(|it| it.state.is_fault());
        let of_service = |service: &ServiceStatus| service.findings(self, now_ms);
        let mut findings: Vec<Finding> = faulty.into_iter().flat_map(of_service).collect();
        findings.extend(self.failed_work());
        findings.extend(
            self.consumer_problems()
                .map(|it| Finding::new(it.summary.clone(), &it.remedy)),
        );
        findings.extend(self.node_findings(voters, true));
        findings.extend(site.broken_paths());
        findings.extend(others.into_iter().flat_map(of_service));
        let is_exclusive = self.nodes.iter().any(|node| node.status.is_leader);
        let is_alone = voters.all.len() == 1 && site.is_pair();
        let (headline, remedy) = match &self.leader {
            None => ("the leader is changing".to_owned(), ""),
            Some(_) if self.services.is_none() => (
                "the services are unknown".to_owned(),
                "the leader did not answer in time, so ask again",
            ),
            Some(leader) if is_alone && self.reports().next().is_none() => (
                format!("{leader} votes without the other machine of its pair"),
                "there is no failover until that machine is back and up to date. If it already is, its link may be too slow for the failover time: see its log",
            ),
            Some(leader) if !is_exclusive => (
                format!("{leader} is not yet the exclusive leader (is_leader)"),
                "wait until the lease of the last leader has expired",
            ),
            // The missing voter explains why no further loss is survived.
            Some(_) if is_alone || !voters.absent.is_empty() => return findings,
            Some(_) => {
                findings.extend(site.failover_faults());
                return findings;
            }
        };
        findings.push(Finding::new(headline, remedy));
        findings
    }

    /// Why a node with a better metric than the leader's does not lead.
    fn passed_over(&self) -> Option<Problem> {
        let mut names = self.nodes.iter().map(|node| &node.status.node);
        names.find_map(|name| self.prospects.get(name)?.passed_over.clone())
    }

    fn consumer_problems(&self) -> impl Iterator<Item = &Problem> {
        self.consumers.iter().flat_map(|it| &it.problem)
    }

    /// Whether the leader's work has failed, which means that no other node could take it over.
    pub fn has_work_failed_everywhere(&self) -> bool {
        let leader = self.leader.as_deref().and_then(|name| self.node(name));
        leader.is_some_and(|it| it.status.metric == replica::Metric::FAILED.value())
    }

    /// The programs whose work has failed or hangs. Such a node leads only if no other can.
    fn failed_work(&self) -> Option<Finding> {
        let failed = self
            .nodes
            .iter()
            .filter(|it| it.status.metric == replica::Metric::FAILED.value());
        let failed: Vec<&str> = failed.map(|it| it.status.node.as_str()).collect();
        let names = match failed.len() {
            0 => return None,
            1..=5 => failed.join(", "),
            count => format!("{count} nodes"),
        };
        let headline = match self.has_work_failed_everywhere() {
            true => format!("no node is working, since the work has failed on {names}"),
            false => format!("the work has failed on {names}"),
        };
        Some(Finding::new(
            headline,
            "look for the cause in the program's log, and start the work again",
        ))
    }

    /// The nodes that are missing, and the problems that the others report.
    fn node_findings(&self, voters: &Voters<'_>, can_write: bool) -> Vec<Finding> {
        let other_key = self.other_key.iter().filter(|it| self.node(it).is_none());
        let other_key = other_key.map(|node| {
            let headline = format!("{node} is online with another cluster key");
            Finding::new(headline, "give all machines the same key file")
        });
        let absent = voters.absent.iter().filter_map(|voter| {
            Some(match self.absence(voter) {
                Absence::OtherKey => return None,
                Absence::NoAnswer => Finding::new(
                    format!("no answer from {voter}, in spite of a direct path"),
                    "its connection to the broker fails or it lacks a new cluster key, and `mqraft status` on that machine says which",
                ),
                Absence::Stopped => {
                    Finding::new(format!("voter {voter} was stopped"), "start it again")
                }
                // Without a majority no member can be replaced.
                Absence::Offline => Finding::new(
                    format!("voter {voter} is offline"),
                    match can_write {
                        true => format!("start it again, or if it is lost for good run `mqraft member replace {voter} NEW`"),
                        false => "start it again, or if it is running check the network".to_owned(),
                    },
                ),
            })
        });
        other_key.chain(absent).chain(self.reports()).collect()
    }

    fn reports(&self) -> impl Iterator<Item = Finding> {
        let mut found: Vec<(Problem, Vec<&str>)> = Vec::new();
        for NodeFacts { status, report, .. } in &self.nodes {
            let problems = match report {
                Some(report) => report.problems.clone(),
                None => Vec::from_iter(status.trouble.iter().map(|it| Problem::new(it, ""))),
            };
            let is_new = |problem: &Problem| self.consumer_problems().all(|it| it != problem);
            for problem in problems.into_iter().filter(is_new) {
                match found.iter_mut().find(|(other, _)| *other == problem) {
                    Some((_, nodes)) => nodes.push(&status.node),
                    None => found.push((problem, vec![&status.node])),
                }
            }
        }
        found.into_iter().map(|(problem, nodes)| Finding {
            headline: match nodes[..] {
                [node] => format!("{node} reports a problem"),
                _ => format!("{} nodes report a problem", nodes.len()),
            },
            problem: Problem {
                summary: format!("{}: {}", nodes.join(", "), problem.summary),
                ..problem
            },
        })
    }
}
