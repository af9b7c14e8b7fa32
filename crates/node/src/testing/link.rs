//! The path between one machine and the broker, with its delay and its faults.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mqtt::broker::BrokerCore;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The size of a stream's buffer in memory, and of the largest chunk that travels at once.
const BUFFER: usize = 64 << 10;

/// How many chunks can be on their way in one direction before the sender has to wait.
const CHUNKS_IN_FLIGHT: usize = 1_024;

/// The shortest round trip on the paused clock. Time would otherwise stand still while two peers answer each other.
const SHORTEST_SIMULATED: Duration = Duration::from_millis(2);

/// The network path between one machine and the broker. [`TestCluster::link`](super::TestCluster::link) returns it.
///
/// A link carries all connections of the machine's node, including those of its consumers, and those to [`Link::url`].
/// It keeps its settings when the node restarts.
#[derive(Clone, Debug)]
pub struct Link {
    url: String,
    state: watch::Sender<State>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    round_trip: Duration,
    is_stalled: bool,
    is_cut: bool,
    /// Counts the calls of `reset`. Each connection ends when this differs from its value at the start.
    resets: u64,
    /// Likewise for `go_silent`.
    silences: u64,
}

impl Link {
    pub(super) fn new(url: String, state: watch::Sender<State>) -> Link {
        Link { url, state }
    }

    /// Returns the URL that reaches the broker over this link, for your own clients on that machine.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Delays all bytes by half of `round_trip` in each direction.
    ///
    /// The default is no delay, or a round trip of 2 ms on the paused clock, which is also the minimum there.
    ///
    /// A node decides whether its broker is distant when it connects. To test a distant broker, set this before the
    /// node starts. Setting it later tests a link that suddenly slows down.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.state.send_modify(|it| it.round_trip = round_trip);
    }

    /// Holds all bytes back until [`resume`](Self::resume), as a congested network does. Nothing is lost, but either
    /// side may give up on the connection meanwhile.
    pub fn stall(&self) {
        self.state.send_modify(|it| it.is_stalled = true);
    }

    /// Ends a [stall](Self::stall).
    pub fn resume(&self) {
        self.state.send_modify(|it| it.is_stalled = false);
    }

    /// Closes the open connections at both ends, as a load balancer does. Bytes that are on their way are lost.
    pub fn reset(&self) {
        self.state.send_modify(|it| it.resets += 1);
    }

    /// Makes the open connections drop everything from now on, as when a router gets a new address.
    ///
    /// Neither end sees the connection close, so both wait for a timeout. New connections work.
    pub fn go_silent(&self) {
        self.state.send_modify(|it| it.silences += 1);
    }

    pub(super) fn is_cut(&self) -> bool {
        self.state.borrow().is_cut
    }

    pub(super) fn set_cut(&self, is_cut: bool) {
        self.state.send_modify(|it| it.is_cut = is_cut);
    }
}

/// The side of a [`Link`] that carries its connections.
#[derive(Clone)]
pub(super) struct Wire {
    state: watch::Receiver<State>,
    broker: watch::Receiver<Option<BrokerCore>>,
}

impl Wire {
    pub(super) fn new(broker: watch::Receiver<Option<BrokerCore>>) -> (watch::Sender<State>, Wire) {
        let (sender, state) = watch::channel(State::default());
        (sender, Wire { state, broker })
    }

    /// Simulates the handshake of TCP, and returns the two ends of the new connection.
    pub(super) async fn handshake(mut self) -> io::Result<(DuplexStream, DuplexStream)> {
        self.arrive(Instant::now() + 2 * self.delay()).await;
        if self.broker.borrow().is_none() && !self.state.borrow().is_cut {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(tokio::io::duplex(BUFFER))
    }

    /// Connects a client to the broker, until both have closed their ends.
    pub(super) async fn carry(self, client: impl AsyncRead + AsyncWrite + Unpin) {
        let (near, far) = tokio::io::duplex(BUFFER);
        tokio::join!(self.clone().serve(far), self.forward(client, near));
    }

    /// Runs the broker's side of a connection, until it ends or the broker stops.
    async fn serve(mut self, stream: DuplexStream) {
        let broker = self.broker.borrow_and_update().clone();
        if let Some(broker) = broker {
            tokio::select! {
                biased;
                _ = self.broker.changed() => {}
                () = broker.serve(stream) => {}
            }
        }
    }

    /// Passes bytes in both directions until the connection ends or a fault hits it.
    async fn forward(mut self, client: impl AsyncRead + AsyncWrite + Unpin, broker: DuplexStream) {
        let (mut from_client, mut to_client) = tokio::io::split(client);
        let (mut from_broker, mut to_broker) = tokio::io::split(broker);
        let up = self.clone().pass(&mut from_client, &mut to_broker);
        let down = self.clone().pass(&mut from_broker, &mut to_client);
        let start = *self.state.borrow();
        let is_hit =
            |it: &State| it.is_cut || it.resets != start.resets || it.silences != start.silences;
        let fault = async { self.state.wait_for(is_hit).await.map(|it| *it) };
        let state = tokio::select! {
            biased;
            Ok(state) = fault => state,
            _ = async { tokio::join!(up, down) } => return,
        };
        if state.silences != start.silences {
            tokio::join!(discard(from_client), discard(from_broker));
        } else if state.is_cut {
            // Only the broker notices a cut, and publishes the will at once. The client's end is closed when the link
            // is restored, so that it reconnects without waiting for a timeout.
            drop((from_broker, to_broker));
            let _ = self.state.wait_for(|it| !it.is_cut).await;
        }
    }

    /// Passes the bytes of one direction with their delay, and then the end of the stream.
    async fn pass(mut self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let (sender, mut in_flight) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_IN_FLIGHT);
        let wire = self.clone();
        let send = async {
            let mut buffer = BytesMut::new();
            loop {
                if buffer.capacity() < BUFFER / 16 {
                    buffer.reserve(BUFFER);
                }
                // An empty chunk stands for the end of the stream.
                let is_open = matches!(from.read_buf(&mut buffer).await, Ok(1..));
                let chunk = (Instant::now() + wire.delay(), buffer.split().freeze());
                if sender.send(chunk).await.is_err() || !is_open {
                    return std::future::pending().await;
                }
            }
        };
        let receive = async {
            while let Some((at, bytes)) = in_flight.recv().await {
                self.arrive(at).await;
                if bytes.is_empty() || to.write_all(&bytes).await.is_err() {
                    break;
                }
            }
            let _ = to.shutdown().await;
        };
        tokio::select! {
            biased;
            () = receive => {}
            () = send => {}
        }
    }

    fn delay(&self) -> Duration {
        let round_trip = self.state.borrow().round_trip;
        match mqtt::rt::is_simulated() {
            true => round_trip.max(SHORTEST_SIMULATED) / 2,
            false => round_trip / 2,
        }
    }

    /// Waits until `at`, and then for the end of a stall.
    async fn arrive(&mut self, at: Instant) {
        // A timer would round a delay of zero up to a millisecond.
        if at > Instant::now() {
            tokio::time::sleep_until(at).await;
        }
        let _ = self.state.wait_for(|it| !it.is_stalled).await;
    }
}

/// Reads a stream to its end.
async fn discard(mut stream: impl AsyncRead + Unpin) {
    let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
}
