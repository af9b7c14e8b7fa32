//! Tests of how `mqraft run` starts, supervises and stops processes.

mod demotion;
mod descendants;
mod kinds;
mod stdin;
pub(crate) mod watchdog;

/// The command with which a shell loop waits. Each round forks, so a sample has fewer of them.
#[cfg(target_os = "linux")]
pub(crate) fn nap(seconds_at_full_size: f64) -> String {
    format!("sleep {}", testkit::sized(0.25, seconds_at_full_size))
}
