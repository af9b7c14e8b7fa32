//! The names that earlier releases exported at the crate's root. `tests/released/names.rs` uses each of them.
//!
//! This list is frozen. A new name belongs in a documented module, or in `__private`.

#[allow(deprecated, reason = "released programs still import it")]
pub use crate::client::remote::Remote;
#[cfg(all(unix, feature = "sync-dir"))]
pub use crate::service::files::{
    ExcludePattern, Pause, Program, StoredFile, StoredFileKind, StoredFiles, SyncSettings,
    SyncedDir,
};
pub use crate::{
    brokers::topic_watch::{Heard, TopicWatch},
    clock::{nap, now, sleep_until},
    doctor::probe::{Probe, Probed},
    error::KeyFileError,
    files::archive::{
        NewCluster, Recovery, check_snapshot_path, is_unused_data_dir, read_snapshot, recover,
        replace_file, restore_snapshot, write_snapshot,
    },
    handle::builder::{DEFAULT_CLUSTER, DEFAULT_PREFIX, REQUEST_TIMEOUT, STALL_TIMEOUT},
    handle::observer::Observer,
    handle::presence::{PresenceChange, PresenceChanges, PresenceManager},
    handle::status::{Broker, LegacyLed, LegacyStatus},
    integrations::withdraw::remove_from_home_assistant,
    json_api::{JsonApi, JsonChanges, JsonReply},
    log::LogFunction,
    log::history::LogLine,
    log::outage::Outage,
    log::stderr::WarningLimit,
    metrics::{BrokerMetrics, Durations, Metrics},
    recipes::contender::{Claim, Contender, Progress},
    recipes::lock::{Fence, Held, LockToken, MAX_LOCK_NAME},
    recipes::session::Session,
    recipes::work::{Assignment, Work},
    runtime::fence::fence_process_group,
    service::candidate::Candidate,
    service::drill::GivenDrill,
    service::history::HistoryWatch,
    service::maintenance::GivenMaintenance,
    service::operator::Services,
    service::order::GivenOrder,
    service::resources::ServiceResources,
    state::agreed::{AgreedChange, AgreedChanges, AgreedMembers},
    state::import::Imported,
    state::kv::{Granted, Kv, Watch},
    timeout::Timeout,
};
pub use ::integrations::{
    Data, KeyLine, LEGACY_ROLE, LineError, MAX_REQUEST as MAX_JSON_REQUEST, TransactionDocument,
    WriteAccess,
};
pub use ::service::files::{FilesBehind, FilesSetAside};
pub use ::service::{
    Absence, ClusterFacts, ClusterVerdict, Level as ClusterLevel, Survival, Voters,
};
pub use ::service::{
    Candidacy, CheckRules, DEFAULT_PRIORITY, DrillLeg, DrillState, DrillStatus, EventKind, Finding,
    Maintenance, Move, MoveReason, Order, OrderReport, Outcome, Pulse, SERVICES, ServiceEvent,
    ServiceState, ServiceStatus, Standby, StandbyState, Tally, short_line,
};
pub use getrandom::Error as RandomError;
pub use mqtt::{
    Answer, DisconnectReason, OptionsError, ProxyError, TlsError, TlsFault, UrlError, Version,
    VersionError, input,
};
pub use raft::{AgreedSettings, Configuration, Index, LeaseSource, NodeKey, Settings, Term, Time};
pub use replica::{
    Action, ActionResult, ActiveNode, AgreedNode, AgreedRole, Autopilot, Change, ClusterId,
    Comparison, Condition, Excess, Failover, FailoverError, Formation, FoundError, HandOver,
    Incarnation, KeyError, KeyEvent, KeyRange, KeyRing, KeyValue, LEASE_TTL_MS, LeaseChoice,
    LeaseGrant, LeaseId, LeaseStatus, MAX_VALUE, Member, MemberOperation, Members, Metric,
    MetricError, Name, NameError, NodeStatus, OtherPrefixError, PairStatus, PrefixError,
    PresenceEvent, Queue, RangeReading, RangeRequest, Reading, RequestError, SavedError, SavedMeta,
    SavedSnapshot, Sizes, StopReason, Survey, TagError, Tags, Target, Tiebreaker, TopicLengthError,
    Transacted, Transaction, Value, Write, Written, reserved, utc,
};
pub use replica::{NodeFacts, NodeReport, Path as NodePath, Paths as NodePaths, Problem};
pub use store::{OpenError, WriteError, leave_to_owner};
pub use tokio::sync::watch;

/// The prefix of the keys that name the holders of locks.
pub const LOCK_HOLDERS: &str = reserved::LOCK_HOLDERS;
