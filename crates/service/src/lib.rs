//! The rules of a service: a program that runs on one machine at a time, and moves when that machine fails.
//!
//! ```text
//!                                        Machine
//!   the cluster's records ── place ──▶ placement ───▶ join, leave, start, give way
//!                                          │ back_off
//!   claim, checks, program ── step ──▶ supervisor ──▶ spawn, stop, kill, demote, vacate
//! ```
//!
//! The crate is pure. `mqraft run`, the library's candidates and the simulator all drive the same [`Machine`].
//!
//! The election's queue and the supervisor's deadlines keep a service from running twice. Placement only decides who
//! stands in that queue, in which order, and when the winner gives way. So a fault in placement can cost time but not
//! safety, and a candidate of an earlier version still takes part: it counts as fit, with the default priority.
//!
//! - `placement`: which machine is to have the claim;
//! - `supervisor`, `timing`: when its program is started and ended;
//! - `health`: when the results of checks make a program unhealthy; `lifespan`: when exit code 0 is a failure;
//! - `definition`, `reservation`: machines that define a service differently, and services that name one resource;
//! - `back_off`: how failures delay a restart and count against a machine. `crash_loop` counts the failures of
//!   candidates that die with their program;
//! - `files`: whose files count at a takeover, and the formats of the copy;
//! - `record`, `view`: the keys that candidates and operators write and read;
//! - `order`: an operator's orders. They are keys, so they outlast restarts, and no leader has to know of services;
//! - `maintenance`: the orders to restart, pause and resume;
//! - `drill`, `drill_plan`: trying each standby;
//! - `history`: the last events of a service;
//! - `status`, `fault`, `verdict`: a service as operators see it;
//! - `cluster_verdict`: the verdict on the whole cluster, and the losses that it survives.

mod back_off;
mod cluster_verdict;
mod crash_loop;
mod definition;
mod drill;
mod drill_plan;
mod fault;
pub mod files;
mod health;
mod history;
mod interface;
mod lifespan;
mod machine;
mod maintenance;
mod order;
mod placement;
mod record;
mod reservation;
mod signal;
mod status;
mod supervisor;
mod timing;
mod verdict;
mod view;

pub use cluster_verdict::{
    Absence, ClusterFacts, ClusterVerdict, Level, Survival, Voters, ago, for_shell,
};
pub use definition::Definition;
pub use drill::{DrillLeg, DrillRecord, DrillState, DrillStatus};
pub use health::{CheckRules, Finding, Pulse, Tally, Verdict, short_line};
pub use history::{
    EventKind, HistoryHead, MAX_EVENTS, Note, ServiceEvent, history_of, read_event, read_history,
};
pub use interface::{Grant, Input, Output, Repeat, Rules};
pub use machine::Machine;
pub use maintenance::Maintenance;
pub use order::{FollowUp, Order, OrderReport, Outcome};
pub use placement::{Awaited, Candidacy, DEMOTION, Decision, Obstacle, Placement, Seat};
pub use record::{
    CandidateRecord, DEFAULT_PRIORITY, FilesRecord, Fitness, Health, MoveReason, ServiceKey,
    ServiceOrder, StartRecord,
};
pub use replica::DRAINS;
pub use replica::reserved::HISTORY;
pub use reservation::Reservation;
pub use signal::Signal;
pub use status::{Move, ServiceState, ServiceStatus, Standby, StandbyState, count_services};
pub use timing::{GRACE, Limits, Timing};
pub use view::{ServiceKeys, ServiceView};

/// The prefix of the keys of all services.
pub const SERVICES: &str = replica::reserved::SERVICES;

/// How a node reads and writes the records of services.
pub const RECORDS: replica::ServiceRecords = replica::ServiceRecords {
    count: count_services,
    has_stopped_service: status::has_stopped_service,
    copies: files::copies,
    outdate_files: files::outdate_files,
};
