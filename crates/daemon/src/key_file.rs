//! The file with the cluster key, followed while a process runs: a rotation replaces it step by step.

use std::path::PathBuf;
use std::time::Duration;

use raft_over_mqtt::__private::Outage;
use raft_over_mqtt::Error;
use raft_over_mqtt::config::KeyRing;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::exit::Failure;
use crate::settings::read_key_file;

/// How often to look whether the file has changed.
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct FollowedKeyFile {
    path: PathBuf,
    /// The file's text when its keys were last taken into use.
    text: Option<String>,
    trouble: Outage,
    looks: Interval,
}

impl FollowedKeyFile {
    pub(crate) fn new(path: PathBuf) -> FollowedKeyFile {
        let mut looks = interval(INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        FollowedKeyFile {
            path,
            text: None,
            trouble: Outage::default(),
            looks,
        }
    }

    /// Waits until it is time to look at the file again. Safe to cancel.
    pub(crate) async fn is_due(&mut self) {
        self.looks.tick().await;
    }

    /// Has keys that are new taken into use by `set`. What cannot be used changes nothing.
    pub(crate) async fn look(&mut self, set: impl AsyncFnOnce(KeyRing) -> Result<(), Error>) {
        let changed = match read_key_file(&self.path) {
            Ok(file) if self.text.as_ref() == Some(&file.to_text()) => Ok(()),
            Ok(file) => match set(file.ring()).await {
                Ok(()) => {
                    self.text = Some(file.to_text());
                    Ok(())
                }
                Err(error) => Err(Failure::from(error)),
            },
            Err(failure) => Err(failure),
        };
        match changed {
            Ok(()) => self.trouble.end(),
            Err(failure) => {
                if let Some(why) = self.trouble.tell(&failure.message) {
                    tracing::error!("cluster key not reloaded, the old one stays in use: {why}");
                }
            }
        }
    }

    /// Looks at once, after a signal. A fault that is already in the log is logged again.
    pub(crate) async fn look_now(&mut self, set: impl AsyncFnOnce(KeyRing) -> Result<(), Error>) {
        self.trouble.end();
        self.look(set).await;
    }
}
