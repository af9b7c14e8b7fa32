//! Long tests that only `.ci/campaign` builds.
//!
//! It runs them one at a time, so they need no `Turn` to isolate them from other tests' load.

mod dashboard;
mod flood;
mod power_cuts;
mod upgrade;
