//! `mqraft events`.

use std::time::Duration;

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::__private::reserved::NODES;
use raft_over_mqtt::kv::{KeyEvent, KeyRange};
use serde_json::{Value, json};

use crate::commands::service_history::print_event;
use crate::context::Context;
use crate::output::{self, Format};

/// How often to ask which node leads, in case a change is not announced.
const POLL: Duration = Duration::from_millis(500);

/// Prints a line for each new leader, each node that comes online or goes offline, and each event of a service.
#[derive(Args)]
pub(crate) struct Events {
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Events {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let client = context.client(self.connection).await?;
        let (online, mut nodes) = client
            .kv()
            .list_and_watch(KeyRange::Prefix(NODES.into()))
            .await?;
        let mut history = client.kv().watch_history().await?;
        for pair in online {
            print_node(&KeyEvent::Put(pair), true, format)?;
        }
        let mut shown = None;
        loop {
            let leader = client
                .leading(POLL)
                .await?
                .map(|status| (status.node, status.term));
            if let Some((node, term)) = &leader
                && leader != shown
            {
                output::answer(
                    format,
                    || format!("leader\t{node}\tterm {term}"),
                    || json!({ "event": "leader", "node": node, "term": term }),
                )?;
                shown = leader;
            }
            tokio::select! {
                event = nodes.next() => print_node(&event?, false, format)?,
                event = history.next() => {
                    let (service, event) = event?;
                    print_event(&service, &event, format)?;
                }
                changed = client.leader_changed(POLL) => changed?,
            }
        }
    }
}

fn print_node(event: &KeyEvent, initially: bool, format: Format) -> Result<(), Failure> {
    let key = String::from_utf8_lossy(event.key()).into_owned();
    let node = key.get(NODES.len()..).unwrap_or(&key).to_owned();
    let (kind, record) = match event {
        KeyEvent::Put(pair) if pair.version > 1 && !initially => ("changed", Some(&pair.value)),
        KeyEvent::Put(pair) if initially => ("there", Some(&pair.value)),
        KeyEvent::Put(pair) => ("arrived", Some(&pair.value)),
        KeyEvent::Delete { .. } => ("departed", None),
    };
    let record: Option<Value> = record.and_then(|record| serde_json::from_slice(record).ok());
    let revision = event.revision();
    output::answer(
        format,
        || format!("{kind}\t{}\trevision {revision}", output::field(&node)),
        || json!({ "event": kind, "node": node, "revision": revision, "record": record }),
    )
}
