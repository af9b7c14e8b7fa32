//! Conflicts of a running node: a node of another cluster, another node of its name, and
//! another process under its key.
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

use bytes::Bytes;
use raft::{NodeKey, Time};

use crate::channel::keys::Incarnation;
use crate::formation::strangers::Strangers;
use crate::formation::suspects::{Sign, Suspects};
use crate::name::Name;
use crate::presence::Claim;
use crate::replica::{Event, Phase, Replica, StopReason};
use crate::topic::Topic;
use crate::trouble::Trouble;
use crate::wire::{Body, Hello, Twin};

/// How long a process must have known a leader to have stood.
const STANDING: Duration = Duration::from_secs(10);

/// How often it tells its twin until that has answered.
const TWIN_INTERVAL: Duration = Duration::from_millis(200);

/// How long it waits for the answer of a twin before it goes on: that has died.
const TWIN_SILENT: Duration = Duration::from_secs(5);

/// How long another node of our name counts after it was last heard. Its status replaces ours, and
/// ours its, every 30 s at least.
const NAMESAKE_SILENT: Duration = Duration::from_secs(60);

/// The conflicting nodes and processes that this node has heard.
#[derive(Default)]
pub(crate) struct Conflicts {
    pub(crate) strangers: Strangers,
    pub(super) suspects: Suspects,
    /// Heard under our name and another key.
    namesake: Option<Time>,
    contest: Option<Contest>,
    /// Since when a leader has been known, but for gaps below [`STANDING`], and since when none.
    led_since: Option<Time>,
    pub(super) leaderless_since: Option<Time>,
    told_wiped: bool,
    pub(crate) started_empty: bool,
}

/// The decision between two processes with one node id.
struct Contest {
    twin: Incarnation,
    name: Name,
    /// Fixed at the first word, so that both compare the same.
    stood: bool,
    tell_at: Time,
    /// Until when we are silent in consensus; `None`: we go on.
    until: Option<Time>,
}

impl Replica {
    /// Whether no exclusive claim may be made, whatever consensus says.
    pub(crate) fn is_barred(&self) -> bool {
        self.is_opposed() || self.is_silent() || self.refounding.is_listening()
    }

    /// Whether nothing may be said in consensus.
    pub(crate) fn is_silent(&self) -> bool {
        let contest = self.conflicts.contest.as_ref();
        contest.is_some_and(|contest| contest.until.is_some())
    }

    /// The conflicts that need an operator.
    pub(crate) fn conflict_troubles(&self) -> Vec<Trouble> {
        let name = self.endpoint.name.clone();
        let strangers = self.conflicts.strangers.first().cloned();
        let contest = self.conflicts.contest.as_ref();
        let twin = contest.map(|contest| contest.name.clone());
        let heard = |at: Time| self.now.since(at) < NAMESAKE_SILENT;
        let namesake = self.conflicts.namesake.is_some_and(heard);
        [
            twin.map(|other| Trouble::Twin { other }),
            strangers.map(|other| self.other_cluster(other)),
            self.yielding(),
            namesake.then_some(Trouble::SharedName { name }),
            self.wiped(),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    // Signs: they show which node wrote them, not when, so that the node is asked.

    /// A frame of another cluster id, on our topics.
    pub(crate) fn on_foreign_frame(&mut self, topic: &Topic, payload: &Bytes) {
        if !self.conflicts.strangers.may_look(self.now) {
            return;
        }
        let sender = self.endpoint.foreign_sender(topic, payload);
        // A member's foreign frame is from before it joined.
        if let Some((name, key)) = sender.filter(|(_, key)| !self.is_member(*key)) {
            if matches!(topic, Topic::Broadcast { .. }) {
                self.suspect(&name, key, Sign::Frame);
            }
            self.ask(&name, key);
        }
    }

    /// A status whose tag verified.
    pub(crate) fn on_sign(&mut self, claim: &Claim) {
        let (node, now) = (&claim.node, self.now);
        if !claim.is_online() {
            let (key, incarnation) = claim.process();
            self.endpoint.peers.on_end(key, incarnation);
            self.conflicts.suspects.forget(key);
            return self.conflicts.strangers.on_end(key, now);
        }
        let ours = node.name == self.endpoint.name || node.key == self.endpoint.key;
        if ours {
            if claim.process() != (self.endpoint.key, self.endpoint.incarnation) {
                self.ask(&node.name, node.key);
            }
            return;
        }
        if node.role == "leader" {
            self.suspect(&node.name, node.key, Sign::Status);
        }
        // Voters alone: each observer would ask every other. They get the sign of the leader.
        let asks = self.is_voter(self.endpoint.key);
        let known = self
            .presence
            .get(&node.name)
            .is_some_and(|known| known.key == node.key);
        if asks && !known && !self.is_member(node.key) {
            self.ask(&node.name, node.key);
        }
    }

    pub(crate) fn is_member(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.configuration().is_member(key))
    }

    fn suspect(&mut self, name: &Name, key: NodeKey, sign: Sign) {
        if self.conflicts.strangers.said(key).is_none() {
            self.conflicts.suspects.note(name, key, sign, self.now);
        }
    }

    fn ask(&mut self, name: &Name, key: NodeKey) {
        let speaks = self.phase == Phase::Running && !self.is_retiring();
        if speaks && self.conflicts.strangers.may_ask(key, self.now) {
            self.say_hello(name, key, true);
        }
    }

    // Fresh messages.

    /// A hello of a node of another formed cluster, or of another history of ours.
    pub(super) fn on_stranger(
        &mut self,
        from: &Name,
        process: (NodeKey, Incarnation),
        hello: &Hello,
        is_fork: bool,
    ) {
        let Some(said) = self.read_stranger(from, process, hello, is_fork) else {
            return;
        };
        let (cluster, rank) = (said.cluster, said.rank);
        let first = self.conflicts.strangers.first().cloned();
        let before = first.clone().map(|other| self.other_cluster(other));
        self.conflicts
            .strangers
            .meet(from, process.0, said, self.now);
        // A cluster's leader speaks for it.
        let leader = self.conflicts.strangers.leader_of(cluster);
        if leader.is_none_or(|(leader, _)| leader == process.0) {
            self.compare_clusters(from, hello, rank);
        }
        self.take_stance();
        let trouble = self.other_cluster(first.unwrap_or_else(|| from.clone()));
        if before.as_ref() != Some(&trouble) {
            self.event(Event::Trouble(trouble));
            self.event(Event::StatusChanged);
        }
    }

    /// Checks whether a sender has our name or our node id.
    pub(crate) fn on_same(&mut self, from: &Name, key: NodeKey, incarnation: Incarnation) {
        if key == self.endpoint.key {
            self.on_twin_lives(from, incarnation);
        } else if *from == self.endpoint.name {
            self.on_namesake();
        }
    }

    fn on_namesake(&mut self) {
        let heard = self.conflicts.namesake.replace(self.now);
        if heard.is_none_or(|at| self.now.since(at) >= NAMESAKE_SILENT) {
            let name = self.endpoint.name.clone();
            self.event(Event::Trouble(Trouble::SharedName { name }));
        }
    }

    /// Another process under our key has proved that it lives.
    pub(crate) fn on_twin_lives(&mut self, name: &Name, twin: Incarnation) {
        let known = self.conflicts.contest.as_ref();
        let known = known.is_some_and(|contest| contest.twin == twin);
        // Before a cluster is formed no node votes, and the formation tells of shared keys.
        if known || !self.endpoint.has_joined() {
            return;
        }
        let contest = Contest {
            twin,
            name: name.clone(),
            stood: self.has_stood(),
            tell_at: self.now,
            until: Some(self.now + self.time_limit(TWIN_SILENT, 3)),
        };
        self.conflicts.contest = Some(contest);
        let other = name.clone();
        self.event(Event::Trouble(Trouble::Twin { other }));
        self.event(Event::StatusChanged);
        self.tell_twin();
    }

    fn tell_twin(&mut self) {
        if let Some(contest) = &mut self.conflicts.contest {
            contest.tell_at = self.now + TWIN_INTERVAL;
            let twin = Body::Twin(Twin {
                stood: contest.stood,
            });
            self.endpoint.send_in_lobby(&contest.name, &twin);
        }
    }

    /// Our twin has told us whether it has stood.
    pub(crate) fn on_twin(&mut self, from: &Name, twin: Incarnation, theirs: Twin) {
        self.on_twin_lives(from, twin);
        self.tell_twin();
        let Some(contest) = &mut self.conflicts.contest else {
            return;
        };
        match (contest.stood, theirs.stood) {
            // The twin knows of us, so it is silent, and stops when it hears that we have stood.
            (true, false) => contest.until = None,
            (true, true) | (false, _) => self.stop(StopReason::Twin(from.clone())),
        }
    }

    fn has_stood(&self) -> bool {
        let long = |since: Option<Time>| since.is_some_and(|at| self.now.since(at) >= STANDING);
        long(self.conflicts.led_since) && !long(self.conflicts.leaderless_since)
    }

    /// Consensus knows another leader, or none any more.
    pub(crate) fn on_leader_known(&mut self, known: bool) {
        let (now, conflicts) = (self.now, &mut self.conflicts);
        if !known {
            conflicts.leaderless_since.get_or_insert(now);
            return;
        }
        let gap = conflicts.leaderless_since.take();
        if gap.is_some_and(|since| now.since(since) >= STANDING) {
            conflicts.led_since = None;
        }
        conflicts.led_since.get_or_insert(now);
    }

    // As time passes.

    pub(crate) fn check_conflicts(&mut self) {
        let first = self.conflicts.strangers.first().cloned();
        let trouble = first.map(|other| self.other_cluster(other));
        let are_gone = self.conflicts.strangers.expire(self.now);
        if let Some(trouble) = trouble.filter(|_| are_gone) {
            self.event(Event::TroubleEnded(trouble));
            self.event(Event::StatusChanged);
        }
        for (name, key) in self.conflicts.strangers.due(self.now) {
            self.say_hello(&name, key, true);
        }
        self.wait_for_twin();
        self.tell_wiped();
    }

    fn wait_for_twin(&mut self) {
        let waiting = |contest: &&Contest| contest.until.is_some();
        let Some(contest) = self.conflicts.contest.as_ref().filter(waiting) else {
            return;
        };
        if contest.until.is_some_and(|until| self.now >= until) {
            self.conflicts.contest = None;
        } else if self.now >= contest.tell_at {
            self.tell_twin();
        }
    }

    pub(crate) fn conflicts_deadline(&self) -> Option<Time> {
        let contest = self.conflicts.contest.as_ref();
        let twin = contest.and_then(|contest| Some(contest.until?.min(contest.tell_at)));
        [twin, self.conflicts.strangers.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    // A wiped voter.

    /// Our name is that of a voter under another key: what we were before we lost our disk.
    fn wiped(&self) -> Option<Trouble> {
        // The remedy needs a leader.
        if !self.is_led() {
            return None;
        }
        if self.lobby.is_auto() && self.grows() {
            return None; // It takes that voter's place by itself.
        }
        if self.is_voter(self.endpoint.key) {
            return None; // Most often, and at every step: no list is made for it.
        }
        let (voters, name) = (self.voters(), &self.endpoint.name);
        let votes = voters.contains_key(&self.endpoint.key);
        let is_there = !votes && voters.values().any(|voter| voter == name.as_str());
        let is_there = is_there || self.replaces_peer();
        is_there.then(|| Trouble::Wiped { name: name.clone() })
    }

    /// A lost disk under `--auto`, which mends it. Storage that forgets at each boot shows only so, whatever its kind.
    fn new_disk(&self) -> Option<Trouble> {
        let raft = self
            .raft
            .as_ref()
            .filter(|_| self.lobby.is_auto() && self.conflicts.started_empty)?;
        let (configuration, name) = (raft.configuration(), &self.endpoint.name);
        let is_namesake = |key| key != raft.me() && configuration.name(key) == Some(name.as_str());
        let is_known = configuration.all_members().any(is_namesake);
        is_known.then(|| Trouble::NewDisk { name: name.clone() })
    }

    fn tell_wiped(&mut self) {
        if !self.conflicts.told_wiped
            && let Some(trouble) = self.wiped().or_else(|| self.new_disk())
        {
            self.conflicts.told_wiped = true;
            self.event(Event::Trouble(trouble));
        }
    }
}
