//! Waiting for a condition with a deadline: the only way a test may let time pass.

use std::time::{Duration, Instant};

use testsize::sized;

/// How long anything may take on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Short beside every deadline in the tests, long enough to cost no measurable CPU.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Polls `condition` until it holds; false if it still does not at the deadline.
///
/// Blocks the thread: inside async code use [`wait_for_async`].
#[must_use = "a wait whose result is dropped cannot fail"]
pub fn wait_for(deadline: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + deadline;
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        if condition() {
            return true;
        }
        if Instant::now() >= end {
            return false;
        }
        // A condition that runs a command would otherwise keep a core busy.
        let pause = (8 * asked.elapsed()).max(begun.elapsed() / 50);
        std::thread::sleep(pause.clamp(POLL_INTERVAL, sized(LONGEST_POLL_INTERVAL, POLL_INTERVAL)));
    }
}

/// Asserts that a closure returns true within [`PATIENCE`]. Takes a message as `assert!` does.
#[macro_export]
macro_rules! eventually {
    ($condition:expr $(, $($message:tt)+)?) => {
        assert!($crate::wait_for($crate::PATIENCE, $condition) $(, $($message)+)?)
    };
}

/// [`wait_for`] that lets other tasks of the runtime run in between. It follows tokio's clock, which may be paused.
#[must_use = "a wait whose result is dropped cannot fail"]
pub async fn wait_for_async(deadline: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let end = tokio::time::Instant::now() + deadline;
    loop {
        if condition() {
            return true;
        }
        if tokio::time::Instant::now() >= end {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// [`wait_for_async`] for a condition that has to be asked for, such as a read; false also if an answer is
/// still awaited at the deadline.
#[must_use = "a wait whose result is dropped cannot fail"]
pub async fn wait_for_answer(deadline: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    let holds = async {
        while !condition().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(deadline, holds).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_awaited_up_to_the_deadline() {
        let mut polls = 0;
        assert!(wait_for(Duration::from_secs(5), || {
            polls += 1;
            polls == 3
        }));
        assert!(!wait_for(Duration::from_millis(1), || false));
    }
}
