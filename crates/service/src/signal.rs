//! Signals, as far as the rules tell them apart.

/// A signal by its number. POSIX fixes the numbers that are named here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signal(pub i32);

impl Signal {
    /// SIGHUP.
    pub const HUP: Signal = Signal(1);
    /// SIGINT.
    pub const INT: Signal = Signal(2);
    /// SIGQUIT.
    pub const QUIT: Signal = Signal(3);
    /// SIGTERM.
    pub const TERM: Signal = Signal(15);

    /// Whether it ends the supervising process as well as the program.
    pub fn ends_us(self) -> bool {
        matches!(self, Signal::INT | Signal::TERM | Signal::QUIT)
    }
}
