//! Which of two histories has the newer user keys, if one of them may lack writes (`missing_writes.rs`).
//!
//! Such a history has acknowledged no write since it began to lead, so it loses none by giving way. It therefore ranks by
//! the keys that it had before (`rank.rs`). If both have the same keys, the take-over stands and no service is interrupted.
//!
//! ```text
//! b (has taken over, refuses keys)                  a (returns)
//!   │ ─── Hello { version, awaits a } ───────────────►│  has no newer keys, and accepts no more writes
//!   │ ◄── Hello { version, gives way } ───────────────│
//!   │     deletes its record, and serves keys         │
//!   │ ─── Hello { version } ─────────────────────────►│  joins as a new node
//! ```
//!
//! The loser stays until the winner has heard it, because on an empty disk it could no longer vouch for anything.

use std::cmp::Ordering;

use protocol::state::missing_writes::{KeysVersion, MissingWrites};
use protocol::wire::KeysReport;
use raft::NodeKey;

use super::SplitBrain;
use super::others::ForeignClusterState;
use super::situation::Situation;

impl Situation<'_> {
    /// Describes this node's keys to a node of another history. This reads all of them.
    pub(super) fn keys_report(
        &self,
        to: NodeKey,
        fork: Option<&ForeignClusterState>,
    ) -> Option<KeysReport> {
        let token_floor = self.pair_token_floor()?;
        let state = self.logged_state();
        let record = state.missing_writes();
        let version = match &record {
            Some(record) => record.keys,
            None => KeysVersion {
                token_floor,
                ..KeysVersion::of(&state, self.raft?.last())
            },
        };
        Some(KeysReport {
            version,
            may_lack_writes: record.is_some(),
            has_written_alone: self.votes_alone()
                && !record.as_ref().is_some_and(MissingWrites::is_of_take_over),
            awaits_receiver: record.is_some_and(|it| it.peer == Some(to)),
            gives_way: self.queued_proposals == 0
                && fork.is_some_and(|it| self.gives_way_to(to, it)),
        })
    }

    /// Whether this node has lost to that one, and can vouch for all writes of its own history.
    pub(super) fn gives_way_to(&self, key: NodeKey, fork: &ForeignClusterState) -> bool {
        fork.rank.by_operator() == Some(Ordering::Less)
            && self.votes_alone()
            && self
                .log_summary()
                .missing_peer
                .is_none_or(|it| it == Some(key))
    }
}

/// Orders our keys and theirs, if one side may lack writes and the keys differ.
pub(super) fn order(ours: KeysReport, theirs: KeysReport) -> Option<Ordering> {
    if !(ours.may_lack_writes || theirs.may_lack_writes)
        || ours.version.checksum == theirs.version.checksum
    {
        return None;
    }
    // Where each side may have writes of its own, the longer log is no reason to give up the other.
    let by_log = match ours.has_written_alone && theirs.has_written_alone {
        true => Ordering::Equal,
        false => ours.version.compare_logs(&theirs.version),
    };
    Some(ours.version.compare_origins(&theirs.version).then(by_log)).filter(|it| it.is_ne())
}

impl SplitBrain {
    /// Whether this node of another history has given way, and has no writes that ours lacks.
    pub(crate) fn has_given_way(&self, key: NodeKey) -> bool {
        self.others.state(key).is_some_and(|state| {
            state.rank.by_operator() == Some(Ordering::Greater)
                && state.report.keys.is_some_and(|it| it.gives_way)
        })
    }

    /// Whether this node belongs to another history, whose keys are older than ours.
    pub(crate) fn has_older_keys(&self, key: NodeKey) -> bool {
        let state = self.others.state(key);
        state.is_some_and(|it| it.rank.by_keys() == Some(Ordering::Greater))
    }
}
