//! Tests the store's recovery after restarts, power cuts and corruption.

mod common;
mod crashes;
mod rot;
mod stories;
