//! Notices that the state which a client knew has been replaced, so that its revisions and leases are void.
//!
//! After a restore, or when a cluster without keys was replaced, the topic `leader` names another cluster. Anyone may
//! write that topic, so it only makes the client ask the nodes. A take-over keeps the cluster: there the nodes end the
//! watches, and know no lease of the other history.
//!
//! A client of a cluster with keys follows only a restored or recovered one. Otherwise it keeps waiting for its own.

use protocol::channel::keys::ClusterId;
use protocol::leader_record::LeaderRecord;
use protocol::state::Watched;
use protocol::wire::{Ancestry, Formation, Hello};
use raft::ClientId;

use super::requests::Requests;
use super::{Client, ClientEffect, ClientEvent};

#[derive(Default)]
pub(super) struct Lineage {
    /// The last message on the topic `leader`.
    hint: Option<LeaderRecord>,
    /// The client's cluster was last known to store no keys.
    is_replaceable: bool,
}

impl Client {
    pub(super) fn note_hint(&mut self, hint: LeaderRecord) {
        if let Some(last) = self.lineage.hint.replace(hint)
            && self.cluster_id().and_then(|id| last.is_of(id)) == Some(true)
        {
            self.lineage.is_replaceable = !last.has_keys();
        }
        if self.seeks_other_cluster() {
            (self.asks_status, self.ask_at) = (true, self.now);
        }
    }

    /// Whether the topic `leader` names another cluster than the client's.
    pub(super) fn seeks_other_cluster(&self) -> bool {
        let both = self.lineage.hint.as_ref().zip(self.cluster_id());
        self.expected.is_none() && both.is_some_and(|(hint, own)| hint.is_of(own) == Some(false))
    }

    /// Moves to the cluster of this hello, if that has replaced the client's.
    pub(super) fn consider_moving(&mut self, id: ClusterId, formation: &Formation, hello: &Hello) {
        let is_hinted = self
            .lineage
            .hint
            .as_ref()
            .is_some_and(|hint| hint.is_of(id) == Some(true));
        let leads = hello
            .report
            .as_ref()
            .is_some_and(|it| it.leads && !it.is_yielding);
        let is_successor =
            self.lineage.is_replaceable || matches!(formation.ancestry(), Ancestry::Restored(_));
        if !(self.seeks_other_cluster() && is_hinted && leads && is_successor) {
            return;
        }
        self.begin_new_history();
        for (token, error) in self.requests.abandon() {
            self.effects.push(ClientEffect::Done {
                token,
                result: Err(error),
            });
        }
        self.requests = Requests::new(ClientId(self.endpoint.nonces.draw()));
        self.endpoint.join(formation);
        (self.leader, self.led_term) = (None, None);
    }

    fn begin_new_history(&mut self) {
        self.event(ClientEvent::NewHistory);
        for token in self.watches.end_all() {
            let watched = Watched::Compacted { oldest: 0 };
            self.effects.push(ClientEffect::Watched { token, watched });
        }
    }
}
