//! Copies keys out of one cluster and into another.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use integration_rules::KeyLine;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Error, Result};
use replica::{
    Action, Condition, KeyRange, KeyValue, LEASE_TTL_MS, LeaseId, MAX_ACTIONS, MAX_VALUE, Target,
    Transaction,
};

/// The progress of [`import`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The number of keys that were created.
    pub created: usize,
    /// The number of keys that were overwritten.
    pub replaced: usize,
    /// The number of keys that already had the imported value.
    pub unchanged: usize,
    /// The store's revision after the import.
    pub revision: u64,
}

/// A key to write, and the revision that last changed it; 0 if it does not exist.
type Step<'a> = (&'a KeyLine, u64);

/// Reads a range for [`import`]. A key with a lease is exported with the lease's remaining time.
///
/// # Errors
/// See [`Kv::get`].
pub async fn export(kv: &Kv, range: KeyRange) -> Result<Vec<KeyLine>> {
    // `None`: the lease has ended meanwhile, and its keys are gone.
    let mut times = BTreeMap::new();
    let mut lines = Vec::new();
    for KeyValue {
        key, value, lease, ..
    } in kv.list(range).await?.pairs
    {
        if lease != LeaseId::NONE
            && let Entry::Vacant(time) = times.entry(lease)
        {
            time.insert(match kv.lease(lease).await {
                Err(Error::NoSuchLease) => None,
                status => Some(status?.remaining_ms),
            });
        }
        let ttl_ms = match times.get(&lease) {
            None => None,
            Some(None) => continue,
            Some(Some(ms)) => Some((*ms).clamp(*LEASE_TTL_MS.start(), *LEASE_TTL_MS.end())),
        };
        lines.push(KeyLine { key, value, ttl_ms });
    }
    Ok(lines)
}

/// Writes many keys in batches, and counts them in `done` even if it fails midway.
///
/// Keys that already have the right value are skipped, so an import can be repeated. Other existing keys are
/// changed only if `overwrite` is true.
///
/// # Errors
/// [`Error::Refused`] before anything is written if a line is invalid, belongs to a state machine or would overwrite a
/// key, and midway if another client creates one of the keys. Also the errors of [`Kv::propose`].
pub async fn import(
    kv: &Kv,
    lines: &[KeyLine],
    overwrite: bool,
    done: &mut Imported,
) -> Result<()> {
    let checked = lines.iter().try_for_each(KeyLine::check);
    checked.map_err(Error::Refused)?;
    let kv = kv.in_this_cluster();
    let there = kv.list(covering(lines)).await?;
    let steps = steps(lines, &there.pairs, overwrite)?;
    // Their order lies in their revisions, which an import does not keep.
    if steps
        .iter()
        .any(|(line, _)| line.key.starts_with(b"state-machine/"))
    {
        let why = "importing the keys below `state-machine/` would damage the state machine: remove those lines, or restore a snapshot instead";
        return Err(Error::Refused(why.to_owned()));
    }
    (done.unchanged, done.revision) = (lines.len() - steps.len(), there.revision);
    for batch in batches(&steps) {
        let mut transaction = Transaction::default();
        let mut leases = BTreeMap::new();
        for (line, modified) in batch {
            if let Some(ms) = line.ttl_ms
                && let Entry::Vacant(lease) = leases.entry(ms)
            {
                lease.insert(kv.grant(Duration::from_millis(ms)).await?.lease());
            }
            let lease = line.ttl_ms.map(|ms| leases[&ms]);
            let put = Action::put_with(line.key.clone(), line.value.clone(), lease);
            transaction.then.push(put);
            let as_read = Condition::equal(line.key.clone(), Target::Modified(*modified));
            transaction
                .conditions
                .extend((!overwrite).then_some(as_read));
        }
        let written = kv.transact(transaction).await?;
        if !written.succeeded {
            let why = "another client has written one of the keys meanwhile";
            return Err(Error::Refused(why.to_owned()));
        }
        let created = batch.iter().filter(|(_, modified)| *modified == 0).count();
        done.created += created;
        done.replaced += batch.len() - created;
        done.revision = written.revision;
    }
    Ok(())
}

/// The longest prefix that all the keys have.
fn covering(lines: &[KeyLine]) -> KeyRange {
    let Some(first) = lines.first() else {
        return KeyRange::Key(Default::default());
    };
    let shared = |line: &KeyLine| {
        let pairs = first.key.iter().zip(&line.key);
        pairs.take_while(|(a, b)| a == b).count()
    };
    let length = lines.iter().map(shared).min().unwrap_or(0);
    KeyRange::Prefix(first.key.slice(..length))
}

/// The keys that have to be written. `there` is in the order of keys.
fn steps<'a>(lines: &'a [KeyLine], there: &[KeyValue], overwrite: bool) -> Result<Vec<Step<'a>>> {
    let step = |line: &'a KeyLine| {
        let Ok(at) = there.binary_search_by(|pair| pair.key.cmp(&line.key)) else {
            return Some((line, 0));
        };
        let pair = &there[at];
        // A key that would expire is not the one that was to stay, nor the other way round.
        let expires_alike = line.ttl_ms.is_some() == (pair.lease != LeaseId::NONE);
        (pair.value != line.value || !expires_alike).then_some((line, pair.modified))
    };
    let steps: Vec<Step<'a>> = lines.iter().filter_map(step).collect();
    let mut existing = steps.iter().filter(|(_, modified)| *modified > 0);
    match existing.next() {
        Some((first, _)) if !overwrite => Err(Error::Refused(format!(
            "{} of the keys exist with another value or expiry, first {:?}",
            1 + existing.count(),
            String::from_utf8_lossy(&first.key)
        ))),
        _ => Ok(steps),
    }
}

/// Runs of steps that each fit a transaction, which has room for the largest value and half as much again.
fn batches<'a, 'b>(mut steps: &'b [Step<'a>]) -> impl Iterator<Item = &'b [Step<'a>]> {
    std::iter::from_fn(move || {
        let mut size = 0;
        let fitting = steps.iter().take(MAX_ACTIONS).take_while(|(line, _)| {
            size += 2 * line.key.len() + line.value.len();
            size <= MAX_VALUE
        });
        let (batch, rest) = steps.split_at_checked(fitting.count().max(1))?;
        steps = rest;
        Some(batch)
    })
}
