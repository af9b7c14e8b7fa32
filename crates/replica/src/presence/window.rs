//! The window in which nodes answer a roll call, each at a random moment.

use std::time::Duration;

use protocol::channel::keys::Nonces;

/// The longest window in which to answer.
pub(crate) const MAX_WINDOW: Duration = Duration::from_mins(2);

/// A random moment of a window.
pub(crate) fn draw_in(nonces: &mut Nonces, window_ms: u32) -> Duration {
    let window = MAX_WINDOW.min(Duration::from_millis(window_ms.into()));
    let micros = window.as_micros() as u64;
    Duration::from_micros(nonces.draw() % (micros + 1))
}
