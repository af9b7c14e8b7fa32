//! A drill: a service visits each standby and returns, to show that a failover works.
//!
//! ```text
//!   home ──▶ standby 1 ──▶ standby 2 ──▶ home
//!                └──────── a failure ──────▲
//! ```
//!
//! The route is a key, and the holders advance it (`placement/drill.rs`). So the service comes home even if the operator's
//! command is interrupted, and the operator's standing order stays as it is. Any new order ends a drill.

use serde::{Deserialize, Serialize};

use crate::history::down_in_words;

/// The value of [`ServiceKey::Drill`](crate::ServiceKey::Drill).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillRecord {
    /// The machine on which the drill began.
    pub home: String,
    /// The claim under which the drill began.
    pub token: u64,
    /// The revision of the operator's order at that time.
    pub order_revision: u64,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// The machines that are still to run the service. The last one is the home.
    pub ahead: Vec<String>,
    /// The results so far.
    pub legs: Vec<DrillLeg>,
    /// The standbys that could not be tried, each with the reason.
    pub skipped: Vec<String>,
}

/// The result of a drill on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DrillLeg {
    /// The machine.
    pub machine: String,
    /// The downtime between the stop on the previous machine and the program working on this one.
    pub down_ms: Option<u64>,
    /// Why it did not work here.
    pub failure: Option<String>,
}

/// The last drill of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DrillStatus {
    /// The drill's progress.
    pub state: DrillState,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// The machine on which it began and ends.
    pub home: String,
    /// The results so far, including the move back.
    pub legs: Vec<DrillLeg>,
    /// The standbys that could not be tried, each as a clause with the reason.
    pub skipped: Vec<String>,
    /// Its state and the cause of a failure, as a clause that follows "the drill".
    pub text: String,
}

/// The progress of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DrillState {
    /// The drill is in progress.
    Running,
    /// The program worked on each standby that was tried, and works on its original machine again.
    Passed,
    /// The program has not worked on one of the machines.
    Failed,
    /// Another order has ended the drill.
    Interrupted,
}

impl DrillLeg {
    /// The result as a clause that follows the service's name.
    pub fn in_words(&self) -> String {
        let machine = &self.machine;
        match (&self.failure, self.down_ms) {
            (Some(why), _) => format!("did not work on {machine}: {why}"),
            (None, Some(ms)) => format!(
                "worked on {machine} after {} of downtime",
                down_in_words(ms, false)
            ),
            (None, None) => format!("worked on {machine}"),
        }
    }
}

impl DrillRecord {
    /// The record after the next machine has had its turn. A failure leaves only the way home.
    pub fn after(&self, down_ms: Option<u64>, failure: Option<String>) -> DrillRecord {
        let mut next = self.clone();
        let mut ahead = std::mem::take(&mut next.ahead).into_iter();
        let machine = ahead.next().unwrap_or_default();
        next.ahead = ahead
            .filter(|it| failure.is_none() || *it == self.home)
            .collect();
        next.legs.push(DrillLeg {
            machine,
            down_ms,
            failure,
        });
        next
    }

    /// The drill as operators see it. `next` is the machine whose turn it is, while it is under way.
    pub fn status(&self, next: Option<&str>) -> DrillStatus {
        let failure = self.legs.iter().find(|leg| leg.failure.is_some());
        let (state, text) = match (next, failure) {
            (Some(next), _) if next == self.home => {
                (DrillState::Running, format!("is returning to {next}"))
            }
            (Some(next), _) => (DrillState::Running, format!("is trying {next}")),
            (None, Some(leg)) => (
                DrillState::Failed,
                format!("has failed: the service {}", leg.in_words()),
            ),
            (None, None) if self.ahead.is_empty() => (DrillState::Passed, "has passed".to_owned()),
            (None, None) => (
                DrillState::Interrupted,
                "was ended by another order".to_owned(),
            ),
        };
        DrillStatus {
            state,
            since_ms: self.since_ms,
            home: self.home.clone(),
            legs: self.legs.clone(),
            skipped: self.skipped.clone(),
            text,
        }
    }
}
