//! Which services have files that are known to be old after a take-over by time.
//!
//! A node may know that its peer had gone on without it: the topic `leader` says so, or it has no vote in its own log.
//! It then records that the peer has the newest files, before any claim begins. Two rules keep an orderly shutdown from
//! being worse than a power cut:
//!
//! - A node that votes alone lists on the topic `leader` the copies that have not changed since. Those are not old.
//! - A vote that a node gave up as its machine shut down is no evidence, since the peer may have stopped with it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::leader_record::LeaderRecord;
use protocol::map_of;
use protocol::name::Name;
use raft::Time;

use super::{Action, Situation};

/// How soon the records of old files are proposed again if they have not been applied.
const PROPOSE_AGAIN: Duration = Duration::from_secs(2);

/// How often the copies are compared at most.
const COMPARE_INTERVAL: Duration = Duration::from_millis(250);

/// How many copies fit into the message on the topic `leader`. Further ones count as changed.
const MAX_LISTED: usize = 48;

#[derive(Default)]
pub(super) struct OldFiles {
    /// The last message on the topic `leader`.
    hint: Option<LeaderRecord>,
    /// That message was signed with a cluster key that this node lacks.
    pub(super) has_other_key: bool,
    missed: Option<Missed>,
    unchanged: Option<Unchanged>,
}

/// The peer had gone on without this node, and that is not recorded yet.
struct Missed {
    peer: Name,
    /// The tags of the copies that it had not changed.
    unchanged: Vec<String>,
    propose_at: Time,
}

/// The copies that have not changed since this node began to vote alone.
struct Unchanged {
    /// Fingerprints, keyed by service.
    copies: BTreeMap<String, String>,
    tags: Vec<String>,
    /// The revision at the last comparison, and the earliest time of the next.
    compared: (u64, Time),
}

/// Only a holder of the cluster key can call a copy unchanged.
fn tagged(service: &str, fingerprint: &str) -> Vec<u8> {
    format!("copy\n{service}\n{fingerprint}").into_bytes()
}

impl OldFiles {
    pub(super) fn on_hint(&mut self, hint: Option<&LeaderRecord>, is_verified: bool) {
        self.has_other_key = !is_verified && hint.is_some_and(|it| it.tag.is_some());
        self.hint = hint.cloned();
    }

    /// The peer's hint, if it is from after the end of this node's log. A broker that has lost power may keep an older one.
    pub(super) fn newer_hint(&self, node: &Situation<'_>, peer: &Name) -> Option<&LeaderRecord> {
        let raft = node.raft?;
        let configured = Some(raft.configuration_index().0);
        let hint = self
            .hint
            .as_ref()
            .filter(|it| it.leader.as_ref() == Some(peer))?;
        let is_newer = hint.term > Some(raft.last().term)
            || hint.alone > configured
            || !node.is_voter(node.key) && hint.alone == configured;
        is_newer.then_some(hint)
    }

    /// Whether old files are yet to be recorded.
    pub(super) fn is_pending(&self) -> bool {
        self.missed.is_some()
    }

    /// The tags for this node's message on the topic `leader`.
    pub(super) fn unchanged(&self) -> &[String] {
        self.unchanged.as_ref().map_or(&[], |it| &it.tags)
    }

    /// This node is about to take over. Returns whether `peer` is known to have gone on without it.
    pub(super) fn on_take_over(
        &mut self,
        node: &Situation<'_>,
        peer: &Name,
        was_shut_down: bool,
    ) -> bool {
        let has_vote = node.is_voter(node.key);
        let unchanged = match self.newer_hint(node, peer) {
            Some(hint) => hint.unchanged.clone(),
            None if has_vote || was_shut_down => return false,
            None => Vec::new(),
        };
        self.missed = Some(Missed {
            peer: peer.clone(),
            unchanged,
            propose_at: node.now,
        });
        true
    }

    /// Records that the peer has the newest files, once this leader has applied its whole log.
    pub(super) fn record(&mut self, node: &Situation<'_>) -> Option<Action> {
        let is_current = node.leads() && node.applied_term == node.term();
        let missed = self.missed.as_mut().filter(|_| is_current)?;
        let is_listed = |(service, fingerprint): &(String, String)| {
            let mut tags = missed.unchanged.iter().take(MAX_LISTED);
            tags.any(|tag| node.ring.verify(&tagged(service, fingerprint), tag))
        };
        let copies = (node.services.copies)(node.store).into_iter();
        let current: BTreeSet<String> = copies.filter(is_listed).map(|(name, _)| name).collect();
        let writes = (node.services.outdate_files)(node.store, &missed.peer, &current);
        if writes.is_empty() {
            self.missed = None;
            return None;
        }
        let is_due = node.now >= missed.propose_at;
        is_due.then(|| {
            missed.propose_at = node.now + PROPOSE_AGAIN;
            Action::Propose(writes)
        })
    }

    /// Follows the copies while this node votes alone. The list only shrinks, so the topic `leader` changes seldom.
    pub(super) fn compare_copies(&mut self, node: &Situation<'_>, is_alone: bool) {
        if !is_alone {
            self.unchanged = None;
            return;
        }
        let (revision, copies_in) = (node.store.revision(), node.services.copies);
        let copies = match &self.unchanged {
            None => map_of(copies_in(&node.logged_state()).into_iter().take(MAX_LISTED)),
            Some(Unchanged {
                copies, compared, ..
            }) => {
                let is_due = compared.0 != revision && node.now >= compared.1;
                if !is_due || copies.is_empty() || node.applied_term != node.term() {
                    return;
                }
                let mut present = copies_in(node.store);
                present.retain(|service, fingerprint| copies.get(service) == Some(fingerprint));
                present
            }
        };
        let tag = |(service, copy): (&String, &String)| node.ring.tag(&tagged(service, copy));
        self.unchanged = Some(Unchanged {
            tags: copies.iter().map(tag).collect(),
            copies,
            compared: (revision, node.now + COMPARE_INTERVAL),
        });
    }
}
