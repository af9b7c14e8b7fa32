//! State that is used on another thread, so that no renewal of a claim waits for the disk.

use std::sync::Arc;

use tokio::sync::Mutex;

use crate::error::{Error, Result};

/// Clones share the state.
pub(super) struct Blocking<T>(Arc<Mutex<T>>);

impl<T> Clone for Blocking<T> {
    fn clone(&self) -> Self {
        Blocking(Arc::clone(&self.0))
    }
}

impl<T: Send + 'static> Blocking<T> {
    pub(super) fn new(state: T) -> Blocking<T> {
        Blocking(Arc::new(Mutex::new(state)))
    }

    /// Work that was cancelled ends first, so a disk that hangs takes only one thread.
    pub(super) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&mut T) -> Result<R> + Send + 'static,
    ) -> Result<R> {
        let mut state = Arc::clone(&self.0).lock_owned().await;
        mqtt::rt::spawn_blocking(move || work(&mut state))
            .await
            .map_err(|_| Error::Closed)?
    }
}
