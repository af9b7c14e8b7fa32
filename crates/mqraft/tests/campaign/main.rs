//! The tests that only `.ci/campaign` builds and runs.

mod upgrade;
