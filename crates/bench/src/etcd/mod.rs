//! etcd beside us: three members on this machine and a client that asks as little as a client can.
//!
//! The members are those of Debian's package `etcd-server`, with its defaults: each write is synced.
//! The client speaks gRPC over HTTP/2 on a raw socket, one thread a connection, with no more than
//! `KV.Put` needs, so that etcd is measured and not a client library. Unlike the clients of
//! ours that share the leader's process, it always stands outside.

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
