//! The records of files after a take-over by time, when the peer is known to have gone on without this machine.
//!
//! The peer's copies are in a history that this machine does not have. So its own copy is behind, and each service waits
//! for the peer or for an operator, as after any copy that fell behind.

use std::collections::{BTreeMap, BTreeSet};

use replica::map_of;
use replica::{Action, Name, Store};

use super::custody::{Behind, Custody};
use super::head::{FileKeys, Head};
use crate::record::ServiceKey;
use crate::view::ServiceKeys;

/// The writes that record `peer` as the machine with the newest files of all services but the `current` ones. Empty once
/// they are applied.
pub fn outdate_files(store: &Store, peer: &Name, current: &BTreeSet<String>) -> Vec<Action> {
    let keys = ServiceKeys::of(store);
    let outdate = |service: &str| {
        let custody = keys.view(service).custody?;
        let record = custody.left_to(peer.as_str(), copied_ms(store, service))?;
        let json = serde_json::to_vec(&record).expect("a record is plain data");
        Some(Action::put(ServiceKey::Custody.of(service), json))
    };
    let names = keys.names().into_iter();
    names
        .filter(|name| !current.contains(*name))
        .filter_map(outdate)
        .collect()
}

/// A fingerprint of each stored copy that keeps up with its directory, keyed by service.
pub(crate) fn copies(store: &Store) -> BTreeMap<String, String> {
    let keys = ServiceKeys::of(store);
    let copy = |service: &str| {
        let custody = keys.view(service).custody;
        custody.filter(|it| it.behind.is_none() && !it.is_unsynced)?;
        let manifest = head(store, service)?.manifest;
        let chunks = manifest.iter().map(|chunk| replica::hex(&chunk.0));
        Some((service.to_owned(), chunks.collect()))
    };
    map_of(keys.names().into_iter().filter_map(copy))
}

fn head(store: &Store, service: &str) -> Option<Head> {
    Head::decode(&store.get(&FileKeys::of(service).head()).value?.0)
}

fn copied_ms(store: &Store, service: &str) -> Option<u64> {
    Some(head(store, service)?.writer.taken_ns / 1_000_000)
}

impl Custody {
    /// The record that leaves the service to `peer`; `None` if it waits for a machine already, or has no directory.
    pub fn left_to(self, peer: &str, copied_ms: Option<u64>) -> Option<Custody> {
        if self.is_unsynced || self.pins().is_some() {
            return None;
        }
        let why = format!("{peer} had gone on alone before the other machine took over");
        Some(Custody {
            directory: if self.machine == peer {
                self.directory
            } else {
                0
            },
            machine: peer.to_owned(),
            is_presumed: true,
            behind: Some(Behind::new(&why, copied_ms)),
            ..self
        })
    }
}
