//! Changes of a machine's configuration, which do not move the service.
//!
//! Some settings are replaced in the running candidate. For the others a new candidate takes its place:
//!
//! ```text
//!  the holder   notes in the start record that its machine returns, stops the program, releases the claim
//!  standbys     wait for that machine for a limited time, and let it pass
//!  the new one  joins, wins the claim with a new token, and writes a new start record
//! ```
//!
//! Only the order of the queue depends on this.

use std::time::Duration;

use raft::Time;
use status::{ServiceView, StartRecord};

use super::{Candidacy, Placement};

impl Placement {
    /// Takes the priority, the failback and the facts about checks from `new`.
    pub fn reconfigure(&mut self, new: &Candidacy, now: Time) {
        let own = &mut self.candidacy;
        let loses_check = own.has_check && !new.has_check;
        (own.priority, own.failback) = (new.priority, new.failback);
        (own.has_check, own.has_trial, own.silence) = (new.has_check, new.has_trial, new.silence);
        own.definition.clone_from(&new.definition);
        if loses_check {
            self.has_passed_check = false;
            if self.run.is_some_and(|run| !run.is_preparing) {
                self.improve(now);
            }
        }
    }

    /// This candidate is about to end, and another of the same machine joins within this time.
    pub fn announce_return(&mut self, within: Duration) {
        self.returns_within = Some(within);
    }

    /// The start record that tells the standbys of the return, once. Only the holder has one.
    pub fn take_return(&mut self, view: &ServiceView) -> Option<StartRecord> {
        let held = self.run.and(self.token)?;
        let start = view.start.as_ref().filter(|start| start.token == held)?;
        let within = self.returns_within.take()?;
        Some(StartRecord {
            returns_ms: u64::try_from(within.as_millis()).ok(),
            ..start.clone()
        })
    }
}
