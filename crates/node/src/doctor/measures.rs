//! The weight of a finding, and the measured pace of a broker.

use std::time::Duration;

/// The weight of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// As it should be.
    Fine,
    /// A node works, and something could be better or could not be told.
    Advice,
    /// A node works, and is slower or less dependable than it could be.
    Warning,
    /// A node does not work as it should.
    Fault,
}

/// The speed of a broker, as far as timeouts depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The longest way of a small frame to the broker and back.
    pub round_trip: Duration,
    /// The round trip of the largest frame, if it came back.
    pub large_frame: Option<Duration>,
}
