//! Measures failover after the leader's network link is cut without closing its connection.
//!
//! ```text
//!   gw-1 in mqrb-1 ──veth──┐
//!   gw-2 in mqrb-2 ──veth──┼── Mosquitto ── this process: a client, and a listener on rpc/all
//!   gw-3 in mqrb-3 ──veth──┘
//! ```
//!
//! The broker notices only much later, when the keep-alive expires, so the voters' election timeout
//! triggers the failover. The time runs from the leader's last message, as the listener saw it, to
//! the acknowledgement of a write that was started right after the cut.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use testkit::{Namespace, Nodes, free_port};

use crate::floor::wire::Link;
use crate::setup::{VOTERS, quiet_broker, voters};
use crate::table::{self, Table};

/// As by default.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The times between cuts are spread over more than a heartbeat, so that none favours any.
const SPREAD_MS: u64 = 300;

/// Measures so many cuts and prints.
pub(crate) fn print(dir: &Path, cuts: usize) {
    let namespaces: Vec<Namespace> = match (0..VOTERS).map(|_| Namespace::create()).collect() {
        Ok(namespaces) => namespaces,
        Err(why) => return println!("skipped: {why}"),
    };
    let port = free_port();
    let mosquitto = quiet_broker()
        .line(&format!("listener {port} 0.0.0.0"))
        .start();
    let mut nodes = voters(dir, &mosquitto);
    for (node, namespace) in nodes.all.iter_mut().zip(&namespaces) {
        node.within = namespace.prefix().map(str::to_owned).into();
        node.urls = vec![format!("mqtt://{}:{port}", namespace.outside())];
    }
    nodes.start_all();
    let heard = listen(SocketAddr::from((Ipv4Addr::LOCALHOST, mosquitto.port())));
    let runtime = testkit::runtime();
    let client = runtime.block_on(nodes.client());

    let put = || {
        runtime
            .block_on(client.kv().put("door", "open"))
            .expect("a commit")
    };
    let mut samples = Vec::new();
    for n in 0..cuts {
        let victim = nodes.settled();
        put();
        std::thread::sleep(Duration::from_millis(n as u64 * 37 % SPREAD_MS));
        namespaces[victim].cut();
        put();
        let committed = Instant::now();
        let topic = format!("raft/{}/rpc/all/{}", Nodes::CLUSTER, nodes.all[victim].id);
        let last = heard.lock().expect("not poisoned")[&topic];
        samples.push(committed - last);
        nodes.kill(victim);
        namespaces[victim].mend();
        nodes.start(victim);
    }
    let [p99] = table::percentiles(samples.clone(), [99]);
    let mut table = Table::of_times();
    table.times("last heartbeat heard to first commit", samples);
    println!("{cuts} cuts");
    table.print();
    let ratio = p99.as_secs_f64() / ELECTION_TIMEOUT.as_secs_f64();
    println!("p99 is {ratio:.2} times the election timeout of {ELECTION_TIMEOUT:?}");
}

/// When each sender was last heard on its broadcast topic.
fn listen(broker: SocketAddr) -> Arc<Mutex<BTreeMap<String, Instant>>> {
    let heard = Arc::new(Mutex::new(BTreeMap::new()));
    let hear = Arc::clone(&heard);
    let mut link = Link::connect(broker, "listener").expect("the broker answers");
    let all = format!("raft/{}/rpc/all/+", Nodes::CLUSTER);
    link.subscribe(&all).expect("the broker answers");
    std::thread::spawn(move || {
        // It ends with the broker.
        while link.receive().is_ok() {
            let now = Instant::now();
            while let Some(message) = link.next_publish() {
                let topic = String::from_utf8_lossy(message.topic).into_owned();
                hear.lock().expect("not poisoned").insert(topic, now);
            }
        }
    });
    heard
}
