//! Claims in the state: the keys by which locks, elections and shards are held or waited for, and their fencing tokens.
//!
//! A claim's token is the revision at which its key was created. `state/tokens.rs` has how tokens are raised.

use std::time::Duration;

use bytes::Bytes;

use crate::state::pair::Pair;
use crate::state::queue::Queue;
use crate::state::reserved::{GROUPS, PAIRED, TOKEN_FLOOR};
use crate::state::store::Store;
use crate::state::tokens::parse_floor;
use crate::state::{Action, KeyEvent, KeyRange, LeaseId, RESERVED};
use crate::wire::Write;

/// The prefixes of the keys of claims.
const PREFIXES: [&[u8]; 3] = [
    Queue::Election.root().as_bytes(),
    GROUPS.as_bytes(),
    Queue::Lock.root().as_bytes(),
];

fn is_claim(key: &[u8]) -> bool {
    PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

impl Write {
    /// Whether it may give out a token.
    #[doc(hidden)]
    pub fn makes_claim(&self) -> bool {
        let puts_claim =
            |action: &Action| matches!(action, Action::Put { key, .. } if is_claim(key));
        matches!(self, Write::Transaction(transaction) if transaction.actions().any(puts_claim))
    }

    /// Whether it may begin a claim: by making one, or by removing one that another waits behind.
    #[doc(hidden)]
    pub fn may_begin_claim(&self) -> bool {
        let touches_claims = |action: &Action| match action {
            Action::Put { key, .. } | Action::Delete(KeyRange::Key(key)) => is_claim(key),
            Action::Delete(range) => range.start().starts_with(RESERVED),
            Action::Get { .. } | Action::Add { .. } => false,
        };
        match self {
            Write::Transaction(transaction) => transaction.actions().any(touches_claims),
            Write::Revoke(_) => true,
            _ => false,
        }
    }
}

impl Store {
    /// All claims that are held or waited for.
    pub fn claims(&self) -> impl Iterator<Item = &Pair> {
        let with_prefix = |prefix: &'static [u8]| {
            let from = self.pairs.range(Bytes::from_static(prefix)..);
            from.take_while(move |(key, _)| key.starts_with(prefix))
        };
        let pairs = PREFIXES.into_iter().flat_map(with_prefix);
        pairs
            .map(|(_, pair)| pair)
            .filter(|pair| pair.lease != LeaseId::NONE)
    }

    /// The longest time to live of a claim.
    pub fn longest_claim(&self) -> Duration {
        let leases = self
            .claims()
            .filter_map(|claim| self.leases.get(claim.lease));
        Duration::from_millis(leases.map(|lease| lease.ttl_ms).max().unwrap_or(0))
    }

    /// Whether this lease holds a claim.
    pub fn holds_claim(&self, lease: LeaseId) -> bool {
        let held = self.leases.get(lease);
        held.is_some_and(|held| held.keys.iter().any(|key| is_claim(key)))
    }

    /// Returns the lower bound for new fencing tokens.
    pub fn token_floor(&self) -> u64 {
        let pair = self.pairs.get(TOKEN_FLOOR);
        pair.and_then(|pair| parse_floor(&pair.value)).unwrap_or(0)
    }

    /// How often the second node of a pair has got its vote.
    pub fn pairings(&self) -> u64 {
        self.pairs.get(PAIRED).map_or(0, |pair| pair.version)
    }

    /// No token of this cluster, or of one that it has met, is higher. 0 if there was none.
    pub fn highest_token(&self) -> u64 {
        let token = |event: &KeyEvent| match event {
            KeyEvent::Put(put) if is_claim(&put.key) => Some(put.modified),
            _ => None,
        };
        let newest = self.history.events().iter().rev().find_map(token);
        let own = newest.unwrap_or(self.history.compacted());
        own.max(self.token_floor())
    }
}
