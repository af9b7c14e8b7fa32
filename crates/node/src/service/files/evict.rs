//! Dropping the previous copy of any service, because a current copy needs the space.
//!
//! That service may be stopped, so this needs no claim of it. Its holder counts on the chunks that it has seen. Removing its
//! barrier voids its writes until it has looked again, and no chunk is removed once it has set a new barrier or head.

use std::time::Duration;

use replica::{Action, Condition, KeyRange, MAX_ACTIONS, RangeRequest, SERVICES, Target};
use service::ServiceKey;

use super::download::Download;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Drops one previous copy that takes space, and returns whether there was one. `ttl` is that of the caller's claim.
pub(super) async fn evict_one(cluster: &Cluster, ttl: Duration) -> Result<bool> {
    let all = RangeRequest::keys(KeyRange::Prefix(SERVICES.into()));
    for pair in cluster.kv().all_pages(all).await?.pairs {
        let rest = String::from_utf8_lossy(&pair.key[SERVICES.len()..]);
        let Some((service, _)) = rest
            .split_once('/')
            .filter(|(it, _)| ServiceKey::Custody.of(it) == pair.key)
        else {
            continue;
        };
        match evict(cluster, service, ttl).await {
            // A damaged copy keeps its previous one.
            Ok(false) | Err(Error::Refused(_)) => {}
            other => return other,
        }
    }
    Ok(false)
}

async fn evict(cluster: &Cluster, service: &str, ttl: Duration) -> Result<bool> {
    let mut download = Download::new(service, ttl);
    let mut earlier = download.of_previous();
    let Some(previous) = earlier.fetch(cluster, |_| false).await? else {
        return Ok(false);
    };
    // A holder of an earlier version removes those chunks by itself.
    let current = download.fetch(cluster, |_| false).await?;
    if current.is_none_or(|it| {
        it.head.writer.digest.is_none() || previous.chunks().is_subset(&it.chunks())
    }) {
        return Ok(false);
    }
    tracing::warn!(
        "dropping the previous copy of service {service:?}: a current copy needs its space in the cluster's state"
    );
    let (kv, keys) = (cluster.kv(), download.keys.clone());
    let delete = |key| Action::Delete(KeyRange::Key(key));
    let written_at = |key, revision| Condition::equal(key, Target::Modified(revision));
    let same_previous = [written_at(keys.previous(), earlier.modified)];
    kv.act(same_previous, [keys.previous(), keys.barrier()].map(delete))
        .await?;

    // The head may have changed until the barrier went.
    let current = download.fetch(cluster, |_| false).await?;
    let unneeded = &previous.chunks() - &current.map(|it| it.chunks()).unwrap_or_default();
    let removals: Vec<_> = unneeded
        .into_iter()
        .map(|id| delete(keys.chunk(id)))
        .collect();
    let untouched = [
        written_at(keys.barrier(), 0),
        written_at(keys.previous(), 0),
        written_at(keys.head(), download.modified),
    ];
    for batch in removals.chunks(MAX_ACTIONS) {
        if !kv.act(untouched.clone(), batch).await?.succeeded {
            // The holder removes the rest.
            break;
        }
    }
    Ok(true)
}
