//! Helpers that follow many watches at once.

use raft_over_mqtt::Error;
use raft_over_mqtt::kv::{KeyEvent, Watch};
use tokio::sync::mpsc;

use super::{SOON, within};

/// Follows a watch and tells of each change, or why there are no more.
pub(crate) fn follow(mut watch: Watch, told: &mpsc::UnboundedSender<Result<u64, Error>>) {
    let told = told.clone();
    tokio::spawn(async move {
        loop {
            let change = watch.next().await.map(|event| match event {
                KeyEvent::Put(put) => put.modified,
                KeyEvent::Delete { revision, .. } => revision,
            });
            let is_last = change.is_err();
            if told.send(change).is_err() || is_last {
                return;
            }
        }
    });
}

/// The next change that a watch tells of.
pub(crate) async fn next(
    hears: &mut mpsc::UnboundedReceiver<Result<u64, Error>>,
) -> Result<u64, Error> {
    within(SOON, hears.recv()).await.expect("they go on")
}
