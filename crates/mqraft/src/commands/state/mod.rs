//! Commands that read and change the replicated state.

mod events;
mod key;
mod lease;
mod range;
mod recipes;
mod show;
mod transaction;
mod watch;

pub(crate) use events::Events;
pub(crate) use key::{Add, Cas, Delete, Get, Put};
pub(crate) use lease::LeaseCommand;
pub(crate) use range::List;
pub(crate) use recipes::{Barrier, Election, Work};
pub(crate) use transaction::Txn;
pub(crate) use watch::Watch;
