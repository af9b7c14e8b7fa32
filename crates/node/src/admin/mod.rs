//! Operate a cluster: members, status, metrics, backups and recovery.
//!
//! These are the types behind the commands of `mqraft`. The calls are methods of [`Admin`], [`RaftNode`](crate::RaftNode) and
//! [`Client`](crate::Client), except for the functions here that work on files. To find out whether the cluster is
//! well, call [`RaftNode::health`](crate::RaftNode::health).
//!
//! ```no_run
//! use raft_over_mqtt::admin;
//!
//! # async fn example(client: raft_over_mqtt::Client) -> raft_over_mqtt::Result<()> {
//! let members = client.admin().members().await?;
//! println!("{} leads {} members", members.leader, members.members.len());
//!
//! let snapshot = client.save_snapshot(None, false).await?;
//! admin::write_snapshot("backup.snapshot", &snapshot)?;
//! # Ok(())
//! # }
//! ```

pub(crate) mod health;
mod members;

#[doc(inline)]
pub use raft::{Index, LeaseSource, Settings, Term};
#[doc(inline)]
pub use replica::{
    AtStake, Change, Member, MemberOperation, Members, NodeFacts, NodeReport, NodeStatus,
    PairStatus, Path as NodePath, Paths as NodePaths, Problem, Prospects, SavedMeta, SavedSnapshot,
    Sizes, Tiebreaker,
};
#[doc(inline)]
pub use status::{Absence, ClusterFacts, ClusterVerdict, Level as ClusterLevel, Survival, Voters};

pub use self::members::Admin;
pub use crate::admin::health::Health;
pub use crate::files::archive::{
    NewCluster, Recovery, read_snapshot, recover, restore_snapshot, write_snapshot,
};
pub use crate::metrics::{BrokerMetrics, Durations, Metrics};
pub use crate::node::status::{Broker, LegacyLed, LegacyStatus};
