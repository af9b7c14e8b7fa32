//! Locks a mutex whose poisoning does not matter.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex that is never held across anything that can panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
