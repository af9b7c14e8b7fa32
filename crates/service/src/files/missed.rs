//! The records of files after a take-over by time, when the peer is known to have gone on without this machine.
//!
//! The peer's copies are in a history that this machine does not have. So its own copy is behind, and each service waits
//! for the peer or for an operator, as after any copy that fell behind.

use replica::{Action, Name, Store};

use super::custody::{Behind, Custody};
use super::head::{FileKeys, Head};
use crate::record::ServiceKey;
use crate::view::ServiceKeys;

/// The writes that record `peer` as the machine with the newest files of all services. Empty once they are applied.
pub fn outdate_files(store: &Store, peer: &Name) -> Vec<Action> {
    let keys = ServiceKeys::of(store);
    let outdate = |service: &str| {
        let custody = keys.view(service).custody?;
        let record = custody.left_to(peer.as_str(), copied_ms(store, service))?;
        let json = serde_json::to_vec(&record).expect("a record is plain data");
        Some(Action::put(ServiceKey::Custody.of(service), json))
    };
    keys.names().into_iter().filter_map(outdate).collect()
}

fn copied_ms(store: &Store, service: &str) -> Option<u64> {
    let head = store.get(&FileKeys::of(service).head()).value?;
    Some(Head::decode(&head.0)?.writer.taken_ns / 1_000_000)
}

impl Custody {
    /// The record that leaves the service to `peer`; `None` if it waits for a machine already, or has no directory.
    pub(super) fn left_to(self, peer: &str, copied_ms: Option<u64>) -> Option<Custody> {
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
