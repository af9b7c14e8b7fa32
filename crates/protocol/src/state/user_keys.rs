//! Tells requests for users' data from those for the cluster's own records.

use crate::state::{Action, FILES, RESERVED};
use crate::wire::{Operation, Write};

/// The copies of services' files count as user data, although their keys are reserved.
fn is_user_key(key: &[u8]) -> bool {
    !key.starts_with(RESERVED) || key.starts_with(FILES)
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

impl Operation {
    /// Whether the operation reads or writes user data.
    pub fn uses_user_keys(&self) -> bool {
        let uses = |action: &Action| match action {
            Action::Put { key, .. } | Action::Add { key, .. } => is_user_key(key),
            Action::Delete(range) | Action::Get { range, .. } => is_user_key(range.start()),
        };
        match self {
            Operation::Get(key) => is_user_key(key),
            Operation::Range(request) => is_user_key(request.range.start()),
            Operation::Write(Write::Transaction(transaction)) => {
                transaction.actions().any(uses)
                    || transaction.conditions.iter().any(|it| is_user_key(&it.key))
            }
            Operation::Write(write) => matches!(
                write,
                Write::Put { .. } | Write::Delete { .. } | Write::CompareAndSwap { .. }
            ),
            _ => false,
        }
    }
}
