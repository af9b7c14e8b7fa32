//! The addresses and the files of services, for the dashboard.
//!
//! A reservation's key is a digest of its resource. So that operators can see an address, its reservation also has it in
//! the field `address`, which the rules of reservations ignore.

use std::collections::{BTreeMap, BTreeSet};

use replica::KeyRange;
use replica::reserved::RESOURCES;
use serde_json::{Value, json};
use service::Reservation;
use service::files::{FileKeys, Head};

use crate::error::Result;
use crate::kv::Kv;

/// The floating addresses of a service, and the time of the last copy of its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceResources {
    /// Its floating addresses. Machines with an earlier release do not name theirs.
    pub addresses: BTreeSet<String>,
    /// When its files were last stored, in milliseconds since 1970. Unchanged files are not stored again.
    pub copied_ms: Option<u64>,
}

/// The value of the key that reserves `resource`.
pub(super) fn record(reservation: &Reservation, resource: &str) -> Value {
    let mut record = json!(reservation);
    if let Some(address) = resource.strip_prefix("address ") {
        record["address"] = address.into();
    }
    record
}

impl Kv {
    /// Returns the resources of each service that has some, and a machine that is online.
    ///
    /// # Errors
    /// See [`Kv::get`].
    #[doc(hidden)]
    pub async fn service_resources(&self) -> Result<BTreeMap<String, ServiceResources>> {
        let mut all = BTreeMap::<String, ServiceResources>::new();
        for pair in self.list(KeyRange::Prefix(RESOURCES.into())).await?.pairs {
            let record: Value = serde_json::from_slice(&pair.value).unwrap_or_default();
            if let Some(service) = record["service"].as_str() {
                let addresses = &mut all.entry(service.to_owned()).or_default().addresses;
                addresses.extend(record["address"].as_str().map(str::to_owned));
            }
        }
        for (service, resources) in &mut all {
            let head = self.get(FileKeys::of(service).head()).await?;
            let head = head.and_then(|pair| Head::decode(&pair.value));
            resources.copied_ms = head.map(|head| head.writer.taken_ns / 1_000_000);
        }
        Ok(all)
    }
}
