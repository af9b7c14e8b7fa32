//! The measured time of a commit, shared between the task that measures it and the handles that wait for answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Zero until something was measured. Clones share one value.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommitTime {
    micros: Arc<AtomicU64>,
}

impl CommitTime {
    pub(crate) fn set(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.micros.store(micros, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}
