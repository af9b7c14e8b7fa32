//! Decides what follows when the leader's work ends, for all languages. `tests/endings.txt` lists the cases.

/// What a call such as `try_lead` does after one run of its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Stand by, and run the work again with the next leadership.
    Repeat,
    /// Return the work's result.
    Return,
    /// Give up the lead, and return the work's error.
    Fail,
}

impl Ending {
    /// Judges one run, and returns the warning to log if it has failed.
    ///
    /// A run is interrupted by the loss of the lead, a hand-over or a shutdown. That may well be the cause of its error,
    /// as when a database refuses the old fencing token, so the error does not count against the node.
    pub fn judge(was_interrupted: bool, error: Option<&str>) -> (Ending, Option<String>) {
        let (ending, when) = match (was_interrupted, error) {
            (true, _) => (Ending::Repeat, " after it was told to stop"),
            (false, Some(_)) => (Ending::Fail, ""),
            (false, None) => (Ending::Return, ""),
        };
        (
            ending,
            error.map(|error| format!("the work failed{when}: {error}")),
        )
    }
}
