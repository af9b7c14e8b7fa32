//! Runs a local etcd cluster of three members, for comparison.
//!
//! The members come from Debian's `etcd-server` package and use its defaults, so every write is
//! synced. To measure etcd rather than a client library, the client speaks minimal gRPC on a raw
//! socket, with one thread per connection. Unlike some of our clients, it never runs inside the
//! leader's process.

mod grpc;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use testkit::Process;

pub(crate) use grpc::Connection;

use crate::peer::{self, Connection as _, Members};

/// Starts three members and waits for their leader; none where etcd is not installed.
pub(crate) fn start(dir: &Path) -> Option<Members<Connection>> {
    let program = peer::program("etcd", "etcd-server")?;
    let [peers, clients] = [(); 2].map(|()| [(); 3].map(|()| testkit::free_port()));
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let all = [0, 1, 2]
        .map(|n| format!("m{n}={}", url(peers[n])))
        .join(",");
    let members = (0..3).map(|n| {
        let mut command = Command::new(&program);
        command
            .args(["--name", &format!("m{n}"), "--log-level", "error"])
            .arg("--data-dir")
            .arg(dir.join(format!("etcd-{n}")))
            .args(["--initial-cluster", &all])
            .args(["--listen-peer-urls", &url(peers[n])])
            .args(["--listen-client-urls", &url(clients[n])])
            .args(["--advertise-client-urls", &url(clients[n])])
            .args(["--initial-advertise-peer-urls", &url(peers[n])]);
        Process::start(command, &dir)
    });
    let leads = |port: &u16| {
        let member = Connection::open(SocketAddr::from((Ipv4Addr::LOCALHOST, *port)));
        member.is_ok_and(|mut member| member.leads().unwrap_or(false))
    };
    Some(Members::settled(members.collect(), &clients, || {
        clients.iter().position(leads)
    }))
}
