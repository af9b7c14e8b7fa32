//! `mqraft node` and `mqraft witness`.

use std::time::SystemTime;

use clap::Args;
use daemon::exit::Failure;
use daemon::node::{Running, reads_files};
use daemon::service::config::Services;
use daemon::settings::{NodeFlags, NodeSettings, Reader};
use daemon::{hardware, systemd};
use host::interrupt::{Terminal, listen, watch_stdin};
use raft_over_mqtt::admin::LegacyStatus;
use raft_over_mqtt::{RaftNode, Status};
use serde_json::{Value, json};
use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::oneshot;

use crate::context::Context;
use crate::output::{self, Format};

#[derive(Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    pub(crate) flags: NodeFlags,
    /// Shuts down when stdin ends, so that a child process never outlives its parent.
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
    /// Runs the consumer of `mqraft demo`.
    #[cfg(feature = "demo")]
    #[arg(long, hide = true)]
    forward_readings: bool,
}

impl NodeArgs {
    /// Runs a node until it is interrupted or must stop. With JSON output, each change of its status is a line on
    /// stdout.
    pub(crate) async fn run(self, context: &Context, witness: bool) -> Result<(), Failure> {
        let flags = self.flags.layer();
        let layer = context.settings(flags.clone(), Reader::Node)?;
        let settings = NodeSettings::resolve(layer.clone())?;
        let mut services = Services::read(flags, &layer, context.log.clone(), witness);
        let reloads = reads_files(&settings) || services.is_some();
        let mut ending = Ending::new(self.until_stdin_closes, reloads)?;
        let cluster = settings.connection.cluster.clone();
        let running = Running::start(settings, witness).await?;
        if let (Some(config), Some(data)) = (&layer.file, &layer.data_dir) {
            hardware::copy_record(config, &data.join(hardware::IN_DATA_DIR));
        }
        #[cfg(feature = "demo")]
        if self.forward_readings {
            tokio::spawn(super::demo::sensor::forward(running.node.clone()));
        }
        systemd::ready(Some(running.node.clone()));
        tokio::spawn(systemd::follow(running.node.watch_status(), cluster));
        if context.format == Format::Json {
            tokio::spawn(report(running.node.clone()));
        }
        if let Some(services) = &mut services {
            services.start(running.node.clone()).await;
        }
        let reload = async || {
            if let Some(services) = &mut services {
                services.reload().await;
            }
        };
        let ended = tokio::select! {
            stopped = running.node.stopped() => Err(stopped),
            why = ending.wait(reload) => Ok(why),
        };
        // The services first: the cluster may need this node to release their claims.
        if let Some(services) = services {
            systemd::stopping();
            raft_over_mqtt::__private::announce_shutdown(&running.node);
            services.stop().await;
        }
        match ended {
            Ok(why) => running.end(why).await,
            Err(stopped) => Ok(stopped?),
        }
    }
}

/// The signals and events that end a node.
struct Ending {
    interrupt: Signal,
    terminate: Signal,
    /// Set if SIGHUP reloads files; it then ends the node only once the terminal has gone.
    hang_up: Option<Signal>,
    terminal: Terminal,
    stdin_closed: Option<oneshot::Receiver<()>>,
}

impl Ending {
    fn new(until_stdin_closes: bool, reads_files: bool) -> Result<Ending, Failure> {
        Ok(Ending {
            terminal: Terminal::at_start(),
            hang_up: match reads_files {
                true => Some(listen(SignalKind::hangup())?),
                false => None,
            },
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            stdin_closed: until_stdin_closes.then(watch_stdin),
        })
    }

    /// Calls `reload` at each SIGHUP that does not end the node.
    async fn wait(&mut self, mut reload: impl AsyncFnMut()) -> &'static str {
        let stdin_closed = async {
            match &mut self.stdin_closed {
                Some(closed) => drop(closed.await),
                None => std::future::pending().await,
            }
        };
        let terminal_gone = async {
            let Some(hang_up) = &mut self.hang_up else {
                return std::future::pending().await;
            };
            while hang_up.recv().await.is_some() {
                if self.terminal.has_gone().await {
                    return;
                }
                reload().await;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = terminal_gone => "the terminal has gone",
            _ = self.interrupt.recv() => "received SIGINT",
            _ = self.terminate.recv() => "received SIGTERM",
            () = stdin_closed => "stdin was closed",
        }
    }
}

async fn report(node: RaftNode) {
    let mut watch = node.watch_status();
    loop {
        let line = status_json(&watch.borrow_and_update()).to_string();
        // The node never waits for the reader; a slow reader gets the newest status next.
        let printed = tokio::task::spawn_blocking(move || output::line(&line)).await;
        if let Ok(Err(failure)) = printed {
            if !failure.message.is_empty() {
                tracing::error!("status output stopped: {}", failure.message);
            }
            return;
        }
        if watch.changed().await.is_err() {
            return;
        }
    }
}

fn status_json(status: &Status) -> Value {
    json!({
        "connected": status.connected,
        "role": status.role.map(|role| if status.witness { "witness" } else { role.name() }),
        "term": status.term,
        "leader": status.leader,
        "metric": status.metric,
        "leader_metric": status.leader_metric,
        "is_leader": status.is_leader,
        "last_index": status.last_index,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "applied_digest": status.applied_digest,
        "voters": status.voters,
        "missing_voters": status.missing_voters,
        "trouble": status.trouble,
        "legacy": status.legacy.as_ref().map(legacy_json),
    })
}

fn legacy_json(legacy: &LegacyStatus) -> Value {
    let leader = legacy.leader.as_ref();
    let heard_at = leader.and_then(|led| led.heard_at.duration_since(SystemTime::UNIX_EPOCH).ok());
    json!({
        "nodes": legacy.nodes,
        "follows": legacy.follows,
        "leader": leader.map(|led| &led.node),
        "leader_heard_at": heard_at.map(|at| at.as_secs()),
    })
}
