//! Ranks nodes by whether their programs can do the leader's work.
//!
//! A node whose work has failed, or that has stepped down, publishes a reserved metric in place of its own, which older
//! nodes understand too. A node without work keeps its metric, and ranks behind the others only while one of them has
//! work, because its program may never have any.
//!
//! Either kind hands over at once if it leads (`hand_over.rs`). It never refuses to lead, since its vote may be needed
//! and no other node may be better off.

use protocol::name::{Metric, Name};
use raft::Time;

use crate::presence::{ActiveNode, Interest, OBSERVER};
use crate::replica::Replica;
use crate::replica::status::WITNESS;
use crate::trouble::Trouble;

/// A node's fitness to lead, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    /// The node's metric decides.
    #[default]
    Ready,
    /// The program could work, but leaves the lead to any node that is ready.
    SteppedDown,
    /// The same, because its work has failed lately.
    BackingOff,
    /// The program's event loop hangs.
    Unresponsive,
    /// The work has failed, and the program has not started it again.
    Failed,
    /// The work hangs, so a transfer does not wait for it to stop.
    Stalled,
}

/// The inputs from which a node's rank follows.
pub(crate) struct Preference {
    pub(crate) metric: Metric,
    pub(crate) availability: Availability,
    interest: Interest,
    /// Whether idle nodes rank behind those with work.
    pub(super) prefers_workers: bool,
    /// Another node that can work, as of the last search.
    worker: Option<Name>,
    is_outdated: bool,
    /// When the availability or `prefers_workers` last changed.
    pub(super) since: Time,
}

impl Preference {
    pub(crate) fn new(metric: Metric) -> Preference {
        Preference {
            metric,
            availability: Availability::Ready,
            interest: Interest::Unknown,
            prefers_workers: false,
            worker: None,
            is_outdated: false,
            since: Time(0),
        }
    }

    fn rank(&self, metric: Metric, interest: Interest) -> Metric {
        match self.prefers_workers && interest == Interest::Idle {
            true => metric.max(Metric::IDLE),
            false => metric,
        }
    }
}

fn can_work(metric: Metric, interest: Interest) -> bool {
    interest == Interest::Working && metric < Metric::FAILED
}

impl Replica {
    /// The last [`Input::SetAvailability`](crate::Input::SetAvailability).
    pub fn availability(&self) -> Availability {
        self.preference.availability
    }

    /// The last [`Input::SetInterest`](crate::Input::SetInterest).
    pub fn interest(&self) -> Interest {
        self.preference.interest
    }

    pub(crate) fn set_interest(&mut self, interest: Interest) {
        (self.preference.interest, self.preference.is_outdated) = (interest, true);
        if interest == Interest::Stopping {
            // The successor has to know before it gets the lead.
            self.board.next_at = self.now;
        }
        self.outdated.rank = true;
    }

    pub(crate) fn set_preference(&mut self, metric: Metric, availability: Availability) {
        if availability != self.preference.availability {
            (self.preference.since, self.preference.is_outdated) = (self.now, true);
        }
        (self.preference.metric, self.preference.availability) = (metric, availability);
        self.metric = match availability {
            Availability::Ready => metric,
            Availability::SteppedDown | Availability::BackingOff => Metric::STEPPED_DOWN,
            Availability::Unresponsive | Availability::Failed | Availability::Stalled => {
                Metric::FAILED
            }
        };
        self.outdated.rank = true;
    }

    /// The metric by which another node is ranked.
    pub(crate) fn rank_of(&self, node: &ActiveNode) -> Metric {
        self.preference
            .rank(node.metric, self.presence.interest(&node.name))
    }

    /// The metric by which this node is ranked.
    pub(crate) fn own_rank(&self) -> Metric {
        self.preference.rank(self.metric, self.interest())
    }

    /// Whether this node hands over to a better one without any wait.
    pub(super) fn gives_way(&self) -> bool {
        self.availability() != Availability::Ready || self.own_rank() != self.metric
    }

    /// Whether a node that could lead has arrived, changed or departed in this step.
    pub(super) fn has_news_of_nodes(&self) -> bool {
        self.presence
            .pending_events()
            .iter()
            .any(|event| event.node().role != OBSERVER)
    }

    /// Decides whether idle nodes rank behind the others.
    pub(crate) fn look_for_workers(&mut self) {
        if !std::mem::take(&mut self.preference.is_outdated) && !self.has_news_of_nodes() {
            return;
        }
        self.preference.worker = self.find_worker();
        let has_worker = can_work(self.metric, self.interest()) || self.preference.worker.is_some();
        let prefers_workers = has_worker && !self.has_older_voter();
        if std::mem::replace(&mut self.preference.prefers_workers, prefers_workers)
            != prefers_workers
        {
            self.preference.since = self.now;
            self.outdated.rank = true;
        }
    }

    /// Whether a voter does not know of interests. It would keep handing the lead to an idle node.
    fn has_older_voter(&self) -> bool {
        let voters = self
            .raft
            .iter()
            .flat_map(|raft| raft.configuration().voters.values());
        self.interest() == Interest::Unknown
            || voters
                .filter_map(|name| self.presence.get(name.as_str()))
                .any(|node| {
                    self.presence.interest(&node.name) == Interest::Unknown
                        && node.role != WITNESS
                        && self.is_voter(node.key)
                        && self.presence.has_spoken(node.key, Some(node.name.as_str()))
                })
    }

    /// Searches the nodes that have changed, and all others only if the last worker is gone.
    fn find_worker(&self) -> Option<Name> {
        let last = self.preference.worker.iter();
        let changed = self
            .presence
            .pending_events()
            .iter()
            .map(|event| &event.node().name);
        let likely = last
            .clone()
            .chain(changed)
            .filter_map(|name| self.presence.get(name.as_str()));
        likely
            .chain(last.flat_map(|_| self.presence.active()))
            .find(|node| can_work(node.metric, self.presence.interest(&node.name)))
            .map(|node| node.name.clone())
    }

    /// Whether another node has announced that it is shutting down.
    pub(super) fn is_shutting_down(&self, name: &str) -> bool {
        self.presence
            .get(name)
            .is_some_and(|node| self.presence.interest(&node.name) == Interest::Stopping)
    }

    /// The trouble of a leader that keeps another node from working.
    pub(crate) fn cancelled_work(&self) -> Option<Trouble> {
        if self.interest() != Interest::Cancelled || !self.leads() || self.gives_way() {
            return None;
        }
        Some(Trouble::WorkCancelled {
            waiting: self.preference.worker.clone()?,
        })
    }
}
