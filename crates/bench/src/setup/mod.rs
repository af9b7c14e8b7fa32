//! A fixture with a broker, three node processes, and clients that share one background thread.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use doctor::Probe;
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::NodeStatus;
use raft_over_mqtt::kv::Kv;
use testkit::{Broker, Builder, Nodes};
use tokio::runtime::Runtime;

use crate::command::program;

/// The state of the usual size: 6 MB.
pub(crate) const KEYS: usize = 1_500;
pub(crate) const VALUE: usize = 4_000;

/// How many writes are under way while the state is filled.
const AT_ONCE: usize = 64;

pub(crate) const VOTERS: usize = 3;

/// A Mosquitto without a log: a line for each packet costs a fast stream a tenth of its rate.
pub(crate) fn quiet_broker() -> Builder {
    Broker::builder().line("log_type none")
}

/// Voters of the program that is measured; none is started yet.
pub(crate) fn voters(dir: &Path, broker: &Broker) -> Nodes {
    let mut nodes = Nodes::new(dir, VOTERS, &[broker.url()]);
    nodes.program = program();
    nodes
}

/// A runtime that goes on while no caller blocks on it.
pub(crate) fn background_runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime")
}

/// The fields are dropped in this order: clients, nodes, broker.
pub(crate) struct Setup {
    pub(crate) runtime: Runtime,
    pub(crate) nodes: Nodes,
    pub(crate) mosquitto: Broker,
}

impl Setup {
    /// Starts the nodes, and returns when they take a write. See [`Nodes::reports`].
    pub(crate) fn on(mosquitto: Broker, dir: &Path, reports: bool) -> Setup {
        let mut nodes = voters(dir, &mosquitto);
        nodes.reports = reports;
        nodes.start_all();
        let setup = Setup {
            runtime: background_runtime(),
            nodes,
            mosquitto,
        };
        let kv = setup.client().kv();
        let put = setup.runtime.block_on(kv.put("door", "open"));
        put.expect("a commit");
        setup
    }

    pub(crate) fn url(&self) -> String {
        self.mosquitto.url()
    }

    /// A client with a session of its own.
    pub(crate) fn client(&self) -> Client {
        self.runtime.block_on(self.nodes.client())
    }

    /// The leader's number and status.
    pub(crate) fn leader(&self) -> (usize, NodeStatus) {
        let status = self.runtime.block_on(async {
            let client = self.nodes.client().await;
            let leading = client.leading(Nodes::PATIENCE).await.expect("a broker");
            client.close().await;
            leading.expect("a leader")
        });
        let at = self
            .nodes
            .all
            .iter()
            .position(|node| node.id == status.node);
        (at.expect("one of ours"), status)
    }

    /// Writes these keys of the state, as fast as that goes.
    pub(crate) fn fill(&self, kv: &Kv, keys: Range<usize>) {
        let next = Arc::new(AtomicUsize::new(keys.start));
        let writer = |_| {
            let (kv, next, end) = (kv.clone(), Arc::clone(&next), keys.end);
            self.runtime.spawn(async move {
                loop {
                    let key = next.fetch_add(1, Ordering::Relaxed);
                    if key >= end {
                        return;
                    }
                    write(&kv, key).await;
                }
            })
        };
        let writers: Vec<_> = (0..AT_ONCE).map(writer).collect();
        for writer in writers {
            self.runtime.block_on(writer).expect("every write is done");
        }
    }

    /// Broker and machine, for the head of a table.
    pub(crate) fn describe(&self) -> String {
        let version = async {
            let topic = ["$SYS/broker/version".to_owned()];
            let probe = Probe::connect(self.nodes.mqtt.clone(), &topic, Nodes::PATIENCE).await;
            let retained = probe.expect("a broker").next().await;
            String::from_utf8_lossy(&retained.expect("its version").payload).into_owned()
        };
        let read = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
        let memory = read("/proc/meminfo");
        let kib = memory
            .split_whitespace()
            .nth(1)
            .and_then(|kib| kib.parse().ok());
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        let load = read("/proc/loadavg");
        format!(
            "Machine: {cores} cores ({}), {:.0} GiB, Linux {}, {} on loopback; load {} when it began.",
            std::env::consts::ARCH,
            kib.unwrap_or(0.0_f64) / f64::from(1 << 20),
            read("/proc/sys/kernel/osrelease").trim(),
            self.runtime.block_on(version),
            load.split(' ').next().unwrap_or_default(),
        )
    }
}

/// Writes one key of the state.
pub(crate) async fn write(kv: &Kv, key: usize) {
    let put = kv.put(format!("state/{key:05}"), vec![b'x'; VALUE]).await;
    put.expect("a commit");
}
