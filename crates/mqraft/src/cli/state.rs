//! Arguments of the commands about the replicated state beyond single keys.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Subcommand;

use super::ConnectionArgs;
use crate::settings::Span;

/// What can be done with the state beyond single keys.
#[derive(Subcommand)]
pub(crate) enum StateCommand {
    /// Lists keys and values, in the order of keys; exit code 1 if there are none.
    List {
        /// Key prefix [default: all keys but the cluster's own, which begin with _/]
        #[arg(default_value = "", value_name = "PREFIX")]
        keys: String,
        /// Prints keys without values.
        #[arg(long)]
        keys_only: bool,
        /// Prints only the number of keys.
        #[arg(long, conflicts_with = "keys_only")]
        count: bool,
        /// Maximum number of keys [default: all]
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Adds to a key that holds a decimal number, and prints the sum; a key that does not exist
    /// counts as 0.
    Add {
        /// The key.
        key: String,
        /// The number to add.
        #[arg(default_value_t = 1, allow_hyphen_values = true)]
        delta: i64,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Runs a transaction from a JSON document; exit code 1 if its conditions did not hold.
    Txn {
        /// The file with the document; `-` is stdin.
        #[arg(default_value = "-")]
        file: PathBuf,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Manages leases; keys attached to a lease are deleted when it expires.
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Prints every change of keys, in order and without gaps; with a command runs it for each.
    Watch {
        /// Key prefix.
        #[arg(value_name = "PREFIX")]
        keys: String,
        /// Watches this one key, not a prefix.
        #[arg(long)]
        exact: bool,
        /// First revision to print [default: from now on]
        #[arg(long, value_name = "REVISION")]
        from: Option<u64>,
        /// Prints the existing keys first.
        #[arg(long, conflicts_with = "from")]
        initial: bool,
        /// Ends after this number of changes.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
        #[command(flatten)]
        connection: ConnectionArgs,
        /// A command and its arguments, run for one change after the other: MQRAFT_EVENT (put or
        /// delete), MQRAFT_EVENT_KEY, MQRAFT_REVISION, and the value on stdin.
        #[arg(last = true, value_name = "CMD")]
        command: Vec<OsString>,
    },
    /// Tells whether a node is the only leader at this moment: exit code 0 yes, 1 no, 2 unknown.
    IsLeader {
        /// The node [default: the one of --id, MQRAFT_ID or the file]
        node: Option<String>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Prints what happens in the cluster, one line each: new leaders, nodes that come and go.
    Events {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Shows the winner of a named election; exit code 1 if it has none. To take part use `run` or
    /// the library.
    Election {
        /// The election.
        name: String,
        /// Keeps running and prints each change.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Waits until a number of parties have reached a barrier.
    Barrier {
        /// The barrier.
        name: String,
        /// The number of parties.
        #[arg(required_unless_present = "reset")]
        parties: Option<u32>,
        /// Closes the barrier again, without waiting.
        #[arg(long, conflicts_with = "parties")]
        reset: bool,
        /// How long a party still counts after it disappeared [default: 10s, more on a slow link]
        #[arg(long, value_name = "TIME")]
        ttl: Option<Span>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Shares a list of shards among all processes in a group, and prints the shards of this one
    /// whenever they change.
    Work {
        /// The group.
        group: String,
        /// The shards, the same list for all.
        #[arg(long, value_name = "A,B,C", value_delimiter = ',', required = true)]
        shards: Vec<String>,
        /// Name of this process in the group [default: the one of MQRAFT_ID or the file]
        #[arg(long, value_name = "ID")]
        id: Option<String>,
        /// How long a process still counts after it disappeared [default: 10s, more on a slow link]
        #[arg(long, value_name = "TIME")]
        ttl: Option<Span>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

/// What can be done with leases.
#[derive(Subcommand)]
pub(crate) enum LeaseCommand {
    /// Creates a lease and prints its number.
    Grant {
        /// Time to live without a keep-alive, 100ms to a year.
        ttl: Span,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Keeps a lease alive until interrupted; exit code 1 when it has expired.
    KeepAlive {
        /// The lease.
        lease: u64,
        /// Sends one keep-alive and ends.
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Ends a lease and deletes its keys.
    Revoke {
        /// The lease.
        lease: u64,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Shows a lease: its time left and its keys.
    Show {
        /// The lease.
        lease: u64,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Lists all leases.
    List {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

impl StateCommand {
    /// Takes out where the cluster is.
    pub(crate) fn connection(&mut self) -> ConnectionArgs {
        let (StateCommand::List { connection, .. }
        | StateCommand::Add { connection, .. }
        | StateCommand::Txn { connection, .. }
        | StateCommand::Watch { connection, .. }
        | StateCommand::IsLeader { connection, .. }
        | StateCommand::Events { connection, .. }
        | StateCommand::Election { connection, .. }
        | StateCommand::Barrier { connection, .. }
        | StateCommand::Work { connection, .. }
        | StateCommand::Lease(
            LeaseCommand::Grant { connection, .. }
            | LeaseCommand::KeepAlive { connection, .. }
            | LeaseCommand::Revoke { connection, .. }
            | LeaseCommand::Show { connection, .. }
            | LeaseCommand::List { connection, .. },
        )) = self;
        std::mem::take(connection)
    }
}
