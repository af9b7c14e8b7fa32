//! The settings of a node's direct paths, checked.

use std::net::{IpAddr, SocketAddr};

use replica::{KeyRing, Link};

use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};

/// Lists the addresses of this machine at which other nodes may reach it. It may block.
pub(crate) type ListAddresses = fn() -> std::io::Result<Vec<IpAddr>>;

/// Where a node listens, and which nodes it was told to call.
#[derive(Clone)]
pub(crate) struct Setting {
    /// `None`: the node only calls.
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) list_addresses: Option<ListAddresses>,
    /// The brokers and the given nodes.
    pub(crate) mqtt: Mqtt,
    /// Without a key nothing may leave the machine.
    pub(crate) is_insecure: bool,
    /// The node has no paths to other nodes, and only serves clients on its machine.
    pub(crate) is_local_only: bool,
}

/// The value of `--direct`, unless it turns the listener off.
pub(crate) fn unless_off(listen: Option<&str>) -> Option<&str> {
    listen.map(str::trim).filter(|text| *text != "off")
}

impl Setting {
    /// `None` for a node without direct paths.
    pub(crate) fn check(
        listen: Option<&str>,
        list_addresses: Option<ListAddresses>,
        mqtt: &Mqtt,
        ring: &KeyRing,
    ) -> Result<Option<Setting>> {
        let listen = unless_off(listen).map(parse).transpose()?;
        if listen.is_none() && mqtt.nodes().next().is_none() {
            return Ok(None);
        }
        let is_insecure = ring.is_insecure();
        if is_insecure && mqtt.is_trusted() {
            return Err(Error::Direct(
                "a direct path admits nodes by the cluster key, and --trust-broker has none: make one with `mqraft keygen`, or leave --direct out".to_owned(),
            ));
        }
        if let Some(open) = listen.filter(|address| is_insecure && !address.ip().is_loopback()) {
            return Err(Error::Direct(format!(
                "--direct {open} without a cluster key would let in anyone on the network: make a key with `mqraft keygen`, or listen on 127.0.0.1"
            )));
        }
        let brokers = mqtt.clone().without_nodes().brokers.len();
        if brokers >= Link::MAX {
            return Err(Error::Direct(format!(
                "{brokers} brokers and direct paths: at most {} brokers are used beside those, so leave one out",
                Link::MAX - 1
            )));
        }
        Ok(Some(Setting {
            listen,
            list_addresses,
            mqtt: mqtt.clone(),
            is_insecure,
            is_local_only: false,
        }))
    }

    /// `None` without a cluster key, since any user of the machine could then get past the broker's login.
    pub(crate) fn for_local_clients(mqtt: &Mqtt, ring: &KeyRing) -> Option<Setting> {
        (!ring.is_insecure() && mqtt.brokers.len() < Link::MAX).then(|| Setting {
            listen: None,
            list_addresses: None,
            mqtt: mqtt.clone(),
            is_insecure: false,
            is_local_only: true,
        })
    }

    /// Whether all brokers are on this machine, so that a loopback address means the same to the other nodes.
    pub(super) fn is_on_one_machine(&self) -> bool {
        self.mqtt.brokers.iter().all(mqtt::Options::is_loopback)
    }
}

fn parse(text: &str) -> Result<SocketAddr> {
    let address = text.parse::<SocketAddr>().ok();
    address.filter(|address| !address.ip().is_multicast()).ok_or_else(|| {
        Error::Direct(format!(
            "--direct {text:?}: write an IP address of this machine and a port, such as 0.0.0.0:7374 or [::]:7374 for all its addresses; another node's address is given as --broker direct://HOST:PORT"
        ))
    })
}
