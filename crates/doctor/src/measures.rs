//! The weight of a finding, and the measured pace of a broker.

use std::time::Duration;

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// There is no problem.
    Fine,
    /// A node works, but something could be improved or could not be tested.
    Advice,
    /// A node works, but is slower or less reliable than it could be.
    Warning,
    /// A node does not work correctly.
    Fault,
}

/// The speed of a broker, as far as timeouts depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The longest round trip of a small frame.
    pub round_trip: Duration,
    /// The round trip of the largest frame, if it came back.
    pub large_frame: Option<Duration>,
}
