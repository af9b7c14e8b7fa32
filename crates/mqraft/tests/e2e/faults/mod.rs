//! Tests real processes under load and random faults.
//!
//! The runs are short by default. `.ci/campaign` gives each test a larger `testkit::Budget` and a new seed.

mod chaos;
mod founding;
mod pair;
mod promise;
mod requests;
mod rolling;
mod services;
mod singleton;
#[cfg(target_os = "linux")]
mod worker;
