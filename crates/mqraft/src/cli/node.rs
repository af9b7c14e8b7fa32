//! Arguments of a node, of `mqraft init` and of HTTP servers.

use std::path::PathBuf;

use clap::Args;

use super::ConnectionArgs;
use crate::duration::Span;
use crate::settings::{HomeAssistantSection, Layer, LegacySection, MirrorSection, RequestsSection};

/// Which node it is, and in which cluster it begins.
#[derive(Args, Default, PartialEq)]
#[command(next_help_heading = "Node")]
struct IdentityArgs {
    /// Name of the node, unique in the cluster [default: the host name]
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// The voters that form a new cluster, the same list on each; its first start needs all of
    /// them. A node that is not in the list joins as an observer.
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    voters: Vec<String>,
    /// Forms a new cluster from the first N nodes started with the same N, in place of --voters.
    /// Safe only while fewer than 2N nodes are ever started with --expect, a node that lost its
    /// data directory counted twice: 2N nodes that cannot all reach each other may form two
    /// clusters. Prefer --voters.
    #[arg(long, value_name = "N", conflicts_with = "voters")]
    expect: Option<u32>,
    /// Joins the cluster that is there or forms one, without a list: the node with the smallest
    /// name begins, and up to five get a vote. Nodes that cannot reach each other at their first
    /// start may form two clusters; where that must not happen, use --join or --voters.
    #[arg(long, conflicts_with_all = ["voters", "expect"])]
    auto: bool,
    /// As --auto, but waits for a cluster instead of forming one: for every machine but the first.
    #[arg(long, conflicts_with_all = ["voters", "expect"])]
    join: bool,
    /// Data directory of this node alone [default: /var/lib/mqraft for root, else
    /// ~/.local/state/mqraft]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Leader preference: the voter with the lowest metric is preferred, and one with any metric to one
    /// without [default: none]
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    metric: Option<f64>,
}

/// An HTTP server.
#[derive(Args, Default, PartialEq)]
pub(crate) struct HttpArgs {
    /// Serves a dashboard, metrics, health and JSON requests over HTTP on this address, such as
    /// 127.0.0.1:7373 [default: off; of `mqraft ui` 127.0.0.1:7373]
    #[arg(long, value_name = "ADDRESS")]
    http: Option<String>,
    /// File with the token that HTTP clients have to send; required for an address that other machines
    /// reach.
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<PathBuf>,
}

/// What a node is.
#[derive(Args, Default, PartialEq)]
#[command(next_help_heading = "Node")]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    identity: IdentityArgs,
    /// Label shown with the node in `mqraft nodes`; repeatable.
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = tag)]
    tags: Vec<(String, String)>,
    /// How long a voter waits for a silent leader before it starts an election; 40s on all voters
    /// saves messages where they cost money [default: 1s]
    #[arg(long, value_name = "TIME")]
    election_timeout: Option<Span>,
    /// Interval of an idle leader's heartbeats [default: two fifths of the election timeout]
    #[arg(long, value_name = "TIME")]
    heartbeat_interval: Option<Span>,
    /// Transfers leadership to a voter whose metric has been better for this long; `never` turns it
    /// off [default: 5s]
    #[arg(long, alias = "hand-over-after", value_name = "TIME")]
    transfer_after: Option<String>,
    /// By how much the other metric must be better [default: 0]
    #[arg(
        long,
        alias = "hand-over-margin",
        value_name = "N",
        allow_negative_numbers = true
    )]
    transfer_margin: Option<f64>,
    /// Minimum time as leader before such a transfer; doubled with each change of leader in the
    /// last hour [default: 10s]
    #[arg(long, alias = "hand-over-tenure", value_name = "TIME")]
    transfer_tenure: Option<Span>,
    /// Keeps the number of voters at 3, 5 or 7: an observer replaces a voter that is unreachable
    /// for --autopilot-dwell [default: off]
    #[arg(long, value_name = "N")]
    autopilot: Option<u32>,
    /// How long a voter must be unreachable, and its replacement online [default: 5m]
    #[arg(long, value_name = "TIME")]
    autopilot_dwell: Option<Span>,
    /// Leads a fleet of node-raft-over-mqtt 1.2.1 nodes whose certificates have this common name
    /// [default: off]
    #[arg(long, value_name = "CN")]
    legacy_prefix: Option<String>,
    /// Serves JSON requests of any MQTT client while this node is leader; they may read all keys
    /// [default: off]
    #[arg(long)]
    requests: bool,
    /// Key prefix that such clients may write; repeatable.
    #[arg(long, value_name = "PREFIX")]
    request_write: Vec<String>,
    /// Key prefix to publish as retained messages while this node is leader; '' is all; repeatable
    /// [default: none]
    #[arg(long, value_name = "PREFIX")]
    mirror: Vec<String>,
    /// Uses one MQTT session for everything, for brokers that allow one for each user or client id
    /// [default: detected at the start, by a short interruption]
    #[arg(long)]
    one_session: bool,
    /// Home Assistant's discovery prefix, usually `homeassistant`: shows the cluster there
    /// [default: off]
    #[arg(long, value_name = "PREFIX")]
    homeassistant_prefix: Option<String>,
    #[command(flatten)]
    http: HttpArgs,
    /// For a rolling upgrade or downgrade: the newest frame version to speak, 1 to 3 [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=3))]
    frame_version: Option<u8>,
    /// Shuts down when stdin ends: how a child does not outlive its parent, however that dies.
    #[arg(long, hide = true)]
    pub(crate) until_stdin_closes: bool,
}

/// What a node's configuration has to say beside where the cluster is.
#[derive(Args)]
#[command(next_help_heading = "Node")]
pub(crate) struct InitArgs {
    /// Directory for mqraft.toml and cluster.key [default: /etc/mqraft for root, else
    /// ~/.config/mqraft]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    identity: IdentityArgs,
}

#[cfg(feature = "http")]
impl HttpArgs {
    pub(crate) fn layer(self, connection: ConnectionArgs) -> Layer {
        Layer {
            http: self.http,
            http_token_file: self.http_token_file,
            ..connection.layer()
        }
    }
}

impl IdentityArgs {
    fn layer(self, connection: ConnectionArgs) -> Layer {
        Layer {
            id: self.id,
            voters: self.voters.into(),
            expect: self.expect,
            auto: self.auto.then_some(true),
            join: self.join.then_some(true),
            data_dir: self.data_dir,
            metric: self.metric,
            ..connection.layer()
        }
    }
}

impl NodeArgs {
    pub(crate) fn layer(self, connection: ConnectionArgs) -> Layer {
        Layer {
            tags: self.tags.into_iter().collect(),
            election_timeout: self.election_timeout,
            heartbeat_interval: self.heartbeat_interval,
            transfer_after: self.transfer_after,
            transfer_margin: self.transfer_margin,
            transfer_tenure: self.transfer_tenure,
            autopilot: self.autopilot,
            autopilot_dwell: self.autopilot_dwell,
            frame_version: self.frame_version,
            legacy: LegacySection::of(self.legacy_prefix),
            requests: RequestsSection::of(self.requests.then_some(true), self.request_write),
            mirror: MirrorSection::of(self.mirror),
            one_session: self.one_session.then_some(true),
            homeassistant: HomeAssistantSection::of(self.homeassistant_prefix),
            http: self.http.http,
            http_token_file: self.http.http_token_file,
            ..self.identity.layer(connection)
        }
    }

    /// Whether a flag is set that only a node has. A client too may have a name.
    pub(super) fn describes_node(&mut self) -> bool {
        let id = self.identity.id.take();
        let describes_node = *self != NodeArgs::default();
        self.identity.id = id;
        describes_node
    }
}

impl InitArgs {
    pub(crate) fn layer(self, connection: ConnectionArgs) -> Layer {
        self.identity.layer(connection)
    }
}

fn tag(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("say KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
