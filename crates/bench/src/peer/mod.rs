//! The shared client code for the etcd and NATS comparisons.
//!
//! The clients use raw sockets, so that the results include no overhead of a client library.

use std::io;
use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use testkit::{PATIENCE, Process};

const VALUE: usize = 256;

/// How many clients share a connection where they may. A connection for each of 64 or 256 clients costs a
/// peer a good part of its rate.
pub(crate) const SHARED: usize = 16;

/// A connection to one member of a peer.
pub(crate) trait Connection: Sized {
    fn open(member: SocketAddr) -> io::Result<Self>;

    /// Sends a put, without waiting for its answer.
    fn put(&mut self, key: &str, value: &[u8]) -> io::Result<()>;

    /// Waits for the next answer: a put is done.
    fn answer(&mut self) -> io::Result<()>;
}

/// The members of a peer, killed when dropped.
pub(crate) struct Members<C> {
    _processes: Vec<Process>,
    leader: SocketAddr,
    connection: PhantomData<C>,
}

impl<C: Connection> Members<C> {
    /// Waits until one leads: `find` says which, by its place in `ports`, where clients are served.
    pub(crate) fn settled(
        processes: Vec<Process>,
        ports: &[u16],
        mut find: impl FnMut() -> Option<usize>,
    ) -> Members<C> {
        let at = |n: usize| SocketAddr::from((Ipv4Addr::LOCALHOST, ports[n]));
        let mut members = Members {
            _processes: processes,
            leader: at(0),
            connection: PhantomData,
        };
        let found = testkit::wait_for(PATIENCE, || {
            let leader = find();
            if let Some(leader) = leader {
                members.leader = at(leader);
            }
            leader.is_some()
        });
        assert!(found, "no member leads");
        members
    }

    /// How long each of `commits` puts takes at the leader, one after the other.
    pub(crate) fn commit_latency(&self, commits: usize) -> Vec<Duration> {
        latency::<C>(self.leader, commits)
    }

    /// Puts a second at the leader with `clients` of them under way at any time, `of_one` of them on
    /// one connection.
    pub(crate) fn throughput(&self, clients: usize, of_one: usize, duration: Duration) -> f64 {
        throughput::<C>(self.leader, clients, of_one, duration)
    }
}

/// Where a peer's program is; `None`, and a line that names Debian's package, where it is not installed.
pub(crate) fn program(name: &str, package: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let found = std::env::split_paths(&path)
        .map(|dir| dir.join(name))
        .find(|file| file.is_file());
    if found.is_none() {
        println!("skipped: no {name} in PATH; Debian has it in {package}");
    }
    found
}

fn latency<C: Connection>(member: SocketAddr, commits: usize) -> Vec<Duration> {
    let mut connection = C::open(member).expect("it answers");
    let value = [b'x'; VALUE];
    let put = |number: usize| {
        let started = Instant::now();
        let key = format!("key-{}", number % 1_000);
        connection.put(&key, &value).expect("a commit");
        connection.answer().expect("a commit");
        started.elapsed()
    };
    (0..commits).map(put).collect()
}

fn throughput<C: Connection>(
    member: SocketAddr,
    clients: usize,
    of_one: usize,
    duration: Duration,
) -> f64 {
    let connections = clients.div_ceil(of_one);
    let of_each = clients / connections;
    let started = Instant::now();
    let threads: Vec<_> = (0..connections)
        .map(|_| std::thread::spawn(move || stream::<C>(member, of_each, duration)))
        .collect();
    let counts = threads
        .into_iter()
        .map(|thread| thread.join().expect("a client that does not panic"));
    let done: u64 = counts.sum();
    done as f64 / started.elapsed().as_secs_f64()
}

/// Keeps `clients` puts under way on one connection; how many were answered.
fn stream<C: Connection>(member: SocketAddr, clients: usize, duration: Duration) -> u64 {
    let mut connection = C::open(member).expect("it answers");
    let value = [b'x'; VALUE];
    let started = Instant::now();
    let mut done = 0;
    for client in 0..clients {
        let key = format!("client-{client}");
        connection.put(&key, &value).expect("it is sent");
    }
    while started.elapsed() < duration {
        connection.answer().expect("a commit");
        done += 1;
        let key = format!("client-{}", done as usize % clients);
        connection.put(&key, &value).expect("it is sent");
    }
    done
}
