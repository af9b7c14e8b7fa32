//! Emits events about the voters: which ones the first start waits for, which go offline or return, and how the members
//! change.
//!
//! A voter that restarts is reported twice, when it goes and when it is back. One that this node has not seen since its
//! own start is reported after a grace period.

use std::time::Duration;

use litemap::LiteMap;
use raft::{NodeKey, Time};

use crate::client::missing;
use crate::context::Context;
use crate::interface::{Event, VoterState};
use crate::voter_monitor::VoterMonitor;

/// How often the voters are checked while none arrives or departs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a voter may stay unseen after this node started, or after the voter became a member.
const GRACE: Duration = Duration::from_secs(5);

/// The interval at which a cluster that is still not formed is reported again.
const REMINDER: Duration = Duration::from_mins(10);

/// How long a start may take before it is reported, and the same in commits.
const SLOW_START: Duration = Duration::from_secs(15);
const SLOW_START_COMMITS: u32 = 15;

/// The last reports on the voters.
#[derive(Default)]
pub(super) struct Reports {
    /// A voter has arrived, departed or been added since the last check.
    is_stale: bool,
    check_at: Time,
    seen: LiteMap<NodeKey, Seen>,
    /// Names of the voters and of the learners as last reported.
    members: Option<(Vec<String>, Vec<String>)>,
    waiting: Option<Waiting>,
    slow_start_at: Option<Time>,
}

impl Reports {
    pub(super) fn on_reconnected(&mut self, since: Time) {
        self.slow_start_at = None;
        for (_, seen) in &mut self.seen {
            if *seen == Seen::Now(VoterState::Online) {
                *seen = Seen::NotYet { since };
            }
        }
    }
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

impl VoterMonitor {
    /// Reports what the first start is waiting for, when that changes and then every ten minutes.
    pub(crate) fn report_missing_voters(&mut self, cx: &mut Context) {
        if cx.is_formed() {
            self.reports.waiting = None;
            return;
        }
        self.report_slow_start(cx);
        let (now, reports) = (cx.now, &mut self.reports);
        // Voters that start side by side have the first interval to find each other.
        let waiting = reports.waiting.get_or_insert(Waiting {
            missing: None,
            reported_at: now,
        });
        if now.since(waiting.reported_at) < CHECK_INTERVAL {
            return;
        }
        let missing = missing(&cx.lobby.hello(false));
        let is_new = waiting.missing.as_ref() != Some(&missing);
        if is_new || now.since(waiting.reported_at) >= REMINDER {
            waiting.reported_at = now;
            waiting.missing = Some(missing.clone());
            let founds_nothing = cx.lobby.observes()
                || (cx.lobby.is_auto() && (cx.witness || !cx.lobby.may_found()));
            if !missing.is_empty() || founds_nothing {
                cx.event(Event::Waiting { missing });
            }
        }
    }

    fn report_slow_start(&mut self, cx: &mut Context) {
        let limit = cx.now + cx.time_limit(SLOW_START, SLOW_START_COMMITS);
        let due = self.reports.slow_start_at.get_or_insert(limit);
        if !cx.lobby.may_found() || cx.lobby.lacks_replicas || cx.lobby.standing_trouble().is_some()
        {
            *due = limit;
        } else if cx.now >= *due {
            *due = cx.now + REMINDER;
            let (awaited, crowd) = (cx.lobby.awaited_node(), cx.lobby.crowd_size());
            cx.event(Event::SlowStart { awaited, crowd });
        }
    }

    /// Reports voters that went offline or came back, and changes of the membership.
    pub(crate) fn report_voters(&mut self, cx: &mut Context) {
        let Some(raft) = &cx.raft else { return };
        let reports = &self.reports;
        if !reports.is_stale && cx.now < reports.check_at {
            return;
        }
        let configuration = raft.configuration();
        let now = cx.now;
        let mut seen = LiteMap::new();
        let mut changed = Vec::new();
        for key in configuration.all_voters() {
            let name = configuration.name(key).unwrap_or_default();
            let before = reports.seen.get(&key).copied();
            let before = before.unwrap_or(Seen::NotYet { since: now });
            let after = match before {
                _ if cx.reaches(key, name) => Seen::Now(VoterState::Online),
                Seen::NotYet { since } if now.since(since) < cx.time_limit(GRACE, 3) => before,
                Seen::NotYet { .. } => Seen::Now(VoterState::NotSeen),
                Seen::Now(VoterState::Online) if cx.presence.was_stopped(name, key) => {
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
            let before = self.reports.members.replace(members.clone());
            let is_first = before.is_none();
            let is_news = match before {
                Some(before) => before != members,
                None => cx.grows() && !members.1.is_empty(),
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
        let reports = &mut self.reports;
        reports.seen = seen;
        reports.is_stale = false;
        reports.check_at = now + CHECK_INTERVAL;
        match has_majority {
            true => self.offline_since = None,
            false => drop(self.offline_since.get_or_insert(now)),
        }
        for event in events {
            cx.event(event);
        }
    }

    /// Makes the next call of [`VoterMonitor::report_voters`] check at once.
    pub(crate) fn on_voters_changed(&mut self) {
        self.reports.is_stale = true;
    }
}
