//! The tests that only `.ci/campaign` builds. It runs them one at a time, so they take no `Turn`.

mod dashboard;
mod flood;
mod power_cuts;
mod upgrade;
