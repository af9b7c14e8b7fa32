//! Duplicates of a running node: another node of its name, its former self before it lost its disk, and another
//! process under its key.
//!
//! A process that learns that its key lives twice says no more in consensus. Both tell each other
//! whether they have *stood*, that is known a leader for [`STANDING`], and then
//!
//! ```text
//!              the other has stood   it has not
//! we have         both stop           we go on, it stops
//! we have not     we stop, it goes on   both stop
//! ```
//!
//! So an idle copy that comes to life beside its original gives way, and where both have taken part
//! (a copy of a whole site) neither history is chosen blindly. What is **guaranteed**: from the
//! handshake by which one of the two learns of the other until it has stopped or the other has
//! told that it stops, it sends no vote and no acknowledgement. What is **not**: between the moment
//! when both reach the same nodes and that handshake both may speak under one key, and what one of
//! them acknowledged then, or voted while the two could not hear each other, counts as the other's.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::{Body, Duplicate};
use raft::{NodeKey, Time};

use crate::interface::{Event, StopReason};
use crate::replica::Replica;
use crate::trouble::Trouble;

/// How long a process must have known a leader to have stood.
const STANDING: Duration = Duration::from_secs(10);

/// How often it tells its duplicate until that has answered.
const DUPLICATE_INTERVAL: Duration = Duration::from_millis(200);

/// How long it waits for the answer of a duplicate before it goes on: that has died.
const DUPLICATE_SILENT: Duration = Duration::from_secs(5);

/// How long another node of our name counts after it was last heard. Its status replaces ours, and
/// ours its, every 30 s at least.
const NAMESAKE_SILENT: Duration = Duration::from_secs(60);

/// The conflicting nodes and processes that this node has heard.
#[derive(Default)]
pub(crate) struct Duplicates {
    /// Heard under our name and another key.
    namesake: Option<Time>,
    contest: Option<Contest>,
    /// Since when a leader has been known, but for gaps below [`STANDING`], and since when none.
    led_since: Option<Time>,
    pub(crate) leaderless_since: Option<Time>,
    reported_wiped: bool,

    /// This node replaces another in the same process, which has emptied the data directory for it.
    pub(super) has_predecessor: bool,
}

/// The decision between two processes with one node id.
struct Contest {
    duplicate: Incarnation,
    name: Name,
    /// Fixed at the first word, so that both compare the same.
    stood: bool,
    notify_at: Time,
    /// Until when we are silent in consensus; `None`: we go on.
    until: Option<Time>,
}

impl Replica {
    /// Whether nothing may be said in consensus.
    pub(crate) fn is_silent(&self) -> bool {
        let contest = self.duplicates.contest.as_ref();
        contest.is_some_and(|contest| contest.until.is_some())
    }

    /// The conflicts that need an operator.
    pub(crate) fn conflict_troubles(&self) -> impl Iterator<Item = Trouble> {
        let [other_cluster, yielding] = self.split_brain.troubles(&self.situation());
        let contest = self.duplicates.contest.as_ref();
        let duplicate = contest.map(|contest| contest.name.clone());
        let heard = |at: Time| self.cx.now.since(at) < NAMESAKE_SILENT;
        let namesake = self.duplicates.namesake.is_some_and(heard);
        [
            duplicate.map(|other| Trouble::Twin { other }),
            other_cluster,
            yielding,
            namesake.then(|| Trouble::SharedName {
                name: self.cx.endpoint.name.clone(),
            }),
        ]
        .into_iter()
        .flatten()
    }

    // Fresh messages.

    /// Checks whether a sender has our name or our node id.
    pub(crate) fn on_same(&mut self, from: &Name, key: NodeKey, incarnation: Incarnation) {
        if key == self.cx.endpoint.key {
            self.on_duplicate_lives(from, incarnation);
        } else if *from == self.cx.endpoint.name {
            self.duplicates.namesake = Some(self.cx.now);
        }
    }

    /// Another process under our key has proved that it lives.
    pub(crate) fn on_duplicate_lives(&mut self, name: &Name, duplicate: Incarnation) {
        let known = self.duplicates.contest.as_ref();
        let known = known.is_some_and(|contest| contest.duplicate == duplicate);
        // Before a cluster is formed no node votes, and the formation tells of shared keys.
        if known || !self.cx.endpoint.has_joined() {
            return;
        }
        let contest = Contest {
            duplicate,
            name: name.clone(),
            stood: self.has_stood(),
            notify_at: self.cx.now,
            until: Some(self.cx.now + self.cx.time_limit(DUPLICATE_SILENT, 3)),
        };
        self.duplicates.contest = Some(contest);
        self.cx.event(Event::StatusChanged);
        self.notify_duplicate();
    }

    fn notify_duplicate(&mut self) {
        if let Some(contest) = &mut self.duplicates.contest {
            contest.notify_at = self.cx.now + DUPLICATE_INTERVAL;
            let duplicate = Body::Duplicate(Duplicate {
                stood: contest.stood,
            });
            self.cx.endpoint.send_in_lobby(&contest.name, &duplicate);
        }
    }

    /// Our duplicate has told us whether it has stood.
    pub(crate) fn on_duplicate(&mut self, from: &Name, duplicate: Incarnation, theirs: Duplicate) {
        self.on_duplicate_lives(from, duplicate);
        self.notify_duplicate();
        let Some(contest) = &mut self.duplicates.contest else {
            return;
        };
        match (contest.stood, theirs.stood) {
            // The duplicate knows of us, so it is silent, and stops when it hears that we have stood.
            (true, false) => contest.until = None,
            (true, true) | (false, _) => self.stop(StopReason::Twin(from.clone())),
        }
    }

    fn has_stood(&self) -> bool {
        let long = |since: Option<Time>| since.is_some_and(|at| self.cx.now.since(at) >= STANDING);
        long(self.duplicates.led_since) && !long(self.duplicates.leaderless_since)
    }

    /// Whether this process has ever known a leader.
    pub(crate) fn has_known_leader(&self) -> bool {
        self.duplicates.led_since.is_some()
    }

    /// Consensus knows another leader, or none any more.
    pub(crate) fn on_leader_known(&mut self, known: bool) {
        let (now, duplicates) = (self.cx.now, &mut self.duplicates);
        if !known {
            duplicates.leaderless_since.get_or_insert(now);
            return;
        }
        let gap = duplicates.leaderless_since.take();
        if gap.is_some_and(|since| now.since(since) >= STANDING) {
            duplicates.led_since = None;
        }
        duplicates.led_since.get_or_insert(now);
    }

    // As time passes.

    pub(crate) fn check_duplicates(&mut self) {
        self.wait_for_duplicate();
        self.report_wiped();
    }

    fn wait_for_duplicate(&mut self) {
        let waiting = |contest: &&Contest| contest.until.is_some();
        let Some(contest) = self.duplicates.contest.as_ref().filter(waiting) else {
            return;
        };
        if contest.until.is_some_and(|until| self.cx.now >= until) {
            self.duplicates.contest = None;
        } else if self.cx.now >= contest.notify_at {
            self.notify_duplicate();
        }
    }

    pub(crate) fn duplicates_deadline(&self) -> Option<Time> {
        let contest = self.duplicates.contest.as_ref();
        contest.and_then(|contest| Some(contest.until?.min(contest.notify_at)))
    }

    // A wiped voter.

    /// Our name is that of a voter under another key: what we were before we lost our disk.
    pub(crate) fn wiped(&self) -> Option<Trouble> {
        // The remedy needs a leader.
        if !self.cx.is_led() {
            return None;
        }
        if self.cx.lobby.is_auto() && self.cx.grows() {
            return None; // It takes that voter's place by itself.
        }
        if self.cx.is_voter(self.cx.endpoint.key) {
            return None; // Most often, and at every step: no list is made for it.
        }
        let (voters, name) = (self.cx.voters(), &self.cx.endpoint.name);
        let votes = voters.contains_key(&self.cx.endpoint.key);
        let is_there = !votes && voters.values().any(|voter| voter == name.as_str());
        is_there.then(|| Trouble::Wiped { name: name.clone() })
    }

    /// Detects a lost data directory under `--auto`. The cluster repairs that by itself, so this warning is the only
    /// sign of a disk that loses its data at each boot.
    fn new_disk(&self) -> Option<Trouble> {
        let raft = self.cx.raft.as_ref().filter(|_| {
            self.cx.lobby.is_auto()
                && self.cx.consensus.started_empty
                && !self.cx.storage.is_ephemeral()
        })?;
        if self.duplicates.has_predecessor || self.set_aside.is_some() {
            return None; // The node has emptied its directory itself.
        }
        let (configuration, name) = (raft.configuration(), &self.cx.endpoint.name);
        let is_namesake = |key| key != raft.me() && configuration.name(key) == Some(name.as_str());
        let is_known = configuration.all_members().any(is_namesake);
        is_known.then(|| Trouble::NewDisk { name: name.clone() })
    }

    fn report_wiped(&mut self) {
        if !self.duplicates.reported_wiped
            && let Some(trouble) = self.wiped().or_else(|| self.new_disk())
        {
            self.duplicates.reported_wiped = true;
            self.cx.event(Event::Trouble(trouble));
        }
    }
}
