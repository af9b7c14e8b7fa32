//! The first hop to the broker: the broker itself, or a proxy.
//!
//! A proxy in the environment is meant for all programs of a machine, and often cannot reach a broker in the plant's own
//! network. So where it fails and the broker takes a connection without it, it is left out, until that fails too.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::addresses::{Avoided, race, resolve};
use crate::options::Options;
use crate::proxy::{self, Proxy, ProxyUrl, Way};
use crate::reason::DisconnectReason;
use crate::url::BrokerUrl;

/// How long the broker may take to show that it can be reached without the proxy. The proxy's error waits for it.
const DIRECT_PATIENCE: Duration = Duration::from_secs(2);

/// The way of one attempt.
pub(crate) struct Route<'a> {
    broker: &'a BrokerUrl,
    way: Way,
    bypasses: &'a AtomicBool,
}

impl<'a> Route<'a> {
    pub(crate) fn of(options: &'a Options) -> Self {
        let (broker, bypasses) = (&options.broker, &*options.bypasses_proxy);
        let way = match &options.proxy {
            Proxy::Through(url) => Way::Through(url.clone(), None),
            Proxy::None => Way::Direct(None),
            Proxy::Environment if bypasses.load(Ordering::Relaxed) => Way::Direct(None),
            Proxy::Environment => proxy::of_environment(broker, |name| std::env::var(name).ok()),
        };
        Self {
            broker,
            way,
            bypasses,
        }
    }

    pub(crate) fn proxy(&self) -> Option<&ProxyUrl> {
        match &self.way {
            Way::Through(url, _) => Some(url),
            Way::Direct(_) => None,
        }
    }

    pub(crate) fn first_hop(&self) -> &BrokerUrl {
        self.proxy().map_or(self.broker, ProxyUrl::address)
    }

    /// The addresses of the first hop.
    pub(crate) async fn resolve(
        &self,
        avoided: &Avoided,
    ) -> Result<Vec<SocketAddr>, DisconnectReason> {
        resolve(self.first_hop(), avoided).await
    }

    /// Takes that no connection to the broker came about, and returns the reason with the proxy's part in it. `None`: the
    /// next attempt goes without the proxy, and is to be made at once.
    pub(crate) async fn on_failed(&self, reason: DisconnectReason) -> Option<DisconnectReason> {
        let (proxy, variable) = match &self.way {
            Way::Through(proxy, variable) => (proxy, variable),
            Way::Direct(unused) => {
                self.bypasses.store(false, Ordering::Relaxed);
                return Some(with_remark(reason, unused.as_deref()));
            }
        };
        let (mut detail, mut is_refusal) = match reason {
            DisconnectReason::Proxy {
                detail, is_refusal, ..
            } => (detail, is_refusal),
            DisconnectReason::Unreachable { source, .. } => (
                format!("the proxy itself cannot be reached: {source}; check its address"),
                false,
            ),
            DisconnectReason::ConnectTimeout { timeout, doing } => {
                (format!("no answer within {timeout:?} while {doing}"), false)
            }
            // TLS or WebSocket, in the tunnel.
            reason => return Some(reason),
        };
        if let Some(variable) = variable {
            if self.is_reached_directly().await {
                self.bypasses.store(true, Ordering::Relaxed);
                return None;
            }
            detail += &format!(
                " ({variable} names this proxy; the broker does not answer without it either)"
            );
            // The broker may be in the plant's network, and still starting.
            is_refusal = false;
        }
        Some(DisconnectReason::Proxy {
            proxy: proxy.to_string(),
            broker: self.broker.authority(),
            detail,
            is_refusal,
        })
    }

    async fn is_reached_directly(&self) -> bool {
        let connect = |address: SocketAddr| async move {
            let connected = TcpStream::connect(address).await;
            connected.map_err(|source| DisconnectReason::Broken {
                source: Arc::new(source),
            })
        };
        let avoided = Avoided::default();
        let reached = async { race(resolve(self.broker, &avoided).await?, connect).await };
        matches!(timeout(DIRECT_PATIENCE, reached).await, Ok(Ok(_)))
    }
}

fn with_remark(reason: DisconnectReason, remark: Option<&str>) -> DisconnectReason {
    match (reason, remark) {
        (DisconnectReason::Unreachable { address, source }, Some(remark)) => {
            let source = Arc::new(io::Error::new(
                source.kind(),
                format!("{source} ({remark})"),
            ));
            DisconnectReason::Unreachable { address, source }
        }
        (reason, _) => reason,
    }
}
