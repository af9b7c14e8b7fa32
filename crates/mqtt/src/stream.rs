//! The bytes' way to the broker: TCP, then a proxy's tunnel, TLS and WebSocket, each only where it is asked for.
//!
//! Under them all lies [`Eager`], which keeps both ends from waiting for each other. A broker that
//! leaves Nagle's algorithm on (Mosquitto's default) holds back a small packet until the one
//! before is acknowledged, and our kernel delays that acknowledgement by 40 ms in the hope of
//! sending it along with data. So a publish and its answer take 42 ms instead of 0.1. We cannot
//! set the broker's socket, but we can acknowledge at once: TCP_QUICKACK, which Linux forgets by
//! itself and which is therefore set again after each read. Elsewhere `set_tcp_nodelay true` on
//! the broker is the only cure.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::addresses;
use crate::open_sockets::Recorded;
use crate::options::Options;
use crate::proxy::{self, ProxyUrl};
use crate::reason::DisconnectReason;
use crate::tls;
use crate::url::BrokerUrl;

/// A byte stream to the broker.
pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Opens the way to the broker, by the first of its addresses that answers: which one that is. `connected_at` is set
/// when the first TCP connection stands. With a proxy the addresses are the proxy's.
pub(crate) async fn dial(
    options: &Options,
    proxy: Option<&ProxyUrl>,
    tls: Option<&Arc<ClientConfig>>,
    addresses: Vec<SocketAddr>,
    connected_at: &OnceLock<Instant>,
) -> Result<(SocketAddr, Box<dyn ByteStream>), DisconnectReason> {
    addresses::race(addresses, |address| {
        dial_address(options, proxy, tls, address, connected_at)
    })
    .await
}

async fn dial_address(
    options: &Options,
    proxy: Option<&ProxyUrl>,
    tls: Option<&Arc<ClientConfig>>,
    address: SocketAddr,
    connected_at: &OnceLock<Instant>,
) -> Result<(SocketAddr, Box<dyn ByteStream>), DisconnectReason> {
    let broker = &options.broker;
    #[cfg(feature = "simulation")]
    if let Some(simulation) = crate::rt::Simulation::current() {
        let stream = simulation.connect(address.port()).await;
        let stream = stream.map_err(|source| unreachable(broker, source))?;
        connected_at.get_or_init(Instant::now);
        return Ok((address, Box::new(stream)));
    }
    let mut tcp = Eager::connect(options, address).await?;
    if let Some(proxy) = proxy {
        proxy::open_tunnel(&mut tcp, proxy, broker).await?;
    }
    connected_at.get_or_init(Instant::now);
    let stream: Box<dyn ByteStream> = match tls {
        None => Box::new(tcp),
        Some(tls) => Box::new(encrypt(broker, tls, tcp).await?),
    };
    #[cfg(feature = "websocket")]
    if broker.scheme().is_websocket() {
        let stream = crate::websocket::upgrade(broker, stream, options.max_packet).await?;
        return Ok((address, Box::new(stream)));
    }
    Ok((address, stream))
}

fn unreachable(broker: &BrokerUrl, source: io::Error) -> DisconnectReason {
    DisconnectReason::Unreachable {
        address: broker.authority(),
        source: Arc::new(source),
    }
}

async fn encrypt(
    broker: &BrokerUrl,
    tls: &Arc<ClientConfig>,
    tcp: Eager,
) -> Result<tokio_rustls::client::TlsStream<Eager>, DisconnectReason> {
    let name = ServerName::try_from(broker.host().to_owned()).map_err(|error| {
        DisconnectReason::Tls(tls::TlsFault::Handshake {
            detail: error.to_string(),
        })
    })?;
    TlsConnector::from(Arc::clone(tls))
        .connect(name, tcp)
        .await
        .map_err(|error| handshake_failure("TLS", error, broker))
}

pub(crate) fn handshake_failure(
    layer: &'static str,
    error: io::Error,
    broker: &BrokerUrl,
) -> DisconnectReason {
    match tls::fault(&error, broker.host()) {
        Some(fault) => DisconnectReason::Tls(fault),
        None => DisconnectReason::HandshakeInterrupted {
            layer,
            source: Arc::new(error),
        },
    }
}

async fn connect_tcp(options: &Options, peer: SocketAddr) -> io::Result<TcpStream> {
    let source = match options.source_address.filter(|_| !peer.ip().is_loopback()) {
        Some(choose) => tokio::task::spawn_blocking(move || choose(peer)).await??,
        None => None,
    };
    let socket = match peer {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(source) = source {
        socket.bind((source, 0).into())?;
    }
    socket.connect(peer).await
}

/// A TCP socket that sends at once and, unless told otherwise, acknowledges at once.
pub(crate) struct Eager {
    _recorded: Recorded,
    tcp: TcpStream,
    quick_ack: bool,
}

impl Eager {
    pub(crate) async fn connect(
        options: &Options,
        address: SocketAddr,
    ) -> Result<Self, DisconnectReason> {
        let (broker, quick_ack) = (&options.broker, options.quick_ack);
        let unreachable = |source| unreachable(broker, source);
        let tcp = connect_tcp(options, address).await.map_err(unreachable)?;
        Eager::new(tcp, quick_ack).map_err(unreachable)
    }

    pub(crate) fn new(tcp: TcpStream, quick_ack: bool) -> io::Result<Self> {
        tcp.set_nodelay(true)?;
        let stream = Self {
            _recorded: Recorded::new(&tcp),
            tcp,
            quick_ack,
        };
        stream.acknowledge_at_once();
        Ok(stream)
    }

    /// Latency only, so a failure is no reason to give the session up.
    fn acknowledge_at_once(&self) {
        if !self.quick_ack {
            return;
        }
        #[cfg(target_os = "linux")]
        let _ = self.tcp.set_quickack(true);
    }
}

impl AsyncRead for Eager {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.tcp).poll_read(context, buffer));
        if result.is_ok() {
            self.acknowledge_at_once();
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Eager {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}
