//! Connecting to a node: over TCP, or over an abstract Unix socket to one on this machine.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::{Domain, SockAddr, Socket, Type};

use super::login::{self, Failure, Login, Pass, Role};
use super::sys::{LocalStream, local_addresses};
use crate::addresses::{Avoided, race, resolve};
use crate::options::Options;
use crate::reason::DisconnectReason;
use crate::stream::{ByteStream, Eager};

/// Whether any process of this machine has a local socket of this name. It does not wait.
pub fn is_listening(name: &str) -> bool {
    let connect = |address: String| {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.connect(&SockAddr::unix(address)?)
    };
    local_addresses(name).any(|address| connect(address).is_ok())
}

/// A client's logged-in connection to the node that the options name.
pub(crate) async fn as_client(
    options: &Options,
    pass: &Pass,
) -> Result<Box<dyn ByteStream>, DisconnectReason> {
    if options.local_sockets.is_empty() {
        let addresses = resolve(&options.broker, &Avoided::default()).await?;
        let (stream, ..) = over_tcp(options, addresses, pass, Role::Client, None).await?;
        return Ok(stream);
    }
    let names = options.local_sockets.iter();
    let addresses = names.flat_map(|name| local_addresses(name)).collect();
    race(addresses, |address| async move {
        let node = "this machine's node";
        let stream = LocalStream::connect(address).await;
        let mut stream = stream.map_err(|source| DisconnectReason::Unreachable {
            address: node.to_owned(),
            source: Arc::new(source),
        })?;
        let login = login::call(&mut stream, pass, Role::Client, None).await;
        login.map_err(|failure| failed(node, &failure))?;
        Ok(Box::new(stream) as Box<dyn ByteStream>)
    })
    .await
}

/// The first of the addresses at which the login succeeds.
pub(super) async fn over_tcp(
    options: &Options,
    addresses: Vec<SocketAddr>,
    pass: &Pass,
    role: Role,
    expected: Option<[u8; 16]>,
) -> Result<(Box<dyn ByteStream>, Login, SocketAddr), DisconnectReason> {
    race(addresses, |address| async move {
        let node = format!("the node at {address}");
        let connected = Eager::connect(options, address).await;
        let mut stream = connected.map_err(|reason| match reason {
            DisconnectReason::Unreachable { source, .. } => unreachable(&node, &source),
            reason => reason,
        })?;
        let login = login::call(&mut stream, pass, role, expected).await;
        let login = login.map_err(|failure| failed(&node, &failure))?;
        Ok((Box::new(stream) as Box<dyn ByteStream>, login, address))
    })
    .await
}

fn unreachable(node: &str, source: &io::Error) -> DisconnectReason {
    DisconnectReason::Direct {
        detail: format!(
            "cannot reach {node}: {source}; check that it runs with --direct on this port"
        ),
        is_refusal: false,
    }
}

fn failed(node: &str, failure: &Failure) -> DisconnectReason {
    DisconnectReason::Direct {
        detail: format!("{node} {failure}"),
        is_refusal: matches!(failure, Failure::Refused),
    }
}
