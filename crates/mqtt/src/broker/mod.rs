//! An MQTT broker inside this process, for demos and tests.
//!
//! The broker listens only on loopback, accepts any client, and keeps everything in memory. It keeps persistent
//! sessions until it stops, and messages for a client that does not read are dropped at 64 MiB. Do not use it in
//! production.
//!
//! ```no_run
//! # use mqtt::broker::{BrokerError, EmbeddedBroker};
//! # async fn example() -> Result<(), BrokerError> {
//! let broker = EmbeddedBroker::start().await?;
//! println!("listening on {}", broker.url());
//! # Ok(())
//! # }
//! ```

// `hub` has what the clients share, `connection` serves one client, and `packets` encodes both versions of MQTT.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::DuplexStream;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

mod bridge;
mod connection;
mod hub;
mod outbox;
mod packets;
mod quirks;
mod subscribers;

use hub::Hub;
pub use quirks::BrokerQuirks;

/// When a connection that could not be accepted is tried again.
const ACCEPT_AGAIN: Duration = Duration::from_millis(10);

/// An error in starting the broker.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the embedded broker: {source}")]
pub struct BrokerError {
    source: io::Error,
}

/// A running broker. Dropping it stops it without waiting.
pub struct EmbeddedBroker {
    address: SocketAddr,
    /// Dropped when the broker is to end.
    _stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl EmbeddedBroker {
    /// Starts a broker on a free port; it accepts connections when this returns.
    ///
    /// # Errors
    ///
    /// If no loopback port can be bound.
    pub async fn start() -> Result<Self, BrokerError> {
        Self::start_on(0).await
    }

    /// Starts a broker on the given port, for example to replace one that was shut down.
    ///
    /// # Errors
    ///
    /// Fails if the port cannot be bound.
    pub async fn start_on(port: u16) -> Result<Self, BrokerError> {
        let failed = |source| BrokerError { source };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self::serve(listener, address))
    }

    fn serve(listener: TcpListener, address: SocketAddr) -> Self {
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(accept(listener, stopped));
        Self {
            address,
            _stop: stop,
            task,
        }
    }

    /// Returns the broker's URL, `mqtt://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("mqtt://{}", self.address)
    }

    /// Returns the broker's TCP port.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Closes all connections and waits until the port is free.
    pub async fn shutdown(self) {
        let Self { _stop, task, .. } = self;
        drop(_stop);
        let _ = task.await;
    }
}

/// A broker without a listener, which serves streams in memory. Clones share their sessions and retained messages.
#[derive(Clone, Default)]
pub struct BrokerCore(Arc<Hub>);

impl BrokerCore {
    /// Changes the broker's behaviour. Clients learn of some quirks only when they connect.
    pub fn set_quirks(&self, quirks: BrokerQuirks) {
        self.0.set_quirks(quirks);
    }

    /// Forgets what the quirks say that a restart loses. Call this while no client is connected.
    pub fn restart(&self) {
        self.0.restart();
    }

    /// Returns a separate broker with copies of the retained messages and persistent sessions.
    pub fn saved(&self) -> BrokerCore {
        BrokerCore(Arc::new(self.0.saved()))
    }

    /// Serves one client until its connection ends.
    pub async fn serve(&self, stream: DuplexStream) {
        let (from, to) = tokio::io::split(stream);
        connection::serve(self.0.clone(), Box::new(from), Box::new(to)).await;
    }

    /// Forgets the wills of all connected clients, as a broker does that crashes.
    pub fn drop_wills(&self) {
        self.0.drop_wills();
    }
}

/// Serves clients until `stopped`.
async fn accept(listener: TcpListener, mut stopped: oneshot::Receiver<()>) {
    let hub = Arc::new(Hub::default());
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            _ = &mut stopped => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    let _ = stream.set_nodelay(true);
                    let (from, to) = stream.into_split();
                    connections.spawn(connection::serve(hub.clone(), Box::new(from), Box::new(to)));
                }
                // No descriptor may be left for a while.
                Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
    drop(listener);
    connections.shutdown().await;
}
