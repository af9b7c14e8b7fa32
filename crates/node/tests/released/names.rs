//! Every name that a release exported, at the path where it exported it.
//!
//! Most of these paths are hidden from the documentation, so only this file keeps them from being removed. Add a
//! module for each release, and never change an existing one.

// The test is that each import compiles, so none of them is used.
#![allow(unused_imports)]

mod since_e18bac1 {
    #[cfg(feature = "broker")]
    use raft_over_mqtt::broker;
    #[cfg(feature = "broker")]
    use raft_over_mqtt::broker::{BrokerError, EmbeddedBroker};
    use raft_over_mqtt::doctor::{
        Access, Doctor, Finding, Outcome, Pace, Purpose, Report, Right, Rights, RoundTrip,
        Severity, Timeouts,
    };
    use raft_over_mqtt::{
        Action, ActionResult, ActiveNode, AgreedChange, AgreedChanges, AgreedMembers, AgreedNode,
        AgreedRole, Assignment, Autopilot, Broker, Change, Client, ClusterKey, Comparison,
        Condition, DisconnectReason, Error, Granted, HandOver, Held, KeyError, KeyEvent, KeyFile,
        KeyFileError, KeyRange, KeyRing, KeyValue, Kv, LEGACY_ROLE, Leadership, LeadershipToken,
        LeaseGrant, LeaseId, LeaseStatus, LegacyLed, LegacyStatus, LockToken, MAX_LOCK_NAME,
        Member, MemberOperation, Members, Metric, MetricError, Mqtt, Name, NameError, NewCluster,
        NodeBuilder, NodeStatus, Observer, PresenceChange, PresenceChanges, PresenceEvent,
        PresenceManager, Probe, Probed, RaftNode, RangeReading, RangeRequest, Reading, Recovery,
        Remote, Result, Role, SavedMeta, SavedSnapshot, Session, Settings, Status, StopReason,
        TagError, Tags, Target, Time, Transacted, Transaction, Value, Version, Watch, Work, Write,
        WriteAccess, Written, doctor, generate_cluster_key, now, read_snapshot, recover,
        remove_from_home_assistant, replace_file, restore_snapshot, write_snapshot,
    };
}

mod since_4ff7981 {
    use raft_over_mqtt::input::{
        InputError, MAX_FILE, TextError, list, pem, read_password, read_pem, read_text, text, urls,
        value, why_unreadable, words,
    };
    use raft_over_mqtt::{
        Answer, BrokerMetrics, Bytes, ClusterId, Configuration, DEFAULT_CLUSTER, DEFAULT_PREFIX,
        Durations, Formation, FoundError, Incarnation, Index, JsonApi, JsonChanges, JsonReply,
        LogLine, Metrics, NodeKey, OpenError, OptionsError, OtherPrefixError, Outage, PrefixError,
        REQUEST_TIMEOUT, RandomError, RequestError, SavedError, Sizes, Term, Timeout, TlsError,
        TlsFault, TopicLengthError, UrlError, VersionError, WriteError, input, is_unused_data_dir,
        leave_to_owner, nap, sleep_until, watch,
    };
}

mod since_9a4e16d {
    use raft_over_mqtt::doctor::AsTiebreaker;
    use raft_over_mqtt::input::{holds_key, is_pem, read_secret, redact};
    use raft_over_mqtt::{
        Candidacy, Candidate, CheckRules, Claim, Cluster, Contender, DEFAULT_PRIORITY, Data,
        ErrorKind, Excess, Failover, FailoverError, Fence, Finding, GivenOrder, Heard, Imported,
        KeyLine, LEASE_TTL_MS, LOCK_HOLDERS, Leader, LineError, MAX_JSON_REQUEST, MAX_VALUE, Move,
        MoveReason, Order, OrderReport, Outcome, PairStatus, Progress, ProxyError, Pulse, Queue,
        SERVICES, ServiceState, ServiceStatus, Services, Standby, StandbyState, Survey, Tally,
        Tiebreaker, TopicWatch, TransactionDocument, check_snapshot_path, fence_process_group,
        short_line,
    };
    #[cfg(all(unix, feature = "sync-dir"))]
    use raft_over_mqtt::{
        ExcludePattern, Pause, Program, StoredFile, StoredFileKind, StoredFiles, SyncSettings,
        SyncedDir,
    };
}

mod since_ef91bca {
    use raft_over_mqtt::doctor::Disorder;
    use raft_over_mqtt::reserved::{
        BARRIERS, DRAINS, ELECTIONS, FILES, GROUPS, HISTORY, LEADER_RIGHT, LEASE_RIGHT,
        LOCK_HOLDERS, LOCKS, MIRROR, NODES, OWN_LEASES, RESERVED, RESOURCES, SERVICES,
    };
    use raft_over_mqtt::{
        AgreedSettings, DrillLeg, DrillState, DrillStatus, EventKind, FilesBehind, FilesSetAside,
        GivenDrill, GivenMaintenance, HistoryWatch, LeaseChoice, LeaseSource, LogFunction,
        Maintenance, ServiceEvent, reserved, utc,
    };
}
