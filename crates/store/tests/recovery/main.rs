//! What the store recovers after restarts, power cuts and damage.

mod common;
mod crashes;
mod rot;
mod stories;
