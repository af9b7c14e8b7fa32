//! A broker that the test plays, on a simulated port.

use std::sync::Arc;

use mqtt::rt::Simulation;
use mqtt::{Options, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::common::{DEADLINE, options};

pub(crate) const SUBSCRIBE: u8 = 0x82;

/// A broker of one client, which the test plays packet by packet.
pub(crate) struct Played {
    pub(crate) url: String,
    connections: mpsc::UnboundedReceiver<DuplexStream>,
    pub(crate) socket: Option<DuplexStream>,
    _simulation: Arc<Simulation>,
}

impl Played {
    pub(crate) fn listen() -> Played {
        let simulation = Simulation::enter(testkit::seed());
        let (sender, connections) = mpsc::unbounded_channel();
        let port = simulation.listen(move || {
            let (near, far) = tokio::io::duplex(1 << 20);
            let _ = sender.send(far);
            Box::pin(async { Ok(near) })
        });
        Played {
            url: format!("mqtt://127.0.0.1:{port}"),
            connections,
            socket: None,
            _simulation: simulation,
        }
    }

    /// Also returns the options of a client that connects to it with MQTT 5.
    pub(crate) fn start() -> (Played, Options) {
        let broker = Played::listen();
        let mut options = options(&broker.url);
        options.version = Version::V5;
        (broker, options)
    }

    /// Takes a connection, for a test that reads and writes its bytes itself.
    pub(crate) async fn connection(&mut self) -> DuplexStream {
        let next = timeout(DEADLINE, self.connections.recv()).await;
        next.expect("a client in time").expect("a simulation")
    }

    /// Takes a connection, with CONNACK's properties.
    pub(crate) async fn accept(&mut self, properties: &[u8]) {
        self.answer_connect(0, properties).await;
    }

    pub(crate) async fn answer_connect(&mut self, code: u8, properties: &[u8]) {
        self.socket = Some(self.connection().await);
        self.packet(0x10).await;
        let length = properties.len() as u8;
        let head = [0x20, 3 + length, 0, code, length];
        self.send(&[&head, properties].concat()).await;
    }

    pub(crate) async fn send(&mut self, packet: &[u8]) {
        let socket = self.socket.as_mut().expect("a connection");
        socket.write_all(packet).await.expect("a living client");
    }

    /// The rest of the next packet but PINGREQ, which is of this kind and shorter than 128 bytes.
    pub(crate) async fn packet(&mut self, kind: u8) -> Vec<u8> {
        let socket = self.socket.as_mut().expect("a connection");
        loop {
            let mut head = [0; 2];
            socket.read_exact(&mut head).await.expect("a packet");
            let mut body = vec![0; usize::from(head[1])];
            socket.read_exact(&mut body).await.expect("a whole packet");
            if head[0] != 0xC0 {
                assert_eq!(head[0], kind, "{body:?}");
                return body;
            }
        }
    }

    /// Takes a SUBSCRIBE and answers each of its filters with this code; returns how many it had.
    pub(crate) async fn subscription(&mut self, code: u8) -> usize {
        let body = self.packet(SUBSCRIBE).await;
        let (mut filters, mut at) = (0, 3);
        while at < body.len() {
            at += 2 + usize::from(body[at + 1]) + 1;
            filters += 1;
        }
        let head = [0x90, 3 + filters, body[0], body[1], 0];
        let codes = vec![code; usize::from(filters)];
        self.send(&[&head[..], &codes].concat()).await;
        usize::from(filters)
    }
}
