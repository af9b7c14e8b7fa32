//! Tells requests for users' data from those for the cluster's own records.

use crate::state::{Action, FILES, RESERVED};
use crate::wire::Write;

/// The copies of services' files count as user data, although their keys are reserved.
fn is_user_key(key: &[u8]) -> bool {
    !key.starts_with(RESERVED) || key.starts_with(FILES)
}

impl Write {
    pub(crate) fn may_store_user_key(&self) -> bool {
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
