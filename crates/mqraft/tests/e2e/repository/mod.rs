//! Checks the documentation's links, the tutorial's commands and the dependencies between crates.

mod docs;
mod layers;
mod tutorial;
