//! The documentation and the architecture say what is so.

mod docs;
mod layers;
mod tutorial;
