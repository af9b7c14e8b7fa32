//! Arguments of `mqraft doctor`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::commands::node::NodeArgs;

/// Checks a broker before nodes rely on it, and says what to change. Takes the flags of `mqraft
/// node`; safe beside running nodes.
#[derive(Args)]
#[command(next_help_heading = "Doctor")]
pub(crate) struct DoctorArgs {
    /// Also tests the Last Will of a client that goes silent. With the default keep-alive, this takes another 8 to
    /// 38 s.
    #[arg(long)]
    pub(crate) thorough: bool,
    /// Logs in even if that may end the session of a running node with the same user.
    #[arg(long)]
    pub(crate) force_login: bool,
    /// Compares the settings with the published limits of this MQTT service, without a connection.
    #[arg(
        long,
        value_name = "SERVICE",
        conflicts_with_all = ["thorough", "print_acl"]
    )]
    pub(crate) service: Option<ServiceName>,
    /// Prints an access list and a configuration for this kind of broker, without checking one.
    #[arg(long, value_name = "BROKER")]
    pub(crate) print_acl: Option<BrokerKind>,
    /// Writes the access list and the configuration to this directory as mqraft.acl and mosquitto.conf.
    #[arg(long, value_name = "DIR", requires = "print_acl")]
    pub(crate) dir: Option<PathBuf>,
    /// Further node for the access list, beside the --voters; repeatable. Without any node, each
    /// user is a node of that name.
    #[arg(long, value_name = "NAME", requires = "print_acl")]
    pub(crate) observer: Vec<String>,
    /// Broker user for clients of the cluster: this command line, `mqraft run`; repeatable.
    #[arg(long, value_name = "NAME", requires = "print_acl")]
    pub(crate) client: Vec<String>,
    /// Broker user that may read leader, nodes and mirrored keys; repeatable.
    #[arg(long, value_name = "NAME", requires = "print_acl")]
    pub(crate) reader: Vec<String>,
    /// Broker user that may send JSON requests under its name; repeatable.
    #[arg(long, value_name = "NAME", requires = "print_acl")]
    pub(crate) asker: Vec<String>,
    #[command(flatten, next_help_heading = None::<&str>)]
    pub(crate) node: NodeArgs,
}

/// A broker for which a configuration can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BrokerKind {
    Mosquitto,
}

/// A service whose published limits are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ServiceName {
    AwsIot,
    AzureEventGrid,
    HivemqCloud,
    EmqxServerless,
    EmqxDedicated,
}
