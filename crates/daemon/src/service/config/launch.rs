//! `mqraft __launch`: root's side of `launcher.rs`. Its stdin is the node's connection.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use host::interrupt::listen;
use host::procfs;
use raft_over_mqtt::presence::Name;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::UCred;
use tokio::signal::unix::SignalKind;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::child::{self, Change, Setup};
use super::definition::Definition;
use super::launcher::Request;
use super::notice::{self, Notice};
use super::report::Report;
use crate::exit::Failure;
use crate::node_socket::NodeSocket;
use crate::service::kind::unit_of_process;
use crate::settings::{self, Layer, Reader, places};

/// The longest line of a node, in bytes.
const LONGEST_LINE: u64 = 1 << 20;

/// How long to wait for the request, which a node sends as soon as it has connected.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a service until the node closes the connection or SIGTERM arrives, and returns once it has ended.
pub async fn launch() -> Result<(), Failure> {
    let served = serve().await;
    // Exiting would not close the connection: systemd keeps a copy while a restart of this unit is queued. That
    // restart may be waiting for the node to stop, which in turn waits for the connection to close.
    let _ = rustix::net::shutdown(io::stdin(), rustix::net::Shutdown::Both);
    served
}

async fn serve() -> Result<(), Failure> {
    let mut terminate = listen(SignalKind::terminate())?;
    let broken = |error: io::Error| {
        Failure::usage(format!("stdin is not the connection of a node: {error}"))
    };
    let mut stream = connection().map_err(broken)?;
    let peer = stream.peer_cred().map_err(broken)?;
    let (reader, mut writer) = stream.split();
    let mut reader = BufReader::new(reader);
    let mut next_line = async || {
        let mut line = String::new();
        let mut limited = (&mut reader).take(LONGEST_LINE);
        tokio::select! {
            _ = limited.read_line(&mut line) => line,
            _ = terminate.recv() => String::new(),
        }
    };
    let first = timeout(REQUEST_TIMEOUT, next_line())
        .await
        .unwrap_or_default();
    if first.is_empty() || serde_json::from_str::<Notice>(&first).is_ok() {
        // systemd has restarted this unit with a used connection. The node opens a new one.
        return Ok(());
    }
    let request: Request = serde_json::from_str(&first).map_err(|error| broken(error.into()))?;
    if request.examines {
        let report = match define(&request, peer) {
            Ok((service, setup)) => child::examine(&service, &setup).await,
            Err(failure) => Report::of_lack(failure.message),
        };
        return notice::send(&mut writer, &report).await.map_err(broken);
    }
    if writer.write_u8(b'\n').await.is_err() {
        // The node has stopped meanwhile.
        return Ok(());
    }
    crate::log::name_service(&request.service);
    crate::systemd::status(&format!("service {}", request.service));
    let (mut service, setup) = define(&request, peer)?;
    let (setup, socket) = (
        Arc::new(setup),
        request
            .node_socket
            .as_deref()
            .and_then(NodeSocket::from_variable),
    );
    loop {
        let (sender, changes) = mpsc::unbounded_channel();
        let keep = child::keep(service.clone(), Arc::clone(&setup), socket.clone(), changes);
        // Ends with the definition of the next child, if there is to be one.
        let pass_on = async {
            let sender = sender;
            loop {
                // The notice's own arguments are never used.
                let new = match serde_json::from_str(&next_line().await).ok()? {
                    Notice::Revised(_) => define(&request, peer),
                    Notice::Replaced => return sender.send(Change::Replaced).ok().and(None),
                    Notice::EnvFile(..) => continue,
                };
                match new {
                    Ok((new, _)) if service.takes_live(&new) => {
                        service = new;
                        sender.send(Change::Revised(service.clone())).ok()?;
                    }
                    Ok((new, _)) => return sender.send(Change::Replaced).ok().and(Some(new)),
                    Err(failure) => {
                        tracing::error!("its new settings are not used: {}", failure.message)
                    }
                }
            }
        };
        let ((), Some(new)) = tokio::join!(keep, pass_on) else {
            return Ok(());
        };
        tracing::info!("its `env-file` or section has changed: restarting it");
        service = new;
    }
}

fn connection() -> io::Result<UnixStream> {
    let stream = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

/// The service as root's file has it now.
fn define(request: &Request, node: UCred) -> Result<(Definition, Setup), Failure> {
    let path = places::machines_config();
    let in_file = |why: &str| Failure::usage(format!("{}: {why}", path.display()));
    if !places::is_roots_alone(&path) {
        return Err(in_file(
            "another user than root can change it, so root runs nothing from it",
        ));
    }
    let flags = Layer {
        id: request.id.clone().filter(|id| Name::new(id).is_ok()),
        failover: request.failover.as_ref().and_then(|time| time.parse().ok()),
        ..Layer::default()
    };
    let layer = settings::read(flags, Some(path.clone()), Reader::Node)?;
    let section = layer.services.iter().find(|it| it.name == request.service);
    let section = section.ok_or_else(|| in_file("it has no such service"))?;
    let setup = Setup {
        is_witness: request.is_witness,
        node_user: Some(node.uid()),
        node_unit: node
            .pid()
            .and_then(procfs::pid_of)
            .and_then(unit_of_process),
        ..Setup::of(&layer, &path, request.log.clone())
    };
    let service =
        Definition::of(section, &setup.dir, &layer).map_err(|why| in_file(&why.to_string()))?;
    Ok((service, setup))
}
