//! What a cluster has to lose: users' keys, leases and fencing tokens, also in entries that are not applied yet.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use protocol::state::NODES;
use protocol::state::reserved::{MISSING_WRITES, PAIRED, RETIRED, TOKEN_CLOCK, TOKEN_FLOOR};
use protocol::state::store::Store;
use protocol::wire::command;
use raft::{LogPosition, NodeKey, Payload, Raft};

use crate::service_records::ServiceRecords;

/// Keys that a cluster keeps about itself. Its end deletes them, since older releases take them for a reason to stay.
pub(super) const BOOKKEEPING: [&[u8]; 3] = [PAIRED, TOKEN_CLOCK, MISSING_WRITES];

/// Whether a state holds nothing but the list of nodes.
fn holds_only_presence(store: &Store) -> bool {
    holds_only_presence_and(store, |_| false)
}

pub(super) fn holds_only_presence_and(
    store: &Store,
    is_dispensable: impl Fn(&Bytes) -> bool,
) -> bool {
    let is_presence =
        |key: &Bytes| key.starts_with(NODES) || *key == RETIRED || *key == TOKEN_FLOOR;
    store.leases().is_empty()
        && store
            .keys()
            .all(|key| is_presence(key) || is_dispensable(key))
}

/// The name of a node of the other cluster, if the end of this one is the last thing written to a state without user keys.
pub(super) fn retired_for(store: &Store) -> Option<Bytes> {
    let end = store.get(RETIRED);
    let other = end.value?.0;
    (end.modified == store.revision() && holds_only_presence(store)).then_some(other)
}

/// A summary of the state after all entries of the log, committed or not.
#[derive(Clone, Copy, Default)]
pub(super) struct LogSummary {
    pub(super) is_free_of_keys: bool,
    pub(super) longest_lease: Duration,
    /// The longest of the leases that hold a claim.
    pub(super) longest_claim: Duration,
    pub(super) highest_token: u64,
    pub(super) token_floor: u64,
    pub(super) pairings: u64,
    pub(super) has_stopped_service: bool,
    /// If the state may lack writes: the node whose return would show that, if there is one.
    pub(super) missing_peer: Option<Option<NodeKey>>,
    /// The state may lack writes because of a take-over.
    pub(super) is_unconfirmed_take_over: bool,
}

impl LogSummary {
    pub(super) fn of(store: &Store, services: &ServiceRecords) -> LogSummary {
        let longest = store.leases().iter().map(|(_, held)| held.ttl_ms).max();
        LogSummary {
            longest_claim: store.longest_claim(),
            highest_token: store.highest_token(),
            token_floor: store.token_floor(),
            pairings: store.pairings(),
            has_stopped_service: (services.has_stopped_service)(store),
            missing_peer: store.missing_writes().map(|it| it.peer),
            is_unconfirmed_take_over: store
                .missing_writes()
                .is_some_and(|it| it.is_of_take_over()),
            is_free_of_keys: store.is_free_of_user_keys(),
            longest_lease: Duration::from_millis(longest.unwrap_or(0)),
        }
    }
}

/// The summary of the whole log, and where the log ended then. Making one takes a copy of the state.
#[derive(Default)]
pub(crate) struct SummaryCache(Mutex<Option<(LogPosition, LogSummary)>>);

impl SummaryCache {
    pub(super) fn of_log(
        &self,
        raft: &Raft,
        services: &ServiceRecords,
        saved_state: impl FnOnce() -> Option<Store>,
    ) -> LogSummary {
        let end = raft.last();
        let found = self.0.lock();
        let mut found = found.unwrap_or_else(PoisonError::into_inner);
        if let Some((judged, summary)) = *found
            && judged == end
        {
            return summary;
        }
        let summary = match saved_state() {
            Some(mut store) => {
                for entry in raft.entries(store.applied() + 1) {
                    store.apply(&entry);
                    // A write behind the cluster's end is never applied, and so was never acknowledged.
                    let is_own =
                        matches!(&entry.payload, Payload::Command(c) if c.client == command::OWN);
                    if is_own && retired_for(&store).is_some() {
                        break;
                    }
                }
                LogSummary::of(&store, services)
            }
            // An unreadable snapshot may be the last copy of the users' keys.
            None => LogSummary::default(),
        };
        *found = Some((end, summary));
        summary
    }
}

#[cfg(test)]
mod tests {
    use protocol::state::Action;
    use protocol::wire::Write;
    use protocol::wire::command::{command, own_command};
    use raft::{
        ClientId, Durable, Entry, HardState, Index, NodeKey, Options, RequestNumber, Term, Time,
    };

    use super::*;

    /// A log in which a user's write has raced with the end of the cluster.
    fn log(is_write_first: bool) -> Vec<Entry> {
        let write = Write::put("door", "open");
        let write = command(ClientId(1), RequestNumber(1), None, None, write);
        let end = Write::Own(vec![Action::put(RETIRED, "other")]);
        let end = own_command(RequestNumber(1), end);
        let commands = match is_write_first {
            true => [write, end],
            false => [end, write],
        };
        let entry = |(index, command)| Entry::new(Index(index), Term(1), Payload::Command(command));
        (1..).zip(commands).map(entry).collect()
    }

    #[test]
    fn a_write_before_the_end_cancels_it() {
        let successor = |entries: &[Entry]| {
            let mut store = Store::default();
            for entry in entries {
                store.apply(entry);
            }
            retired_for(&store)
        };
        assert_eq!(successor(&log(false)[..1]), Some("other".into()));
        assert_eq!(successor(&log(true)), None);
    }

    #[test]
    fn a_write_after_the_end_is_no_key_to_keep() {
        for is_write_first in [false, true] {
            let durable = Durable::of_log(HardState::new(Term(1), None), log(is_write_first));
            let raft = Raft::new(NodeKey(1), Options::default(), 7, durable, Time(0));
            let (cache, services) = (SummaryCache::default(), ServiceRecords::NONE);
            let summary = cache.of_log(&raft, &services, || Some(Store::default()));
            assert_eq!(summary.is_free_of_keys, !is_write_first);
        }
    }
}
