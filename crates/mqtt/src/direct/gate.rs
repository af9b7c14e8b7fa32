//! Accepting connections, and the limits on those that have not logged in.
//!
//! A stranger costs a socket and a few hundred bytes, for [`LOGIN_TIME`] at most. When [`MAX_STRANGERS`] wait, a new one
//! displaces the oldest from the address that has the most, so a flood from one machine keeps no other out. The rate of
//! new connections is limited too, because the node's own work shares the thread.

use std::cmp::Reverse;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

use super::login::{self, Login, Pass};
use super::sys;
use crate::open_sockets::Recorded;
use crate::stream::{ByteStream, Eager};

/// A login takes two round trips.
pub(super) const LOGIN_TIME: Duration = Duration::from_secs(10);
pub(super) const MAX_STRANGERS: usize = 64;

/// At most so many connections are accepted in this time. Further ones wait in the kernel's queue.
const BURST: u32 = 16;
const BURST_TIME: Duration = Duration::from_millis(20);
const KERNEL_QUEUE: i32 = 256;

/// A socket at which a [`Hub`](super::Hub) accepts connections.
#[derive(Debug)]
pub struct Listener {
    _recorded: Recorded,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Tcp(TcpListener),
    Local(sys::LocalListener),
}

/// A connection that has logged in.
pub(super) struct Admitted {
    pub(super) stream: Box<dyn ByteStream>,
    pub(super) login: Login,
    /// `None` for a local socket.
    pub(super) remote: Option<IpAddr>,
    /// How long the login took.
    pub(super) took: Duration,
}

impl Listener {
    /// Listens on a TCP address; `[::]` includes IPv4. Also returns the address, with the port that 0 has picked.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub fn tcp(address: SocketAddr) -> io::Result<(Listener, SocketAddr)> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        // On Windows this option would bind a port that another process listens on.
        socket.set_reuse_address(cfg!(unix))?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(KERNEL_QUEUE)?;
        let listener = TcpListener::from_std(socket.into())?;
        let bound = listener.local_addr()?;
        let (_recorded, kind) = (Recorded::new(&listener), Kind::Tcp(listener));
        Ok((Listener { _recorded, kind }, bound))
    }

    /// Listens for clients on this machine that know the name; `None` where the system has no such sockets, or too many
    /// other nodes use the name.
    pub fn local(name: &str) -> Option<Listener> {
        let listener = sys::listen(name)?;
        let (_recorded, kind) = (Recorded::new(&listener), Kind::Local(listener));
        Some(Listener { _recorded, kind })
    }

    async fn accept(&self) -> io::Result<(Box<dyn ByteStream>, Option<IpAddr>)> {
        match &self.kind {
            Kind::Tcp(listener) => {
                let (stream, remote) = listener.accept().await?;
                let stream = Eager::new(stream, false)?;
                Ok((Box::new(stream), Some(remote.ip().to_canonical())))
            }
            Kind::Local(listener) => Ok((Box::new(listener.accept().await?.0), None)),
        }
    }
}

/// A listener with the logins that are under way.
pub(super) struct Gate {
    listener: Listener,
    pass: Pass,
    node: [u8; 16],
    logins: JoinSet<Option<Admitted>>,
    /// Oldest first.
    strangers: Vec<(Option<IpAddr>, AbortHandle)>,
    /// When the present burst ends, and how many connections it has had.
    burst: (Instant, u32),
}

impl Gate {
    pub(super) fn new(listener: Listener, pass: Pass, node: [u8; 16]) -> Gate {
        Gate {
            listener,
            pass,
            node,
            logins: JoinSet::new(),
            strangers: Vec::new(),
            burst: (Instant::now(), 0),
        }
    }

    /// The next connection that has logged in.
    pub(super) async fn next(&mut self) -> Admitted {
        loop {
            let (ends_at, count) = self.burst;
            tokio::select! {
                biased;
                Some(ended) = self.logins.join_next() => {
                    if let Ok(Some(admitted)) = ended {
                        return admitted;
                    }
                }
                () = sleep_until(ends_at), if count >= BURST => self.burst.1 = 0,
                // An error counts too: no descriptor may be left for a while.
                accepted = self.listener.accept(), if count < BURST => {
                    self.count();
                    if let Ok((stream, remote)) = accepted {
                        self.begin_login(stream, remote);
                    }
                }
            }
        }
    }

    fn count(&mut self) {
        let now = Instant::now();
        if now >= self.burst.0 {
            self.burst = (now + BURST_TIME, 0);
        }
        self.burst.1 += 1;
    }

    fn begin_login(&mut self, mut stream: Box<dyn ByteStream>, remote: Option<IpAddr>) {
        self.make_room();
        let (pass, node) = (self.pass.clone(), self.node);
        let task = self.logins.spawn(async move {
            let since = Instant::now();
            let login = timeout(LOGIN_TIME, login::answer(&mut stream, &pass, node)).await;
            Some(Admitted {
                login: login.ok()?.ok()?,
                took: since.elapsed(),
                stream,
                remote,
            })
        });
        self.strangers.push((remote, task));
    }

    fn make_room(&mut self) {
        self.strangers.retain(|(_, task)| !task.is_finished());
        if self.strangers.len() < MAX_STRANGERS {
            return;
        }
        let from = |remote| self.strangers.iter().filter(|it| it.0 == remote).count();
        let places = 0..self.strangers.len();
        if let Some(place) = places.min_by_key(|place| Reverse(from(self.strangers[*place].0))) {
            self.strangers.remove(place).1.abort();
        }
    }
}
