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

mod since_9175263 {
    use raft_over_mqtt::{
        Absence, ClusterFacts, ClusterLevel, ClusterVerdict, NodeFacts, NodePath, NodePaths,
        NodeReport, Problem, STALL_TIMEOUT, ServiceResources, Survival, Voters, WarningLimit,
    };

    mod admin {
        use raft_over_mqtt::admin::{
            AgreedSettings, Broker, BrokerMetrics, Change, Durations, Index, LeaseChoice,
            LeaseSource, LegacyLed, LegacyStatus, LogLine, Member, MemberOperation, Members,
            Metrics, NewCluster, NodeStatus, PairStatus, Recovery, SavedMeta, SavedSnapshot,
            Settings, Sizes, Term, Tiebreaker, read_snapshot, recover, remove_from_home_assistant,
            restore_snapshot, write_snapshot,
        };
    }

    mod blocking {
        use raft_over_mqtt::blocking::{Leadership, PresenceChanges, RaftNode, Watch};
    }

    mod config {
        use raft_over_mqtt::config::{
            Autopilot, DEFAULT_CLUSTER, DEFAULT_PREFIX, Failover, HandOver, KeyRing, LogFunction,
            REQUEST_TIMEOUT, Timeout, Version, WriteAccess,
        };
    }

    mod coordination {
        use raft_over_mqtt::coordination::{
            Assignment, Claim, Contender, Fence, Held, LockToken, MAX_LOCK_NAME, Progress, Session,
            Time, Work, now, sleep_until,
        };
    }

    mod doctor {
        use raft_over_mqtt::doctor::{
            Access, AsTiebreaker, Disorder, Doctor, Finding, Outcome, Pace, Purpose, Report, Right,
            Rights, RoundTrip, Severity, Timeouts,
        };
    }

    mod error {
        use raft_over_mqtt::error::{
            Answer, DisconnectReason, Error, ErrorKind, FailoverError, FoundError, InputError,
            KeyError, KeyFileError, MetricError, NameError, OpenError, OptionsError,
            OtherPrefixError, PrefixError, ProxyError, RequestError, Result, SavedError,
            StopReason, TagError, TlsError, TlsFault, TopicLengthError, UrlError, VersionError,
            WriteError,
        };
    }

    mod kv {
        use raft_over_mqtt::kv::{
            Action, ActionResult, Comparison, Condition, Granted, Imported, KeyEvent, KeyLine,
            KeyRange, KeyValue, Kv, LEASE_TTL_MS, LeaseGrant, LeaseId, LeaseStatus, MAX_VALUE,
            RangeReading, RangeRequest, Reading, Target, Transacted, Transaction, Value, Watch,
            Write, Written,
        };
    }

    mod presence {
        use raft_over_mqtt::presence::{
            ActiveNode, AgreedChange, AgreedChanges, AgreedMembers, AgreedNode, AgreedRole,
            Incarnation, LEGACY_ROLE, Metric, Name, NodeKey, Observer, PresenceChange,
            PresenceChanges, PresenceEvent, PresenceManager, PresenceRole, Tags,
        };
    }

    mod service {
        use raft_over_mqtt::service::{
            Candidacy, Candidate, DEFAULT_PRIORITY, Departure, DrillLeg, DrillState, DrillStatus,
            EventKind, FilesBehind, FilesSetAside, GivenDrill, GivenMaintenance, GivenOrder,
            HistoryWatch, Maintenance, Move, MoveReason, Order, OrderReport, Outcome, ServiceEvent,
            ServiceState, ServiceStatus, Services, Standby, StandbyState,
        };
        #[cfg(all(unix, feature = "sync-dir"))]
        use raft_over_mqtt::service::{
            ExcludePattern, StoredFile, StoredFileKind, StoredFiles, SyncSettings, SyncedDir,
        };
    }

    mod state_machine {
        use raft_over_mqtt::state_machine::{
            Fault, MAX_COMMAND_SIZE, MAX_STATE_SIZE, Replicated, StateMachine,
        };
    }

    mod testing {
        use raft_over_mqtt::testing::TestCluster;
    }
}

/// Leaves out `__private`, whose paths may change in any release.
mod since_f4dab55 {
    use raft_over_mqtt::admin::{
        Absence, ClusterFacts, ClusterLevel, ClusterVerdict, NodeFacts, NodePath, NodePaths,
        NodeReport, Problem, Survival, Voters,
    };
    use raft_over_mqtt::messaging::{
        Message, Messaging, MessagingError, Output, PublishOptions, Qos, Subscription,
    };
    use raft_over_mqtt::reserved::{
        CONSUMERS, PAIRED, REQUESTS, RETIRED, TOKEN_CLOCK, TOKEN_FLOOR,
    };

    mod blocking {
        use raft_over_mqtt::blocking::{Messaging, Output, Subscription};
    }
}

mod since_d7ad6f4 {
    use raft_over_mqtt::admin::Health;
    use raft_over_mqtt::blocking::Kv;
    use raft_over_mqtt::messaging::{ConsumeOptions, ConsumerStatus, LastWill, Properties};
}

mod since_895e0c56 {
    use raft_over_mqtt::messaging::NotNow;
    use raft_over_mqtt::testing::{BrokerQuirks, Link};
}
