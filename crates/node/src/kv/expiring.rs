//! Keys that expire, each under a lease of its own.

use std::time::Duration;

use bytes::Bytes;
use replica::reserved::OWN_LEASES;
use replica::{
    Action, KeyRange, LEASE_TTL_MS, LeaseId, RESERVED, RangeRequest, Transaction, Write, Written,
};

use crate::error::{Error, Result};
use crate::kv::Kv;

/// # Keys that expire
impl Kv {
    /// Sets a key that is deleted after `ttl`, from 100 ms to a year. Calling this again restarts the time.
    ///
    /// # Errors
    /// [`Error::Refused`] if `ttl` is out of range, and the errors of [`Kv::propose`].
    pub async fn put_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Written> {
        let (key, value) = (key.into(), value.into());
        Write::put(key.clone(), value.clone()).check_size()?;
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        if key.starts_with(RESERVED) {
            return Err(Error::Refused(
                "keys that begin with _/ belong to the cluster itself".to_owned(),
            ));
        }
        if !LEASE_TTL_MS.contains(&ttl_ms) {
            return Err(Error::Refused(format!(
                "a time to live is 100 ms to 365 days, not {ttl_ms} ms"
            )));
        }
        let kv = self.in_this_cluster();
        let before = RangeRequest::keys(KeyRange::Key(key.clone()));
        let before = kv.range(before).await?.pairs.pop();
        let lease = kv.grant(ttl).await?.lease();
        let puts = [(key, value), (mark(lease), Bytes::new())];
        let puts = puts.map(|(key, value)| Action::put_with(key, value, Some(lease)));
        let done = kv.transact(Transaction::of(puts)).await;
        // A key that is set every second would otherwise use up the cluster's leases. If this fails they expire.
        match (&done, before) {
            (Ok(_), Some(before)) => drop(kv.revoke_if_spent(before.lease).await),
            (Err(Error::Full(_) | Error::Refused(_)), _) => drop(kv.revoke(lease).await),
            _ => {}
        }
        Ok(Written {
            revision: done?.revision,
            applied: true,
        })
    }

    /// Ends a lease of [`Kv::put_with_ttl`] that has nothing left but its mark.
    async fn revoke_if_spent(&self, lease: LeaseId) -> Result<()> {
        if lease != LeaseId::NONE
            && self.get(mark(lease)).await?.is_some()
            && self.lease(lease).await?.keys == 1
        {
            self.revoke(lease).await?;
        }
        Ok(())
    }
}

fn mark(lease: LeaseId) -> Bytes {
    format!("{OWN_LEASES}{lease}").into()
}
