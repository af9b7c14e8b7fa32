//! Detects another node with this node's name, another process with its id, and its own former self with a lost disk.
//!
//! A process that finds a duplicate of its id falls silent in Raft. The two then tell each other how they stand, and
//! the first difference decides which one continues:
//!
//! 1. The one that is *established*, that is, has known a leader for [`ESTABLISHED_AFTER`].
//! 2. The one with the higher [`DuplicateRank`].
//! 3. The one with the lower incarnation.
//!
//! An idle copy that starts beside its original therefore stops. If the first rule does not decide, and each process
//! has a leader and other voters, a whole site was copied. Both stop then, because the nodes of the two sites would
//! choose independently, and mix their histories.
//!
//! From the handshake that reveals the duplicate, a process sends no vote and no acknowledgement until it has won, or
//! the duplicate has not answered for [`DUPLICATE_SILENT`]. Before that handshake, both may speak under one id, and the
//! other nodes count them as one.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::{Body, Duplicate, DuplicateRank};
use raft::{NodeKey, Time};

use crate::context::Context;
use crate::interface::{Event, StopReason};
use crate::trouble::Trouble;

/// How long a process must have known a leader to be established.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(10);

/// How often a process repeats its message until the duplicate answers.
const DUPLICATE_INTERVAL: Duration = Duration::from_millis(200);

/// How long a process waits for that answer before it assumes that the duplicate has died.
const DUPLICATE_SILENT: Duration = Duration::from_secs(5);

/// How long another node with this name is reported after it was last heard. The two replace each other's status at
/// least every 30 s.
const NAMESAKE_SILENT: Duration = Duration::from_mins(1);

/// The conflicting nodes and processes that this node has heard.
#[derive(Default)]
pub(crate) struct Duplicates {
    /// When another node with this name was last heard.
    namesake: Option<Time>,
    contest: Option<Contest>,
    /// Since when a leader has been known, ignoring gaps shorter than [`ESTABLISHED_AFTER`].
    led_since: Option<Time>,
    leaderless_since: Option<Time>,
    reported_wiped: bool,

    /// This node replaces another in the same process, which has emptied the data directory for it.
    has_predecessor: bool,
}

/// The decision between two processes with one node id.
struct Contest {
    duplicate: Incarnation,
    name: Name,
    /// How this process stands. It is fixed at the first contact, so that both compare the same values.
    ours: Duplicate,
    notify_at: Time,
    /// Until when this process stays silent in Raft. `None` once it has won.
    until: Option<Time>,
}

impl Duplicates {
    /// Whether this node must send no Raft messages.
    pub(crate) fn is_silent(&self) -> bool {
        let contest = self.contest.as_ref();
        contest.is_some_and(|contest| contest.until.is_some())
    }

    /// The trouble of another process with this node's id.
    pub(crate) fn same_id_trouble(&self) -> Option<Trouble> {
        let other = self.contest.as_ref()?.name.clone();
        Some(Trouble::Twin { other })
    }

    /// The trouble of another node with this node's name.
    pub(crate) fn same_name_trouble(&self, cx: &Context) -> Option<Trouble> {
        let is_recent = |at: Time| cx.now.since(at) < NAMESAKE_SILENT;
        let name = &cx.endpoint.name;
        self.namesake
            .is_some_and(is_recent)
            .then(|| Trouble::SharedName { name: name.clone() })
    }

    pub(crate) fn leaderless_since(&self) -> Option<Time> {
        self.leaderless_since
    }

    pub(crate) fn has_predecessor(&self) -> bool {
        self.has_predecessor
    }

    pub(crate) fn set_has_predecessor(&mut self, has_predecessor: bool) {
        self.has_predecessor = has_predecessor;
    }

    /// Checks whether the sender of a fresh message has this node's name or id.
    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context,
        from: &Name,
        key: NodeKey,
        incarnation: Incarnation,
    ) {
        if key == cx.endpoint.key {
            self.on_duplicate_lives(cx, from, incarnation);
        } else if *from == cx.endpoint.name {
            self.namesake = Some(cx.now);
        }
    }

    /// Another process with this node's id has proved that it is alive.
    pub(crate) fn on_duplicate_lives(
        &mut self,
        cx: &mut Context,
        name: &Name,
        duplicate: Incarnation,
    ) {
        let known = self.contest.as_ref();
        let known = known.is_some_and(|contest| contest.duplicate == duplicate);
        // Before a cluster is formed no node votes, and the formation detects shared ids.
        if known || !cx.endpoint.has_joined() {
            return;
        }
        let contest = Contest {
            duplicate,
            name: name.clone(),
            ours: Duplicate {
                stood: self.is_established(cx),
                rank: Some(rank(cx)),
            },
            notify_at: cx.now,
            until: Some(cx.now + cx.time_limit(DUPLICATE_SILENT, 3)),
        };
        self.contest = Some(contest);
        cx.event(Event::StatusChanged);
        self.notify_duplicate(cx);
    }

    fn notify_duplicate(&mut self, cx: &mut Context) {
        if let Some(contest) = &mut self.contest {
            contest.notify_at = cx.now + DUPLICATE_INTERVAL;
            let duplicate = Body::Duplicate(contest.ours);
            cx.endpoint.send_in_lobby(&contest.name, &duplicate);
        }
    }

    /// The duplicate has said how it stands. Returns a reason if this process must stop.
    pub(crate) fn on_duplicate(
        &mut self,
        cx: &mut Context,
        from: &Name,
        duplicate: Incarnation,
        theirs: Duplicate,
    ) -> Option<StopReason> {
        self.on_duplicate_lives(cx, from, duplicate);
        self.notify_duplicate(cx);
        let contest = self.contest.as_mut()?;
        if !outlasts((contest.ours, cx.endpoint.incarnation), (theirs, duplicate)) {
            return Some(StopReason::Twin(from.clone()));
        }
        // The duplicate is silent already, and stops when it hears how this process stands.
        contest.until = None;
        None
    }

    fn is_established(&self, cx: &Context) -> bool {
        let long =
            |since: Option<Time>| since.is_some_and(|at| cx.now.since(at) >= ESTABLISHED_AFTER);
        long(self.led_since) && !long(self.leaderless_since)
    }

    /// Whether this process has ever known a leader.
    pub(crate) fn has_known_leader(&self) -> bool {
        self.led_since.is_some()
    }

    /// Raft has found a leader, or has lost it.
    pub(crate) fn on_leader_known(&mut self, cx: &Context, known: bool) {
        let now = cx.now;
        if !known {
            self.leaderless_since.get_or_insert(now);
            return;
        }
        let gap = self.leaderless_since.take();
        if gap.is_some_and(|since| now.since(since) >= ESTABLISHED_AFTER) {
            self.led_since = None;
        }
        self.led_since.get_or_insert(now);
    }

    pub(crate) fn check(&mut self, cx: &mut Context, has_set_aside: bool) {
        self.wait_for_duplicate(cx);
        self.report_wiped(cx, has_set_aside);
    }

    fn wait_for_duplicate(&mut self, cx: &mut Context) {
        let waiting = |contest: &&Contest| contest.until.is_some();
        let Some(contest) = self.contest.as_ref().filter(waiting) else {
            return;
        };
        if contest.until.is_some_and(|until| cx.now >= until) {
            self.contest = None;
        } else if cx.now >= contest.notify_at {
            self.notify_duplicate(cx);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let contest = self.contest.as_ref();
        contest.and_then(|contest| Some(contest.until?.min(contest.notify_at)))
    }

    /// Detects a lost data directory under `--auto`. The cluster repairs that by itself, so this warning is the only
    /// sign of a disk that loses its data at each boot.
    fn new_disk(&self, cx: &Context, has_set_aside: bool) -> Option<Trouble> {
        let raft = cx.raft.as_ref().filter(|_| {
            cx.lobby.is_auto() && cx.consensus.started_empty && !cx.storage.is_ephemeral()
        })?;
        if self.has_predecessor || has_set_aside {
            return None; // The node has emptied its directory itself.
        }
        let (configuration, name) = (raft.configuration(), &cx.endpoint.name);
        let is_namesake = |key| key != raft.me() && configuration.name(key) == Some(name.as_str());
        let is_known = configuration.all_members().any(is_namesake);
        is_known.then(|| Trouble::NewDisk { name: name.clone() })
    }

    fn report_wiped(&mut self, cx: &mut Context, has_set_aside: bool) {
        if !self.reported_wiped
            && let Some(trouble) = wiped(cx).or_else(|| self.new_disk(cx, has_set_aside))
        {
            self.reported_wiped = true;
            cx.event(Event::Trouble(trouble));
        }
    }
}

fn rank(cx: &Context) -> DuplicateRank {
    let Some(raft) = &cx.raft else {
        return DuplicateRank::default();
    };
    DuplicateRank {
        is_led: cx.is_led(),
        has_other_voters: cx.voters().keys().any(|key| *key != cx.endpoint.key),
        term: raft.term(),
        last_index: raft.last_index(),
    }
}

/// Whether the first of two processes with one node id continues.
fn outlasts(
    (ours, own): (Duplicate, Incarnation),
    (theirs, other): (Duplicate, Incarnation),
) -> bool {
    let is_of_site = |rank: DuplicateRank| rank.is_led && rank.has_other_voters;
    match (ours.rank, theirs.rank) {
        _ if ours.stood != theirs.stood => ours.stood,
        (Some(ours), Some(theirs)) if is_of_site(ours) && is_of_site(theirs) => false,
        (Some(ours), Some(theirs)) => ours.cmp(&theirs).then(other.cmp(&own)).is_gt(),
        (None, _) | (_, None) => false,
    }
}

/// Detects a voter with this node's name and another id, which is this node before it lost its disk.
pub(crate) fn wiped(cx: &Context) -> Option<Trouble> {
    // The remedy needs a leader.
    if !cx.is_led() {
        return None;
    }
    if cx.lobby.is_auto() && cx.grows() {
        return None; // It takes that voter's place by itself.
    }
    if cx.is_voter(cx.endpoint.key) {
        return None; // The usual case, which must not allocate.
    }
    let (voters, name) = (cx.voters(), &cx.endpoint.name);
    let votes = voters.contains_key(&cx.endpoint.key);
    let is_there = !votes && voters.values().any(|voter| voter == name.as_str());
    is_there.then(|| Trouble::Wiped { name: name.clone() })
}

#[cfg(test)]
mod tests {
    use raft::{Index, Term};

    use super::*;
    use crate::tests::context::{config, leader};

    fn standing(stood: bool, is_led: bool, has_other_voters: bool, term: u64) -> Duplicate {
        let rank = DuplicateRank {
            is_led,
            has_other_voters,
            term: Term(term),
            last_index: Index(9),
        };
        Duplicate {
            stood,
            rank: Some(rank),
        }
    }

    #[test]
    fn a_process_is_silent_until_it_has_outlasted_its_duplicate() {
        let (name, copy) = (Name::new("a").unwrap(), Incarnation([2; 16]));
        for (known_for, stood, stops) in [(10, false, false), (10, true, true), (9, false, true)] {
            let (mut cx, mut duplicates) = (leader(&config()), Duplicates::default());
            duplicates.on_leader_known(&cx, true);
            cx.now = cx.now + Duration::from_secs(known_for);
            duplicates.on_message(&mut cx, &name, NodeKey(1), copy);
            assert!(duplicates.is_silent());

            let of_older_release = Duplicate { stood, rank: None };
            let stop = duplicates.on_duplicate(&mut cx, &name, copy, of_older_release);
            assert_eq!((stop.is_some(), duplicates.is_silent()), (stops, stops));
        }
    }

    #[test]
    fn one_of_two_continues_unless_a_whole_site_was_copied() {
        let (low, high) = (Incarnation([1; 16]), Incarnation([2; 16]));
        let alone = standing(true, true, false, 5);
        let of_site = standing(true, true, true, 5);
        for (first, second, continues) in [
            (alone, alone, [false, true]),
            (alone, standing(true, true, false, 4), [true, false]),
            (alone, standing(true, false, true, 6), [true, false]),
            (alone, standing(false, true, true, 6), [true, false]),
            (of_site, standing(true, true, false, 6), [true, false]),
            (of_site, standing(true, true, true, 6), [false, false]),
        ] {
            let (first, second) = ((first, high), (second, low));
            let found = [outlasts(first, second), outlasts(second, first)];
            assert_eq!(found, continues, "{first:?} {second:?}");
        }
    }
}
