//! The limits of a request, and which of them one has passed.

use crate::channel::frame::MAX_BODY;
use crate::state::{Action, KeyRange, MAX_ACTIONS, Target, Transaction};
use crate::wire::{MAX_KEY, MAX_VALUE, Operation, Value, Write, to_vec};

/// The largest transaction, in bytes as it is encoded: the largest entry of the log.
pub const MAX_TRANSACTION: usize = 96 << 10;

/// How many steps one change of members may have.
const MAX_CHANGES: usize = 64;

const _: () = assert!(
    MAX_TRANSACTION + 1_024 <= MAX_BODY,
    "a transaction fits a frame"
);

/// The limit that a request has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too large: {what} has {size} {unit}, and may have at most {limit}; {remedy}")]
pub struct Excess {
    what: &'static str,
    size: usize,
    unit: &'static str,
    limit: usize,
    remedy: &'static str,
}

impl Excess {
    fn check(self) -> Result<(), Excess> {
        match self.size <= self.limit {
            true => Ok(()),
            false => Err(self),
        }
    }
}

/// Refuses a key that is too long.
pub fn key_fits(key: &[u8]) -> Result<(), Excess> {
    let key = Excess {
        what: "a key",
        size: key.len(),
        unit: "bytes",
        limit: MAX_KEY,
        remedy: "shorten it",
    };
    key.check()
}

/// Refuses a value that is too long.
pub fn value_fits(value: &[u8]) -> Result<(), Excess> {
    let value = Excess {
        what: "a value",
        size: value.len(),
        unit: "bytes",
        limit: MAX_VALUE,
        remedy: "spread it over several keys",
    };
    value.check()
}

impl KeyRange {
    /// Checks the length of the keys that bound the range.
    ///
    /// # Errors
    /// Returns the limit that a key exceeds.
    pub fn check_size(&self) -> Result<(), Excess> {
        if let KeyRange::Interval { to: Some(to), .. } = self {
            key_fits(&to.0)?;
        }
        key_fits(self.start())
    }
}

impl Transaction {
    /// Checks the size of the transaction and its parts, without contacting the cluster.
    ///
    /// # Errors
    /// Returns the first limit that is exceeded.
    pub fn check_size(&self) -> Result<(), Excess> {
        self.check_size_within(MAX_ACTIONS)
    }

    /// As [`Transaction::check_size`], with at most `steps` in each list.
    pub fn check_size_within(&self, steps: usize) -> Result<(), Excess> {
        let whole = |what, size, unit, limit| Excess {
            what,
            size,
            unit,
            limit,
            remedy: "make several transactions of it",
        };
        for (what, size) in [
            ("a transaction's \"if\"", self.conditions.len()),
            ("a transaction's \"then\"", self.then.len()),
            ("a transaction's \"else\"", self.otherwise.len()),
        ] {
            whole(what, size, "steps", steps).check()?;
        }
        for condition in &self.conditions {
            key_fits(&condition.key)?;
            if let Target::Value(value) = &condition.target {
                value_fits(value)?;
            }
        }
        for action in self.actions() {
            match action {
                Action::Put { key, value, .. } => key_fits(key).and(value_fits(value))?,
                Action::Delete(range) | Action::Get { range, .. } => range.check_size()?,
                Action::Add { key, .. } => key_fits(key)?,
            }
        }
        let size = to_vec(self).len();
        whole("a transaction", size, "bytes", MAX_TRANSACTION).check()
    }
}

impl Write {
    /// Checks the size of the write, without contacting the cluster.
    ///
    /// # Errors
    /// Returns the first limit that is exceeded.
    pub fn check_size(&self) -> Result<(), Excess> {
        match self {
            Write::Put { key, value, .. } => key_fits(key).and(value_fits(value)),
            Write::Delete { key } => key_fits(key),
            Write::CompareAndSwap {
                key,
                expected,
                value,
            } => {
                let size = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.0.len());
                let both = Excess {
                    what: "the expected value with the new one",
                    size: size(expected) + size(value),
                    unit: "bytes",
                    limit: MAX_VALUE,
                    remedy: "compare the key's revision in a transaction instead",
                };
                key_fits(key).and(both.check())
            }
            Write::Transaction(transaction) => transaction.check_size(),
            Write::Grant { .. } | Write::Revoke(_) | Write::Expire(_) | Write::Own(_) => Ok(()),
        }
    }
}

impl Operation {
    /// Whether a client may ask for it, and keys and values are within bounds.
    pub fn fits(&self) -> bool {
        match self {
            Operation::Get(key) => key_fits(key).is_ok(),
            Operation::Write(write) => !write.is_own() && write.check_size().is_ok(),
            Operation::Range(request) => {
                let after = request.after.as_ref();
                request.range.check_size().is_ok()
                    && after.is_none_or(|after| key_fits(&after.0).is_ok())
            }
            Operation::Change(change, _) => change.members.len() <= MAX_CHANGES,
            Operation::Transfer(_)
            | Operation::Members
            | Operation::KeepAlive(_)
            | Operation::Lease(_)
            | Operation::Leases(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_that_was_passed_is_named() {
        let bytes = |count: usize| vec![b'x'; count];
        let puts = |count, size| {
            Write::Transaction(Transaction::of(vec![Action::put("k", bytes(size)); count]))
        };
        let swap = Write::compare_and_swap("k", Some(bytes(MAX_VALUE).into()), Some("x".into()));
        for (write, words) in [
            (Write::put(bytes(1_025), ""), "a key has 1025 bytes"),
            (Write::put("k", bytes(65_537)), "a value has 65537 bytes"),
            (swap, "with the new one has 65537 bytes"),
            (puts(129, 1), "\"then\" has 129 steps"),
            (puts(1, 65_537), "at most 65536"),
            (puts(2, 50_000), "at most 98304"),
        ] {
            let message = write.check_size().expect_err(words).to_string();
            assert!(message.contains(words), "{message}");
            assert!(!Operation::Write(write).fits());
        }
        let largest = Write::put(bytes(MAX_KEY), bytes(MAX_VALUE));
        for write in [largest, puts(128, 1), puts(2, 49_000)] {
            assert!(Operation::Write(write).fits());
        }
    }
}
