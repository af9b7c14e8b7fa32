//! How fit a program is to lead.

/// A node's fitness to lead, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    /// The node's metric decides.
    #[default]
    Ready,
    /// The program could work, but leaves the lead to any node that is ready.
    SteppedDown,
    /// The same, because its work has failed lately.
    BackingOff,
    /// The same, because a part of its work has failed, and the program has not started that again.
    PartlyFailed,
    /// The program's event loop hangs.
    Unresponsive,
    /// The work has failed, and the program has not started it again.
    Failed,
    /// The work has blocked its thread for longer than the stall timeout.
    Stalled,
}
