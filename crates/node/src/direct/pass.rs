//! The keys with which a process logs in on a direct path, and the names of the local sockets.

use std::io;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use mqtt::direct::{Keys, Pass};
use replica::KeyRing;

use crate::brokers::connection::Mqtt;
use crate::brokers::setup::random;

/// A process's cluster keys, which may change while it runs. Clones share them.
#[derive(Clone)]
pub(crate) struct SharedKeys(Arc<RwLock<KeyRing>>);

impl SharedKeys {
    pub(crate) fn new(ring: KeyRing) -> SharedKeys {
        SharedKeys(Arc::new(RwLock::new(ring)))
    }

    pub(crate) fn set(&self, ring: KeyRing) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = ring;
    }

    /// For the cluster whose topics begin with `root`.
    pub(crate) fn pass(&self, root: &str) -> Pass {
        Pass {
            root: root.to_owned(),
            keys: Arc::new(self.clone()),
        }
    }

    fn ring(&self) -> RwLockReadGuard<'_, KeyRing> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Keys for SharedKeys {
    fn prove(&self, transcript: &[u8]) -> [u8; 32] {
        self.ring().prove_login(transcript)
    }

    fn verify(&self, transcript: &[u8], proof: &[u8; 32]) -> bool {
        self.ring().verify_login(transcript, proof)
    }

    fn nonce(&self) -> io::Result<[u8; 32]> {
        random().map_err(io::Error::other)
    }
}

/// The names under which a node and a client on one machine meet, one for each broker. Clusters on different brokers may
/// share their name and key, and a client must not reach another cluster than it has named.
pub(crate) fn local_names(mqtt: &Mqtt, root: &str) -> Vec<String> {
    // These are real sockets, and parallel simulations have the same URLs.
    if mqtt::rt::is_simulated() {
        return Vec::new();
    }
    let name = |url: String| {
        let digest = replica::sha256(format!("{root}\n{url}").as_bytes());
        format!("mqraft-direct-{}", replica::hex(&digest[..16]))
    };
    mqtt.urls().into_iter().map(name).collect()
}
