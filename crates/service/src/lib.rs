//! Services: named elections with a health and a place.
//!
//! The election's queue alone keeps a service from running twice. The rules here only decide who stands in that queue,
//! in which order, and when the winner gives way. So a candidate that knows nothing of them still takes part: it counts
//! as fit, with the default priority.
//!
//! - `record`: the keys that candidates and operators write;
//! - `view`: those keys, read;
//! - `health`: when the results of checks make a program unhealthy;
//! - `fitness`: how failures of a program count against a machine, and when they are forgiven;
//! - `crash_loop`: the same for candidates that crash themselves, and forget it;
//! - `placement`: one candidate's decisions;
//! - `status`, `fault`: a service as operators see it;
//! - `order`: an operator's orders, and whether one has been carried out.

mod crash_loop;
mod fault;
pub mod files;
mod fitness;
mod health;
mod order;
mod placement;
mod record;
mod signal;
mod status;
mod supervisor;
mod timing;
mod view;

pub use health::{CheckRules, Finding, Pulse, Tally, short_line};
pub use order::{FollowUp, Order, OrderReport, Outcome};
pub use placement::{Candidacy, Decision, Placement, Seat};
pub use record::{
    CandidateRecord, DEFAULT_PRIORITY, Fitness, Health, MoveReason, ServiceKey, ServiceOrder,
    StartRecord,
};
pub use replica::{DRAINS, SERVICES};
pub use signal::Signal;
pub use status::{Move, ServiceState, ServiceStatus, Standby, StandbyState, count_services};
pub use supervisor::{Grant, Input, Output, Repeat, Rules, Supervisor};
pub use timing::{GRACE, Limits, Timing};
pub use view::{ServiceKeys, ServiceView};
