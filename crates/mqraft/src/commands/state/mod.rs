//! Commands that read and change the replicated state.

mod events;
mod export;
mod key;
mod lease;
mod recipes;
mod show;
mod source;
mod transaction;
mod watch;

pub(crate) use events::Events;
pub(crate) use key::KeysCommand;
pub(crate) use lease::LeaseCommand;
pub(crate) use recipes::{Barrier, Election, Work};
pub(crate) use transaction::Txn;
pub(crate) use watch::Watch;
