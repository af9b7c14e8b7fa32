//! Tells requests for users' data from those for the cluster's own records.

use crate::state::{Action, FILES, RESERVED, Transaction};
use crate::wire::{Operation, Write};

/// The copies of services' files count as user data, although their keys are reserved.
fn is_user_key(key: &[u8]) -> bool {
    is_unreserved(key) || key.starts_with(FILES)
}

fn is_unreserved(key: &[u8]) -> bool {
    !key.starts_with(RESERVED)
}

impl Write {
    #[doc(hidden)]
    pub fn may_store_user_key(&self) -> bool {
        let stores = |action: &Action| match action {
            Action::Put { key, .. } | Action::Add { key, .. } => is_user_key(key),
            Action::Delete(_) | Action::Get { .. } => false,
        };
        match self {
            Write::Put { .. } => true,
            Write::CompareAndSwap { value, .. } => value.is_some(),
            Write::Transaction(transaction) => transaction.actions().any(stores),
            _ => false,
        }
    }
}

impl Transaction {
    fn uses(&self, is_meant: fn(&[u8]) -> bool) -> bool {
        let uses = |action: &Action| match action {
            Action::Put { key, .. } | Action::Add { key, .. } => is_meant(key),
            Action::Delete(range) | Action::Get { range, .. } => is_meant(range.start()),
        };
        self.actions().any(uses) || self.conditions.iter().any(|it| is_meant(&it.key))
    }

    /// Whether the transaction reads or writes a key that is not reserved.
    #[doc(hidden)]
    pub fn uses_unreserved_keys(&self) -> bool {
        self.uses(is_unreserved)
    }
}

impl Operation {
    /// Whether the operation reads or writes user data.
    pub fn uses_user_keys(&self) -> bool {
        self.uses(is_user_key)
    }

    /// Whether the operation reads or writes user data other than the copies of services' files.
    pub fn uses_unreserved_keys(&self) -> bool {
        self.uses(is_unreserved)
    }

    fn uses(&self, is_meant: fn(&[u8]) -> bool) -> bool {
        match self {
            Operation::Get(key) => is_meant(key),
            Operation::Range(request) => is_meant(request.range.start()),
            Operation::Write(Write::Transaction(transaction)) => transaction.uses(is_meant),
            Operation::Write(write) => matches!(
                write,
                Write::Put { .. } | Write::Delete { .. } | Write::CompareAndSwap { .. }
            ),
            _ => false,
        }
    }
}
