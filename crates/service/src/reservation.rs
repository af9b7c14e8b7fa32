//! An address, unit, container or directory belongs to one service.
//!
//! Before a candidate joins the election it writes a key for each of its resources, under its lease, and then reads the
//! keys of the others. If a rival's key is older, it removes its own and waits. Of two that write at once, the later
//! one always sees the earlier.
//!
//! Only services that have a machine in common are rivals: separate sites of one cluster use the same names.

use std::collections::BTreeSet;

use bytes::Bytes;
use replica::reserved::RESOURCES;
use replica::{KeyValue, LeaseId, hex, sha256};
use serde::{Deserialize, Serialize};
use status::ServiceView;

/// The value of the keys by which a candidate reserves its resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reservation {
    service: String,
    machines: BTreeSet<String>,
}

impl Reservation {
    /// The reservation of the candidate on this machine.
    pub fn new(service: &str, machine: &str, view: &ServiceView) -> Reservation {
        let known = view.machines.keys().cloned();
        Reservation {
            service: service.to_owned(),
            machines: known.chain([machine.to_owned()]).collect(),
        }
    }

    /// The prefix of all keys that reserve a resource.
    pub fn prefix(resource: &str) -> String {
        format!("{RESOURCES}{}/", hex(&sha256(resource.as_bytes())[..8]))
    }

    /// The key of the candidate with this lease.
    pub fn key(resource: &str, lease: LeaseId) -> Bytes {
        format!("{}{:016x}", Reservation::prefix(resource), lease.0).into()
    }

    /// The service that the resource belongs to, if that is another. `pairs` are the keys below its prefix.
    pub fn rival(&self, lease: LeaseId, pairs: &[KeyValue]) -> Option<String> {
        let own = pairs.iter().find(|pair| pair.lease == lease);
        let older = pairs
            .iter()
            .filter(|pair| own.is_none_or(|own| pair.created < own.created));
        let mut others =
            older.filter_map(|pair| serde_json::from_slice::<Reservation>(&pair.value).ok());
        let rival = others.find(|other| {
            other.service != self.service && !other.machines.is_disjoint(&self.machines)
        });
        Some(rival?.service)
    }

    /// Why a service waits for a resource, with the remedy.
    pub fn why_waiting(resource: &str, owner: &str) -> String {
        format!(
            "{resource} belongs to service {owner:?}: remove it from one of the two services, on all machines"
        )
    }
}

#[test]
fn the_older_service_of_the_same_site_owns_the_resource() {
    let reservation = |service: &str, machines: [&str; 2]| Reservation {
        service: service.to_owned(),
        machines: machines.map(str::to_owned).into(),
    };
    let all = [
        reservation("north", ["n1", "n2"]),
        reservation("dns", ["s1", "s2"]),
        reservation("dns", ["s1", "s2"]),
        reservation("web", ["s2", "s3"]),
    ];
    let pair = |(created, reservation)| KeyValue {
        key: Reservation::key("unit a", LeaseId(created)),
        value: serde_json::to_vec(reservation).unwrap().into(),
        created,
        modified: created,
        version: 1,
        lease: LeaseId(created),
    };
    let pairs: Vec<KeyValue> = (1..).zip(&all).map(pair).collect();
    let rivals: Vec<_> = (1..)
        .zip(&all)
        .map(|(lease, it)| it.rival(LeaseId(lease), &pairs))
        .collect();
    assert_eq!(rivals, [None, None, None, Some("dns".to_owned())]);
    assert_eq!(
        all[3].rival(LeaseId(9), &pairs[..2]).as_deref(),
        Some("dns")
    );
}
