//! The broker of a test cluster, and a TCP proxy in front of it for each node.
//!
//! The proxies keep their ports, so the broker can restart on any free one.

use std::io;
use std::net::Ipv4Addr;

use mqtt::broker::EmbeddedBroker;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::background::Background;

/// The broker and the thread on which it and the proxies run.
pub(super) struct Network {
    broker: Option<EmbeddedBroker>,
    /// `None` while the broker is stopped.
    broker_port: watch::Sender<Option<u16>>,
    runtime: Background,
}

impl Network {
    pub(super) async fn start() -> io::Result<Network> {
        let mut network = Network {
            broker: None,
            broker_port: watch::Sender::new(None),
            runtime: Background::start("test-broker".to_owned())?,
        };
        network.start_broker().await?;
        Ok(network)
    }

    pub(super) async fn start_broker(&mut self) -> io::Result<()> {
        if self.broker.is_none() {
            let starting = self.runtime.handle().spawn(EmbeddedBroker::start());
            let broker = starting.await?.map_err(io::Error::other)?;
            self.broker_port.send_replace(Some(broker.port()));
            self.broker = Some(broker);
        }
        Ok(())
    }

    pub(super) async fn stop_broker(&mut self) {
        self.broker_port.send_replace(None);
        if let Some(broker) = self.broker.take() {
            broker.shutdown().await;
        }
    }

    /// Starts a proxy on a free loopback port.
    pub(super) fn add_link(&self) -> io::Result<Link> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let link = Link {
            url: format!("mqtt://{}", listener.local_addr()?),
            is_cut: watch::Sender::new(false),
        };
        let _context = self.runtime.handle().enter();
        tokio::spawn(accept(
            TcpListener::from_std(listener)?,
            self.broker_port.subscribe(),
            link.is_cut.subscribe(),
        ));
        Ok(link)
    }
}

/// A path to the broker that can be cut.
pub(super) struct Link {
    pub(super) url: String,
    is_cut: watch::Sender<bool>,
}

impl Link {
    pub(super) fn is_cut(&self) -> bool {
        *self.is_cut.borrow()
    }

    pub(super) fn set_cut(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

async fn accept(
    listener: TcpListener,
    broker_port: watch::Receiver<Option<u16>>,
    is_cut: watch::Receiver<bool>,
) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                tokio::spawn(serve(client, *broker_port.borrow(), is_cut.clone()));
            }
            // The process may be out of file descriptors for a moment.
            Err(_) => tokio::time::sleep(super::POLL_INTERVAL).await,
        }
    }
}

/// Forwards one connection until it ends or the link is cut.
///
/// A cut closes only the broker's side. The broker therefore publishes the Last Will at once, while the client notices
/// nothing but silence. Its side is closed when the link is restored, so that it reconnects without waiting for a timeout.
async fn serve(mut client: TcpStream, port: Option<u16>, mut is_cut: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = is_cut.wait_for(|is_cut| *is_cut) => {}
        _ = forward(&mut client, port) => return,
    }
    let _ = is_cut.wait_for(|is_cut| !is_cut).await;
}

async fn forward(client: &mut TcpStream, port: Option<u16>) -> io::Result<()> {
    let port = port.ok_or(io::ErrorKind::ConnectionRefused)?;
    let mut broker = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    tokio::io::copy_bidirectional(client, &mut broker).await?;
    Ok(())
}
