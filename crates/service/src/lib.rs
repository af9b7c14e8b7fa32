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
//! - `reservation` detects services that use the same resource.
//! - `files` has the formats and rules of a replicated directory.
//! - `order`, `maintenance` and `drill_plan` implement an operator's commands.
//!
//! The records that these rules read and write are in the crate `status`, whose types this crate re-exports.

mod back_off;
mod crash_loop;
mod drill_plan;
pub mod files;
mod health;
mod interface;
mod lifespan;
mod machine;
mod maintenance;
mod order;
mod placement;
mod reservation;
mod signal;
mod supervisor;
mod timing;

pub use drill_plan::plan_drill;
pub use health::{CheckRules, Finding, Pulse, Tally, Verdict};
pub use interface::{Grant, Input, Output, Repeat, Rules};
pub use machine::Machine;
pub use maintenance::Maintenance;
pub use order::{FollowUp, Order, OrderReport, Outcome};
pub use placement::{Awaited, Candidacy, DEMOTION, Decision, Obstacle, Placement, Seat};
pub use replica::DRAINS;
pub use replica::reserved::HISTORY;
pub use reservation::Reservation;
pub use signal::Signal;
pub use status::{
    Absence, CandidateRecord, ClusterFacts, ClusterVerdict, DEFAULT_PRIORITY, Definition, DrillLeg,
    DrillRecord, DrillState, DrillStatus, EventKind, FilesRecord, Fitness, Health, HistoryHead,
    Level, MAX_EVENTS, Move, MoveReason, Note, RECORDS, SERVICES, ServiceEvent, ServiceKey,
    ServiceKeys, ServiceOrder, ServiceState, ServiceStatus, ServiceView, Standby, StandbyState,
    StartRecord, Survival, Voters, ago, count_services, for_shell, history_of, read_event,
    read_history, short_line, without_colours,
};
pub use timing::{GRACE, Limits, Timing};
