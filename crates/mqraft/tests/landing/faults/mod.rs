//! Real processes under load and random faults. The runs are short here: `.ci/campaign` lengthens them
//! through the variables that each module names.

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
