//! Runs a local NATS JetStream cluster of three servers, for comparison.
//!
//! One stream is replicated to all three, and keeps the latest message of each subject, as NATS's
//! own key-value store does. The clients speak the NATS protocol on a raw socket.
//!
//! The servers come from Debian's `nats-server` package. With its defaults, **a write is not
//! synced** before it is acknowledged. Files are synced every two minutes.

mod connection;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use testkit::Process;

pub(crate) use connection::Connection;

use crate::peer::{self, Connection as _, Members};

/// The stream's configuration: that of a bucket of the key-value store.
const STREAM: &str = r#"{"name":"KV_bench","subjects":["$KV.bench.>"],"num_replicas":3,"storage":"file","retention":"limits","discard":"new","max_msgs_per_subject":1,"max_consumers":-1,"max_msgs":-1,"max_bytes":-1,"deny_delete":true,"allow_rollup_hdrs":true}"#;

/// Starts three servers and waits until one leads the stream; none where NATS is not installed.
pub(crate) fn start(dir: &Path) -> Option<Members<Connection>> {
    let program = peer::program("nats-server", "nats-server")?;
    let [clients, routes] = [(); 2].map(|()| [(); 3].map(|()| testkit::free_port()));
    let all = routes
        .map(|port| format!("nats://127.0.0.1:{port}"))
        .join(", ");
    let servers = (0..3).map(|n| {
        let store = dir.join(format!("nats-{n}"));
        let file = dir.join(format!("nats-{n}.conf"));
        let configuration = format!(
            "server_name: m{n}\nlisten: 127.0.0.1:{}\n\
             jetstream {{ store_dir: \"{}\" }}\n\
             cluster {{ name: bench, listen: \"127.0.0.1:{}\", routes: [{all}] }}\n",
            clients[n],
            store.display(),
            routes[n],
        );
        fs::write(&file, configuration).expect("write the configuration");
        let mut command = Command::new(&program);
        command.arg("-c").arg(file);
        Process::start(command, &dir)
    });
    let first = SocketAddr::from((Ipv4Addr::LOCALHOST, clients[0]));
    Some(Members::settled(servers.collect(), &clients, || {
        stream_leader(first).ok().flatten()
    }))
}

/// Which server leads the stream, which is made if it is not there yet; `None`: none does so far.
fn stream_leader(member: SocketAddr) -> std::io::Result<Option<usize>> {
    let mut connection = Connection::open(member)?;
    let made = connection.ask("$JS.API.STREAM.CREATE.KV_bench", STREAM)?;
    let info = connection.ask("$JS.API.STREAM.INFO.KV_bench", "")?;
    if made.contains("\"error\"") && info.contains("\"error\"") {
        return Ok(None);
    }
    let info: serde_json::Value = serde_json::from_str(&info)?;
    let cluster = &info["cluster"];
    let replicas = cluster["replicas"].as_array();
    let are_current = replicas.is_some_and(|replicas| {
        replicas.len() == 2 && replicas.iter().all(|replica| replica["current"] == true)
    });
    let leader = cluster["leader"].as_str().filter(|_| are_current);
    Ok(leader.and_then(|name| name.strip_prefix('m')?.parse().ok()))
}
