//! One attempt to open a session: resolves the broker's name, connects, and enforces the timeout.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::BrokerConnection;
use crate::addresses::{Avoided, resolve};
use crate::direct::dial::as_client;
use crate::direct::login::Pass;
use crate::limit::PacketLimit;
use crate::link::{SessionEpoch, SessionSetup};
use crate::negotiation::{Features, Objection};
use crate::options::Options;
use crate::reason::DisconnectReason;
use crate::route::Route;
use crate::secrets::Secrets;
use crate::session::WAITING_FOR_CONNACK;
use crate::stream::dial;

/// A failed attempt, and what it says about what CONNECT asked for.
pub(crate) struct OpenError {
    pub(crate) reason: DisconnectReason,
    pub(crate) objection: Objection,
}

impl From<DisconnectReason> for OpenError {
    fn from(reason: DisconnectReason) -> Self {
        let objection = Objection::None;
        Self { reason, objection }
    }
}

/// An attempt may take so many times as long as its connection did, which is a round trip at least: CONNECT and
/// SUBSCRIBE take one each.
const OPENING_DIALS: u32 = 5;

/// The state shared by all connection attempts.
pub(crate) struct Attempt<'a> {
    pub(crate) options: &'a Options,
    pub(crate) secrets: &'a Secrets,
    pub(crate) avoided: &'a Avoided,
    pub(crate) features: Features,
    /// How long the attempt may take.
    pub(crate) patience: Duration,
    pub(crate) epoch: SessionEpoch,
    pub(crate) limit: &'a PacketLimit,
}

impl Attempt<'_> {
    /// Connects and subscribes.
    pub(crate) async fn open(&self, setup: &SessionSetup) -> Result<BrokerConnection, OpenError> {
        setup.validate()?;
        if let Some(pass) = &self.options.pass {
            return self.open_with_node(pass, setup).await;
        }
        loop {
            let route = Route::of(self.options);
            let mut progress = Opening {
                doing: "connecting",
                address: None,
                limit: self.patience,
            };
            match self.open_by(&route, setup, &mut progress).await {
                Err(error) if progress.address.is_none() => {
                    if let Some(reason) = route.on_failed(error.reason).await {
                        return Err(reason.into());
                    }
                }
                opened => return opened,
            }
        }
    }

    async fn open_with_node(
        &self,
        pass: &Pass,
        setup: &SessionSetup,
    ) -> Result<BrokerConnection, OpenError> {
        let limit = self.patience;
        let mut progress = Opening {
            doing: "connecting",
            address: None,
            limit,
        };
        let opening = async {
            let stream = as_client(self.options, pass).await?;
            BrokerConnection::open(self, setup, stream, &mut progress).await
        };
        let opened = timeout(limit, opening).await;
        let doing = progress.doing;
        opened.unwrap_or(Err(DisconnectReason::ConnectTimeout {
            timeout: limit,
            doing,
        }
        .into()))
    }

    async fn open_by(
        &self,
        route: &Route<'_>,
        setup: &SessionSetup,
        progress: &mut Opening,
    ) -> Result<BrokerConnection, OpenError> {
        let addresses = self.look_up(route).await?;
        let result = self
            .open_in_time(route, setup, addresses.clone(), progress)
            .await;
        let Opening {
            doing,
            address,
            limit,
        } = *progress;
        let mut result = result.unwrap_or_else(|| {
            Err(OpenError {
                objection: match doing {
                    WAITING_FOR_CONNACK => Objection::Silent,
                    _ => Objection::None,
                },
                reason: DisconnectReason::ConnectTimeout {
                    timeout: limit,
                    doing,
                },
            })
        });
        if let Ok(session) = &mut result {
            session.addresses = addresses;
        }
        match (&mut result, address) {
            (Err(_), Some(address)) => self.avoided.set(address),
            // A proxy on the loopback interface serves only this machine, and says nothing of the broker.
            (Ok(session), Some(address))
                if route.proxy().is_none() || !address.ip().is_loopback() =>
            {
                session.is_local = crate::addresses::is_local(address);
            }
            _ => {}
        }
        result
    }

    /// `None` if the time ran out. The time that the connection took tells how slow the link is.
    async fn open_in_time(
        &self,
        route: &Route<'_>,
        setup: &SessionSetup,
        addresses: Vec<SocketAddr>,
        progress: &mut Opening,
    ) -> Option<Result<BrokerConnection, OpenError>> {
        let started = Instant::now();
        let connected_at = std::sync::OnceLock::new();
        let tls = self.secrets.tls.as_ref();
        let mut dialing = std::pin::pin!(dial(
            self.options,
            route.proxy(),
            tls,
            addresses,
            &connected_at
        ));
        let dialed = match timeout(self.patience, &mut dialing).await {
            Ok(dialed) => dialed,
            // TLS and WebSocket take up to three more round trips.
            Err(_) => {
                let limit = OPENING_DIALS * (*connected_at.get()? - started);
                progress.limit = self.patience.max(limit);
                timeout(limit.saturating_sub(self.patience), dialing)
                    .await
                    .ok()?
            }
        };
        let (address, stream) = match dialed {
            Ok(dialed) => dialed,
            Err(error) => return Some(Err(error.into())),
        };
        progress.address = Some(address);
        let dialed_in = started.elapsed();
        progress.limit = self.patience.max(OPENING_DIALS * dialed_in);
        let left = progress.limit.saturating_sub(dialed_in);
        let opening = BrokerConnection::open(self, setup, stream, progress);
        timeout(left, opening).await.ok()
    }

    async fn look_up(&self, route: &Route<'_>) -> Result<Vec<SocketAddr>, DisconnectReason> {
        let (hop, options) = (route.first_hop().clone(), self.options);
        let name = hop.authority();
        let lookup = async move { resolve(&hop, &Avoided::default()).await };
        let found = options
            .address_cache
            .look_up(name, lookup, options.lookup_timeout);
        let mut addresses = found.await?;
        self.avoided.put_last(&mut addresses);
        Ok(addresses)
    }
}

/// How far an attempt has come.
pub(super) struct Opening {
    pub(super) doing: &'static str,
    /// The broker's address that was reached.
    address: Option<SocketAddr>,
    /// How long the whole attempt may take.
    pub(super) limit: Duration,
}
