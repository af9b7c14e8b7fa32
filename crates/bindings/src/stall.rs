//! Notices a program whose event loop hangs. The library's threads would else keep its claims alive for ever.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

/// How often within the timeout it is looked whether the program is alive.
const LOOKS: u32 = 8;

/// Signs of life of the program.
#[derive(Default)]
pub(crate) struct Heart {
    beats: watch::Sender<()>,
}

impl Heart {
    pub(crate) fn beat(&self) {
        self.beats.send_replace(());
    }

    /// Silence is counted in looks, since a machine or a process that was paused has not hung: its program gets as much
    /// time afterwards as before.
    async fn report(&self, interval: Duration, is_stalled: &watch::Sender<bool>) {
        let mut beats = self.beats.subscribe();
        loop {
            let mut silent = 0;
            while silent < LOOKS {
                tokio::time::sleep(interval).await;
                let has_beaten = beats.borrow_and_update().has_changed();
                silent = if has_beaten { 0 } else { silent + 1 };
            }
            is_stalled.send_replace(true);
            let _ = beats.changed().await;
            is_stalled.send_replace(false);
        }
    }
}

/// Whether the program hangs, by the timeout of one node or client. Its task ends with the last clone.
#[derive(Clone)]
pub(crate) struct Stall {
    is_stalled: watch::Receiver<bool>,
    interval: Duration,
}

impl Stall {
    /// Without a timeout the program never counts as hanging.
    pub(crate) fn watch(heart: &Arc<Heart>, timeout: Option<Duration>) -> Stall {
        let (sender, is_stalled) = watch::channel(false);
        let (heart, interval) = (Arc::clone(heart), timeout.unwrap_or_default() / LOOKS);
        tokio::spawn(async move {
            tokio::select! {
                () = heart.report(interval, &sender), if timeout.is_some() => {}
                () = sender.closed() => {}
            }
        });
        Stall {
            is_stalled,
            interval,
        }
    }

    /// Whether the program hangs at this moment.
    pub(crate) fn lasts(&self) -> bool {
        *self.is_stalled.borrow()
    }

    /// Waits until the program hangs.
    pub(crate) async fn begun(&self) {
        self.until(true).await;
    }

    /// Waits until the program does not hang.
    pub(crate) async fn ended(&self) {
        self.until(false).await;
    }

    /// The pause between two attempts to give way.
    pub(crate) async fn pause(&self) {
        tokio::time::sleep(self.interval).await;
    }

    async fn until(&self, wanted: bool) {
        let mut is_stalled = self.is_stalled.clone();
        if is_stalled.wait_for(|it| *it == wanted).await.is_err() {
            std::future::pending().await
        }
    }
}
