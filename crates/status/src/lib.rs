//! Reads the state of services, and judges a cluster's health.
//!
//! Every node needs this crate, even one that runs no service: it reports the cluster's health, publishes the topics of
//! services, and must not give up a cluster in which an operator has stopped one. The rules for running a service are
//! in the crate `service`. Neither does any I/O.
//!
//! - `record`, `definition`, `drill`, `history` and `files` define the stored records, and `view` reads them.
//! - `rank` orders the standbys.
//! - `service`, `fault` and `verdict` describe a service to operators, and `topics` to other MQTT clients.
//! - `cluster_verdict` judges the whole cluster, and works out which failures it would survive.

mod cluster_verdict;
mod definition;
mod drill;
mod fault;
pub mod files;
mod history;
mod rank;
mod record;
mod service;
mod text;
mod topics;
mod verdict;
mod view;

pub use cluster_verdict::{
    Absence, ClusterFacts, ClusterVerdict, Level, Survival, Voters, ago, for_shell,
};
pub use definition::Definition;
pub use drill::{DrillLeg, DrillRecord, DrillState, DrillStatus};
pub use history::{
    EventKind, HistoryHead, LEAST_PROOF, MAX_EVENTS, Note, STABLE, ServiceEvent, history_of,
    last_lines, millis, read_event, read_history, without_colours,
};
pub use rank::{fitness, rank};
pub use record::{
    CandidateRecord, DEFAULT_PRIORITY, FilesRecord, Fitness, Health, MaintenanceRecord, MoveReason,
    Restart, ServiceKey, ServiceOrder, StartRecord, Streak, Streaks, one_line,
};
pub use service::{Move, ServiceState, ServiceStatus, Standby, StandbyState, count_services};
pub use text::short_line;
pub use topics::{Knowledge, ServiceMessage, ServiceTopics};
pub use view::{Known, Queued, ServiceKeys, ServiceView};

/// The prefix of the keys of all services.
pub const SERVICES: &str = replica::reserved::SERVICES;

/// How a node reads and writes the records of services.
pub const RECORDS: replica::ServiceRecords = replica::ServiceRecords {
    count: count_services,
    has_stopped_service: service::has_stopped_service,
    copies: files::copies,
    outdate_files: files::outdate_files,
};
