//! Log lines about a pair and its tiebreaker.

use raft::Time;
use replica::{Loss, PairEvent, Tiebreaker};
use tracing::Level;

use super::{ClusterLog, Fields};
use crate::fence_command::{Outcome, Unconfirmed};

impl ClusterLog {
    pub(crate) fn fencing(&mut self, peer: &str, now: Time) {
        let message = format!("{peer} is missing: running the fence command");
        let fields = Fields {
            peer: Some(peer),
            ..Fields::default()
        };
        self.say("fence", now, Level::WARN, &message, fields);
    }

    pub(crate) fn fenced(&mut self, outcome: Outcome, now: Time) {
        if outcome == Err(Unconfirmed::Cancelled) {
            let message = "the fence command is cancelled: the other node is no longer missing";
            self.say(
                "fence cancelled",
                now,
                Level::INFO,
                message,
                Fields::default(),
            );
        }
        if let Err(Unconfirmed::Failed(why)) = outcome {
            let message = format!(
                "the fence command has failed, and is repeated while the other node is missing: {why}"
            );
            self.say(
                "fence failed",
                now,
                Level::ERROR,
                &message,
                Fields::default(),
            );
        }
    }

    pub(super) fn pair(&mut self, event: &PairEvent, now: Time) {
        let (kind, level, peer, message) = match event {
            PairEvent::Ready { peer } => {
                let message = format!("the tiebreaker is ready: this node goes on if {peer} fails");
                ("tiebreaker ready", Level::INFO, peer, message)
            }
            PairEvent::Outlasts { peer, loss } => {
                let what = match loss {
                    Loss::NewDisk => "an empty data directory",
                    Loss::OldImage => "an old copy of its data directory",
                };
                let message = format!("taking over without {peer}: it is back with {what}");
                ("peer lost its data", Level::WARN, peer, message)
            }
            PairEvent::GoesAlone { peer, by } => {
                let why = match by {
                    Some(Tiebreaker::Broker) => "it is missing, and the broker has allowed it",
                    Some(_) => "the fence command has confirmed that it is off",
                    None => "an operator has allowed it",
                };
                let message = format!(
                    "going on without {peer}: {why}. Until another voter is up to date, there is no failover if this node fails"
                );
                ("tiebreaker decides", Level::WARN, peer, message)
            }
            PairEvent::TakesOver {
                peer,
                after,
                has_missed_writes,
            } => {
                let missing = match has_missed_writes {
                    true => {
                        "It had gone on alone, so services whose files may have changed wait for it or for `mqraft service accept-copy`"
                    }
                    false => "It may have gone on alone before",
                };
                let message = format!(
                    "taking over without {peer}: it has given no sign on the broker for {after:?}. {missing}"
                );
                ("take-over", Level::WARN, peer, message)
            }
            PairEvent::KeepsState { peer } => {
                let message = format!("{peer} goes on with another history than this node's");
                ("set aside", Level::WARN, peer, message)
            }
        };
        let fields = Fields {
            peer: Some(peer),
            ..Fields::default()
        };
        self.say(kind, now, level, &message, fields);
    }
}
