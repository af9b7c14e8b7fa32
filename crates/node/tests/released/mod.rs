//! Opens the data that earlier releases stored.

mod counter;
mod stored;
