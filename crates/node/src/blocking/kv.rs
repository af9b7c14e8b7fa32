//! The keys of a leadership, without async.

use std::sync::Arc;

use bytes::Bytes;
use replica::{KeyRange, KeyValue, Transacted, Transaction, Written};

use crate::blocking::driver::Runtime;
use crate::blocking::node::copy;
use crate::error::Result;
use crate::kv;

/// The cluster's keys, from [`Leadership::kv`](super::Leadership::kv) or [`Output::kv`](super::Output::kv).
///
/// The methods block, and otherwise work and fail like those of the async [`Kv`](crate::kv::Kv).
#[derive(Clone, Debug)]
pub struct Kv(pub(super) kv::Kv, pub(super) Arc<Runtime>);

impl Kv {
    /// Reads a key. The read sees every write that completed before the call.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        Ok(self.1.block_on(self.0.get(copy(key)))?.map(|it| it.value))
    }

    /// Reads a key as text.
    #[inline]
    pub fn get_str(&self, key: &str) -> Result<Option<String>> {
        self.1.block_on(self.0.get_str(key))
    }

    /// Sets a key, and returns once a majority has it on disk.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Written> {
        self.1.block_on(self.0.put(copy(key), copy(value)))
    }

    /// Deletes a key. [`Written::applied`] tells whether it existed.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<Written> {
        self.1.block_on(self.0.delete(copy(key)))
    }

    /// Sets a key only if its current value is `expected`. `None` stands for an absent key.
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Result<Written> {
        self.1
            .block_on(self.0.compare_and_swap(copy(key), expected, value))
    }

    /// Runs a transaction atomically.
    #[inline]
    pub fn transact(&self, transaction: Transaction) -> Result<Transacted> {
        self.1.block_on(self.0.transact(transaction))
    }

    /// Reads a whole range, sorted by key.
    #[inline]
    pub fn list(&self, range: KeyRange) -> Result<Vec<KeyValue>> {
        Ok(self.1.block_on(self.0.list(range))?.pairs)
    }

    /// Atomically adds `delta` to a counter, and returns the sum.
    pub fn add(&self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64> {
        self.1.block_on(self.0.add(copy(key), delta))
    }

    /// Returns the async handle, whose writes are tied to the same leadership.
    pub fn as_async(&self) -> &kv::Kv {
        &self.0
    }
}
