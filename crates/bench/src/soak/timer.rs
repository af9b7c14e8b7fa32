//! How late the machine is by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const EVERY: Duration = Duration::from_millis(10);

/// A timer in a thread of its own that should fire every 10 ms, until this is dropped.
pub(super) struct Timer(Arc<AtomicU64>);

impl Timer {
    pub(super) fn start() -> Timer {
        let latest = Arc::new(AtomicU64::new(0));
        let noted = Arc::downgrade(&latest);
        std::thread::spawn(move || {
            while let Some(noted) = noted.upgrade() {
                let due = Instant::now() + EVERY;
                std::thread::sleep(EVERY);
                noted.fetch_max(due.elapsed().as_micros() as u64, Ordering::Relaxed);
            }
        });
        Timer(latest)
    }

    /// How late it was at worst since this was last asked.
    pub(super) fn take(&self) -> Duration {
        Duration::from_micros(self.0.swap(0, Ordering::Relaxed))
    }
}
