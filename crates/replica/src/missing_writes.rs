//! Keeps a leader from answering with older user keys than its cluster has acknowledged.
//!
//! Raft's leader has every committed entry. That no longer holds after a take-over without an operator, or on a disk
//! that was put back from an old copy. Such a leader stores a [`MissingWrites`] record before it serves anything. It then
//! leads and grants claims as usual, but refuses user keys. `spec/Keys.tla` models these rules.
//!
//! | the leader | stores the record | which is deleted |
//! |---|---|---|
//! | has taken over from a silent peer | unless it had the only vote | when the peer follows it, or gives way |
//! | has taken over from a peer without its data | unless the broker shows that the peer made no progress alone | by an operator |
//! | lacks a committed entry that the broker or another node shows | always | when the last leader, or that node, gives way |
//!
//! An operator or the program can always delete it, and so accept the loss. If a node returns with newer keys, its
//! history wins (`split_brain/keys.rs`).
//!
//! The broker's evidence is the committed entry on the topic `leader`. A broker can return with an old file, so that
//! entry rules writes out only if the broker has outlived the process of this node that the entry names. Even then it
//! is not trusted against a peer that may still have its data.

use std::time::Duration;

use protocol::channel::keys::{ClusterId, Incarnation};
use protocol::leader_record::{Commit, LeaderRecord};
use protocol::name::Name;
use protocol::state::missing_writes::{Cause, KeysVersion, MissingWrites};
use protocol::state::reserved::MISSING_WRITES;
use protocol::state::store::Store;
use protocol::wire::Write;
use raft::{Index, LogPosition, NodeKey, Raft, Term, Time};

use crate::context::Context;
use crate::interface::Storage;
use crate::split_brain::Situation;
use crate::trouble::Trouble;

/// How soon the deletion of the record is proposed again if it has not been applied.
const PROPOSE_AGAIN: Duration = Duration::from_secs(2);

/// How long the first leader after a restart waits for the answers of online voters, on a fast link and in commits.
const ANSWER_TIME: Duration = Duration::from_secs(2);
const ANSWER_COMMITS: u32 = 6;

/// How many election timeouts a voter with a newer log has to win. It may be unable to.
const DEFER_TIMEOUTS: u32 = 3;

/// Tracks the evidence of writes that this node's log may lack.
#[derive(Default)]
pub(crate) struct KeyGuard {
    /// The last message on the topic `leader`, if it has a signed committed entry.
    hint: Option<LeaderRecord>,
    /// The newest committed entry that a node with keys has reported while this one had no leader.
    reported: Option<(Name, NodeKey, LogPosition)>,
    /// The process of this node that the broker is known to have seen until it last took part in its cluster.
    seen_process: Option<Incarnation>,
    /// The last term in which this node has begun to lead.
    checked_in: Term,
    /// The end of its log before that term.
    end: Option<LogPosition>,
    /// This process has followed a leader, or has led. Its log is therefore no old copy.
    has_known_leader: bool,
    /// The voters that it has asked for their committed entries meanwhile, and when it last did.
    asked: (Vec<NodeKey>, Time),
    /// Until then, user keys wait for each online voter to accept this leader's log.
    awaits_voters_until: Option<Time>,
    /// The log may have a record up to this entry.
    logged_until: Index,
    delete_at: Time,
}

impl KeyGuard {
    /// Takes a message on the topic `leader`, or `None` if it has no signed committed entry.
    pub(crate) fn on_hint(&mut self, hint: Option<LeaderRecord>) {
        self.hint = hint;
    }

    /// Takes the last committed entry from a node's hello. `None` withdraws it, as when the two histories are being ranked.
    pub(crate) fn on_hello(&mut self, from: &Name, key: NodeKey, entry: Option<LogPosition>) {
        self.reported.take_if(|(_, known, _)| *known == key);
        if let Some(entry) = entry
            && (self.reported.as_ref()).is_none_or(|(.., known)| entry.is_up_to_date_with(*known))
        {
            self.reported = Some((from.clone(), key, entry));
        }
    }

    /// This process knows a leader, or the broker retains the end of an earlier one.
    pub(crate) fn on_process_seen(&mut self, process: Incarnation) {
        self.seen_process = Some(process);
    }

    /// The cluster has a leader, which may be this node.
    pub(crate) fn on_leader(&mut self, cx: &Context) {
        if !std::mem::replace(&mut self.has_known_leader, true) {
            self.awaits_voters_until = Some(cx.now + cx.time_limit(ANSWER_TIME, ANSWER_COMMITS));
        }
        if !(cx.leads() && self.awaits_voters(cx)) {
            self.awaits_voters_until = None;
        }
    }

    /// Returns the online voters that a node with keys has yet to ask for their committed entries after its restart.
    pub(crate) fn voters_to_ask(&mut self, node: &Situation<'_>) -> Vec<(Name, NodeKey)> {
        if self.has_known_leader || !node.is_running || node.is_free_of_keys() {
            return Vec::new();
        }
        let (asked, asked_at) = &mut self.asked;
        let is_new = |key| key != node.key && node.is_voter(key) && !asked.contains(&key);
        let new = node.presence.active().filter(|it| is_new(it.key));
        let new = Vec::from_iter(new.map(|it| (it.name.clone(), it.key)));
        if !new.is_empty() {
            asked.extend(new.iter().map(|(_, key)| *key));
            *asked_at = node.now;
        }
        new
    }

    /// Whether an online voter has committed entries that this restarted node lacks. Only restored disks could elect it.
    pub(crate) fn defers_to_newer_log(&self, cx: &Context) -> bool {
        let (Some(raft), Some((name, key, entry))) = (&cx.raft, &self.reported) else {
            return false;
        };
        !self.has_known_leader
            && !raft.last().is_up_to_date_with(*entry)
            && cx.is_voter(*key)
            && cx.reaches(*key, name.as_str())
            && cx.now < self.asked.1 + DEFER_TIMEOUTS * raft.election_timeout()
    }

    /// Whether this leader has served no user keys yet, so that a record can still be stored.
    pub(crate) fn is_checking(&self) -> bool {
        self.awaits_voters_until.is_some()
    }

    /// Whether a voter may be about to show that a majority of restored disks has elected this node.
    fn awaits_voters(&self, cx: &Context) -> bool {
        let is_early = self.awaits_voters_until > Some(cx.now);
        let Some(raft) = cx.raft.as_ref().filter(|_| is_early) else {
            return false;
        };
        let has_answered = |key| (raft.follower(key)).is_none_or(|it| it.match_index > Index(0));
        let mut others = cx.presence.active().filter(|it| it.key != raft.me());
        others.any(|it| cx.is_voter(it.key) && !has_answered(it.key))
    }

    /// The broker may come back with an old file.
    pub(crate) fn on_disconnected(&mut self) {
        self.seen_process = None;
    }

    fn own_hint(&self, cluster: Option<ClusterId>) -> Option<&LeaderRecord> {
        let is_own = |hint: &&LeaderRecord| cluster.and_then(|id| hint.is_of(id)) == Some(true);
        self.hint.as_ref().filter(is_own)
    }

    /// Returns the record for a take-over from a peer that gives no sign.
    pub(crate) fn before_silent_peer(&self, node: &Situation<'_>) -> Option<MissingWrites> {
        let (peer, name) = node
            .voters()
            .into_iter()
            .find(|(key, _)| *key != node.key)?;
        self.record(
            node,
            Cause::SilentPeer,
            Some(name),
            Some(peer),
            node.raft?.last(),
        )
    }

    /// Returns the record for a take-over from a peer that is back without its data.
    pub(crate) fn before_lost_disk(
        &self,
        node: &Situation<'_>,
        peer: &Name,
    ) -> Option<MissingWrites> {
        let end = node.raft?.last();
        let committed = self
            .own_hint(node.cluster_id)
            .and_then(|it| it.committed.as_ref());
        // The peer announces each term and each change of the voters, and could commit nothing alone without one.
        let is_complete = committed
            .zip(self.seen_process)
            .is_some_and(|(it, process)| {
                it.pair.contains(&Commit::process(process))
                    && it.entry.term == end.term
                    && it.entry.index <= end.index
            });
        match is_complete {
            true => None,
            false => self.record(node, Cause::LostDisk, Some(peer.to_string()), None, end),
        }
    }

    /// Looks at the log of a new leader, also after a voter's late answer. Returns a record that it has to propose at once.
    pub(crate) fn on_leading(&mut self, node: &Situation<'_>, storage: Storage) -> Option<Write> {
        let raft = node.raft?;
        let is_checked = std::mem::replace(&mut self.checked_in, raft.term()) == raft.term();
        if is_checked && !(self.is_checking() && self.reported.is_some()) {
            return None;
        }
        let unapplied = raft.entries(node.store.applied() + 1);
        let logged = unapplied
            .iter()
            .rfind(|it| MissingWrites::is_changed_by(it));
        self.logged_until = logged.map_or(Index(0), |it| it.index);
        // A take-over has decided already.
        if logged.is_some_and(|it| it.term == raft.term()) || storage == Storage::Ephemeral {
            return None;
        }
        if !is_checked {
            let own_entries = unapplied.iter().filter(|it| it.term == raft.term()).count();
            self.end = raft.position_at(Index(raft.last_index().0 - own_entries as u64));
        }
        let end = self.end?;
        let reported = self.reported.take();
        let hint = self.own_hint(node.cluster_id);
        let record = match hint.filter(|it| !is_checked && is_beyond(it, end)) {
            Some(hint) => {
                let peer = hint.leader.as_ref().and_then(|it| other_member(raft, it));
                self.record(node, Cause::OldLog, None, peer, end)?
            }
            None => {
                let is_missing = |it: LogPosition| {
                    !end.is_up_to_date_with(it) && raft.position_at(it.index) != Some(it)
                };
                let (name, key, _) = reported.filter(|(.., it)| is_missing(*it))?;
                let name = Some(name.to_string());
                MissingWrites {
                    has_keys: true,
                    ..self.record(node, Cause::OldLog, name, Some(key), end)?
                }
            }
        };
        self.logged_until = raft.last_index() + node.queued_proposals + 1;
        Some(record.store())
    }

    /// Returns the record for a log whose own entries end at `end`, or `None` if it would serve no purpose.
    fn record(
        &self,
        node: &Situation<'_>,
        cause: Cause,
        name: Option<String>,
        peer: Option<NodeKey>,
        end: LogPosition,
    ) -> Option<MissingWrites> {
        let (state, hint) = (node.logged_state(), self.own_hint(node.cluster_id));
        let newer = hint.filter(|it| is_beyond(it, end));
        let holders = newer.into_iter().flat_map(|it| &it.keys_on);
        let others = holders.filter(|it| *it != node.name).map(Name::to_string);
        let mut record = MissingWrites {
            cause,
            nodes: name.into_iter().chain(others).collect(),
            peer,
            keys: KeysVersion::of(&state, end),
            has_keys: state.has_keys() || hint.is_some(),
            committed: hint.and_then(|it| it.committed.clone()),
        };
        // No key has been written since an earlier record, and its nodes are still missing.
        if let Some(earlier) = state.missing_writes() {
            if cause == Cause::OldLog && earlier.committed == record.committed {
                return None;
            }
            if cause == Cause::OldLog {
                record.cause = earlier.cause;
            }
            record.nodes.extend(earlier.nodes);
            record.peer = peer.filter(|_| earlier.peer == peer);
            record.keys = earlier.keys;
            record.has_keys |= earlier.has_keys;
        }
        record.nodes.sort_unstable();
        record.nodes.dedup();
        (record.has_keys || record.peer.is_some()).then_some(record)
    }

    /// Returns the committed entry for the topic `leader`, if the cluster stores user keys.
    ///
    /// A leader that may lack writes passes on the entry that it has found there, which is evidence for other nodes too.
    pub(crate) fn commit_to_announce(&self, cx: &Context) -> Option<Commit> {
        if !cx.is_current() || cx.store.applied() < self.logged_until {
            return self.own_hint(cx.endpoint.cluster_id())?.committed.clone();
        }
        if let Some(record) = refusing(&cx.store) {
            return record.committed;
        }
        let raft = cx.raft.as_ref().filter(|_| cx.store.has_keys())?;
        let process = |key| match key == raft.me() {
            true => Some(cx.endpoint.incarnation),
            false => cx.endpoint.peers.incarnation(key),
        };
        let pair = raft
            .partner()
            .into_iter()
            .flat_map(|peer| [raft.me(), peer]);
        Some(Commit {
            entry: raft.position_at(cx.store.applied())?,
            pair: pair.filter_map(process).map(Commit::process).collect(),
        })
    }

    /// The reason why the leader may not serve user keys, if there is one.
    pub(crate) fn refusal(&self, cx: &Context) -> Option<String> {
        match cx.store.applied() < self.logged_until || self.is_checking() {
            true => Some("the leader is checking whether its keys are the newest".to_owned()),
            false => trouble(cx).map(|it| it.to_string()),
        }
    }

    /// Deletes the record once it is void, or its peer has shown that no write is missing. `has_given_way` tells whether
    /// a node of another history has said so.
    pub(crate) fn delete_if_settled(
        &mut self,
        cx: &mut Context,
        has_given_way: impl Fn(NodeKey) -> bool,
    ) {
        let Some(raft) = cx.raft.as_ref().filter(|_| has_record(&cx.store)) else {
            return;
        };
        let is_needless = |record: MissingWrites| {
            // A peer with committed entries that this log lacks would not follow.
            let follows = |peer| {
                let matched = raft.follower(peer).map(|it| it.match_index);
                record.cause == Cause::SilentPeer && matched > Some(record.keys.log_end.index)
            };
            let is_paired = || raft.configuration().all_voters().count() > 1;
            record
                .peer
                .is_some_and(|it| follows(it) || has_given_way(it))
                || !record.has_keys && is_paired()
        };
        if cx.is_current() && cx.store.missing_writes().is_none_or(is_needless) {
            self.delete(cx);
        }
    }

    /// Has the leader delete the record.
    pub(crate) fn delete(&mut self, cx: &mut Context) {
        if cx.leads() && has_record(&cx.store) && cx.now >= self.delete_at {
            self.delete_at = cx.now + PROPOSE_AGAIN;
            cx.propose_own(MissingWrites::delete());
        }
    }
}

/// The record for which the leader refuses user keys, if there is one.
pub(crate) fn refusing(store: &Store) -> Option<MissingWrites> {
    store.missing_writes().filter(|it| it.has_keys)
}

/// The trouble of a leader that refuses user keys.
pub(crate) fn trouble(cx: &Context) -> Option<Trouble> {
    let record = refusing(&cx.store).filter(|_| cx.leads())?;
    Some(Trouble::MissingWrites {
        node: cx.endpoint.name.clone(),
        nodes: record.nodes,
        cause: record.cause,
    })
}

/// Whether the hint shows a committed entry that a log with this end lacks.
fn is_beyond(hint: &LeaderRecord, end: LogPosition) -> bool {
    let committed = hint.committed.as_ref();
    committed.is_some_and(|it| !end.is_up_to_date_with(it.entry))
}

fn has_record(store: &Store) -> bool {
    store.pair(MISSING_WRITES).is_some()
}

fn other_member(raft: &Raft, name: &Name) -> Option<NodeKey> {
    let configuration = raft.configuration();
    let mut members = configuration.all_members();
    members.find(|key| *key != raft.me() && configuration.name(*key) == Some(name.as_str()))
}
