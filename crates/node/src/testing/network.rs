//! The broker of a test cluster, and the ports through which nodes reach it.
//!
//! Each port belongs to one [`Link`], and stays the same when the broker restarts. It is a TCP port on loopback, or a
//! simulated one if the clock is paused.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use mqtt::broker::{BrokerCore, BrokerQuirks};
use mqtt::rt::Simulation;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::executor::Executor;
use super::link::{Link, Wire};

/// The broker and the tasks that carry its connections.
pub(super) struct Network {
    /// The broker's sessions and retained messages, which can outlast a stop.
    data: BrokerCore,
    quirks: BrokerQuirks,
    /// `None` while the broker is stopped.
    running: watch::Sender<Option<BrokerCore>>,
    simulation: Option<Arc<Simulation>>,
    tasks: Executor,
    bridge: Option<Bridge>,
}

/// A second broker, which always runs, and the bridge to it.
struct Bridge {
    broker: watch::Sender<Option<BrokerCore>>,
    is_cut: watch::Sender<bool>,
}

impl Network {
    pub(super) fn start(simulation: Option<Arc<Simulation>>) -> Network {
        let data = BrokerCore::default();
        Network {
            running: watch::Sender::new(Some(data.clone())),
            data,
            quirks: BrokerQuirks::default(),
            tasks: Executor::new(simulation.as_ref(), "test-broker".to_owned(), 0),
            simulation,
            bridge: None,
        }
    }

    pub(super) fn start_broker(&mut self) {
        if self.running.borrow().is_none() {
            self.data.restart();
            self.running.send_replace(Some(self.data.clone()));
        }
    }

    /// Closes all connections without publishing their wills.
    pub(super) fn kill_broker(&mut self) {
        self.data.drop_wills();
        self.running.send_replace(None);
    }

    pub(super) fn wipe_broker(&mut self) {
        self.replace_data(BrokerCore::default());
    }

    pub(super) fn data(&self) -> &BrokerCore {
        &self.data
    }

    pub(super) fn replace_data(&mut self, data: BrokerCore) {
        self.data = data;
        self.data.set_quirks(self.quirks);
    }

    pub(super) fn set_quirks(&mut self, quirks: BrokerQuirks) {
        self.quirks = quirks;
        self.data.set_quirks(quirks);
    }

    pub(super) fn has_bridge(&self) -> bool {
        self.bridge.is_some()
    }

    pub(super) fn set_bridge_cut(&self, is_cut: bool) {
        let bridge = self.bridge.as_ref().expect("no machine is beyond a bridge");
        bridge.is_cut.send_replace(is_cut);
    }

    /// Opens a port with a new link to the second broker. The first call starts that.
    pub(super) fn add_link_beyond_bridge(&mut self) -> io::Result<Link> {
        let bridge = self.bridge.get_or_insert_with(|| {
            let (far, is_cut) = (BrokerCore::default(), watch::Sender::new(false));
            far.set_quirks(self.quirks);
            self.tasks.spawn(self.data.bridge(&far, is_cut.subscribe()));
            let broker = watch::Sender::new(Some(far));
            Bridge { broker, is_cut }
        });
        let broker = bridge.broker.subscribe();
        self.add_link_to(broker)
    }

    /// Opens a port with a new link behind it.
    pub(super) fn add_link(&self) -> io::Result<Link> {
        self.add_link_to(self.running.subscribe())
    }

    fn add_link_to(&self, broker: watch::Receiver<Option<BrokerCore>>) -> io::Result<Link> {
        let (state, wire) = Wire::new(broker);
        let port = match self.simulation.as_ref().zip(self.tasks.process()) {
            Some((simulation, process)) => {
                // The simulation keeps its listeners, so they must not keep the process, which keeps the simulation.
                let (attempts, mut queue) = tokio::sync::mpsc::unbounded_channel();
                let carrier = wire.clone();
                process.spawn(async move {
                    while let Some(client) = queue.recv().await {
                        mqtt::rt::spawn(carrier.clone().carry(client));
                    }
                });
                simulation.listen(move || {
                    let (wire, attempts) = (wire.clone(), attempts.clone());
                    Box::pin(async move {
                        let (near, far) = wire.handshake().await?;
                        let _ = attempts.send(far);
                        Ok(near)
                    })
                })
            }
            None => {
                let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                listener.set_nonblocking(true)?;
                let port = listener.local_addr()?.port();
                self.tasks.spawn(accept(listener, wire));
                port
            }
        };
        Ok(Link::new(format!("mqtt://127.0.0.1:{port}"), state))
    }
}

async fn accept(listener: std::net::TcpListener, wire: Wire) {
    let listener = TcpListener::from_std(listener).expect("cannot listen on a loopback port");
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                let _ = client.set_nodelay(true);
                tokio::spawn(wire.clone().carry(client));
            }
            // The process may be out of file descriptors for a moment.
            Err(_) => tokio::time::sleep(super::POLL_INTERVAL).await,
        }
    }
}
