//! Reports for operators on the voters: which the first start waits for, which went offline or came back,
//! and how the membership changed.
//!
//! Nothing here decides anything: consensus counts its own answers. A voter that restarts is reported twice,
//! once when it goes and once when it is back; one that this node has not seen since it started is reported
//! after a grace period.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{NodeKey, Time};

use crate::client::missing;
use crate::interface::{Event, VoterState};
use crate::replica::Replica;

/// How often the voters are looked at when no voter's presence has changed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a voter may stay unseen after this node started, or after the voter became a member.
const GRACE: Duration = Duration::from_secs(5);

/// The interval at which a cluster that is still not formed is reported again.
const REMINDER: Duration = Duration::from_secs(600);

/// How long a start may take before it is reported, and the same in commits.
const SLOW_START: Duration = Duration::from_secs(15);
const SLOW_START_COMMITS: u32 = 15;

/// The last reports on the voters.
#[derive(Default)]
pub(crate) struct VoterReports {
    /// A voter's presence changed, or one was added: look now.
    pub(crate) is_stale: bool,
    look_at: Time,
    seen: BTreeMap<NodeKey, Seen>,
    /// Names of the voters and of the learners as last reported.
    members: Option<(Vec<String>, Vec<String>)>,
    waiting: Option<Waiting>,
    slow_start_at: Option<Time>,
}

/// One voter, as last reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    NotYet { since: Time },
    Now(VoterState),
}

/// A first start that waits for voters, or for a cluster.
struct Waiting {
    /// As last reported.
    missing: Option<Vec<String>>,
    reported_at: Time,
}

impl Replica {
    /// Reports the voters that the first start waits for, or that it waits for other nodes to form a cluster: when
    /// that changes, and then rarely.
    pub(crate) fn report_missing_voters(&mut self) {
        if self.cx.is_formed() {
            self.voter_reports.waiting = None;
            return;
        }
        self.report_slow_start();
        let (now, reports) = (self.cx.now, &mut self.voter_reports);
        // Voters that start side by side have the first interval to find each other.
        let waiting = reports.waiting.get_or_insert(Waiting {
            missing: None,
            reported_at: now,
        });
        if now.since(waiting.reported_at) < LOOK_INTERVAL {
            return;
        }
        let missing = missing(&self.cx.lobby.hello(false));
        let is_new = waiting.missing.as_ref() != Some(&missing);
        if is_new || now.since(waiting.reported_at) >= REMINDER {
            waiting.reported_at = now;
            waiting.missing = Some(missing.clone());
            let founds_nothing = self.cx.lobby.observes()
                || (self.cx.lobby.is_auto() && (self.cx.witness || !self.cx.lobby.may_found()));
            if !missing.is_empty() || founds_nothing {
                self.cx.event(Event::Waiting { missing });
            }
        }
    }

    fn report_slow_start(&mut self) {
        let limit = self.cx.now + self.cx.time_limit(SLOW_START, SLOW_START_COMMITS);
        let due = self.voter_reports.slow_start_at.get_or_insert(limit);
        if !self.cx.lobby.may_found()
            || self.cx.lobby.lacks_replicas
            || self.cx.lobby.standing_trouble().is_some()
        {
            *due = limit;
        } else if self.cx.now >= *due {
            *due = self.cx.now + REMINDER;
            let (awaited, crowd) = (self.cx.lobby.awaited_node(), self.cx.lobby.crowd_size());
            self.cx.event(Event::SlowStart { awaited, crowd });
        }
    }

    /// Reports voters that went offline or came back, and changes of the membership.
    pub(crate) fn report_voters(&mut self) {
        let Some(raft) = &self.cx.raft else { return };
        let reports = &self.voter_reports;
        if !reports.is_stale && self.cx.now < reports.look_at {
            return;
        }
        let configuration = raft.configuration();
        let now = self.cx.now;
        let mut seen = BTreeMap::new();
        let mut changed = Vec::new();
        for key in configuration.all_voters() {
            let name = configuration.name(key).unwrap_or_default();
            let before = reports.seen.get(&key).copied();
            let before = before.unwrap_or(Seen::NotYet { since: now });
            let after = match before {
                _ if self.cx.reaches(key, name) => Seen::Now(VoterState::Online),
                Seen::NotYet { since } if now.since(since) < self.cx.time_limit(GRACE, 3) => before,
                Seen::NotYet { .. } => Seen::Now(VoterState::NotSeen),
                Seen::Now(VoterState::Online) if self.cx.presence.was_stopped(name, key) => {
                    Seen::Now(VoterState::Stopped)
                }
                Seen::Now(VoterState::Online) => Seen::Now(VoterState::Offline),
                Seen::Now(_) => before,
            };
            match (before, after) {
                // A voter that is online at first sight is no news.
                (Seen::NotYet { .. }, Seen::Now(VoterState::Online)) => {}
                (_, Seen::Now(state)) if before != after => changed.push((name.to_owned(), state)),
                _ => {}
            }
            seen.insert(key, after);
        }
        let is_online = |seen: &&Seen| **seen == Seen::Now(VoterState::Online);
        let online = seen.values().filter(is_online).count();
        let has_majority = 2 * online > seen.len();
        let voter = |(name, state)| Event::Voter {
            name,
            state,
            online,
            voters: seen.len(),
        };
        let mut events: Vec<Event> = changed.into_iter().map(voter).collect();
        let is_settled = raft.commit_index() >= raft.configuration_index() && !raft.is_behind();
        if is_settled && !configuration.is_joint() && !configuration.voters.is_empty() {
            let names = |members: &raft::Members| members.values().cloned().collect::<Vec<_>>();
            let mut members = (names(&configuration.voters), names(&configuration.learners));
            members.0.sort();
            members.1.sort();
            let before = self.voter_reports.members.replace(members.clone());
            let is_first = before.is_none();
            let is_news = match before {
                Some(before) => before != members,
                None => self.cx.grows() && !members.1.is_empty(),
            };
            if is_news {
                let (voters, learners) = members;
                events.push(Event::Members {
                    voters,
                    learners,
                    is_first,
                });
            }
        }
        let reports = &mut self.voter_reports;
        reports.seen = seen;
        reports.is_stale = false;
        reports.look_at = now + LOOK_INTERVAL;
        match has_majority {
            true => self.quorum.offline_since = None,
            false => drop(self.quorum.offline_since.get_or_insert(now)),
        }
        for event in events {
            self.cx.event(event);
        }
    }

    /// This node was cut off from every broker: until the others are heard again, nothing is known of them.
    pub(crate) fn expect_voters_anew(&mut self) {
        let since = self.cx.now;
        self.voter_reports.slow_start_at = None;
        for seen in self.voter_reports.seen.values_mut() {
            if *seen == Seen::Now(VoterState::Online) {
                *seen = Seen::NotYet { since };
            }
        }
    }
}
