//! Decides where and when a service runs.
//!
//! A *service* is a program that runs on one machine at a time, and moves when that machine fails.
//! Each machine that offers it is a *candidate* and waits in an election queue. The first in the
//! queue is the *holder* of the *claim*, a time-limited right to run the program.
//!
//! [`Machine`] is the state machine of one candidate, and the place to start reading. It does no
//! I/O, so `mqraft run`, the library and the simulator all drive the same code.
//!
//! ```text
//!                                        Machine
//!   the cluster's records ── place ──▶ placement ───▶ join, leave, start, give way
//!                                          │ back_off
//!   claim, checks, program ── step ──▶ supervisor ──▶ spawn, stop, kill, demote, vacate
//! ```
//!
//! The queue and the supervisor's deadlines keep a service from running twice. Placement only
//! decides who joins the queue, in which order, and when the holder steps down. A bug in placement
//! can therefore cause downtime, but not a second instance. It also means that a contender in the
//! plain election can take part: it counts as fit, with the default priority.
//!
//! - `placement` chooses the machine that should hold the claim.
//! - `supervisor` and `timing` decide when the program is started and stopped.
//! - `health` evaluates checks, and `lifespan` decides when exit code 0 is a failure.
//! - `back_off` delays restarts and counts failures against a machine. `crash_loop` covers
//!   candidates that die together with their program.
//! - `definition` detects machines that configure a service differently, and `reservation` detects
//!   services that use the same resource.
//! - `files` has the formats and rules of a replicated directory.
//! - `record` and `view` define and read the keys of a service.
//! - `order`, `maintenance`, `drill` and `drill_plan` implement an operator's commands.
//! - `history` stores recent events.
//! - `status`, `fault` and `verdict` describe a service to operators. `cluster_verdict` judges the
//!   whole cluster, and works out which failures it would survive.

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
    without_colours,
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
