//! Tests that need something that this machine lacks.

use std::io::Write;

/// With this variable set to 1, no test may skip.
const REQUIRE_ALL: &str = "MQRAFT_REQUIRE_ALL";

/// Prints `skipped: why`, and adds the running test to the file that `MQRAFT_SKIPPED` names: `test.sh` lists
/// what was not run at its end, since the output of tests that pass is not shown.
///
/// # Panics
///
/// Instead of skipping, if `MQRAFT_REQUIRE_ALL=1`, so that no run in CI passes by testing nothing. Also if the file
/// cannot be written.
pub fn skip(why: &str) {
    let is_required = std::env::var_os(REQUIRE_ALL).is_some_and(|value| value == "1");
    assert!(!is_required, "{REQUIRE_ALL}=1 but {why}");
    println!("skipped: {why}");
    let Some(list) = std::env::var_os("MQRAFT_SKIPPED") else {
        return;
    };
    let thread = std::thread::current();
    let line = format!("{}\t{why}\n", thread.name().unwrap_or("a test"));
    let list = std::fs::OpenOptions::new().append(true).open(list);
    // One write, which other tests cannot split.
    let written = list.and_then(|mut list| list.write_all(line.as_bytes()));
    written.expect("MQRAFT_SKIPPED names a file that can be written");
}

/// Returns from the test unless a check such as [`nats_or_skip`](crate::nats_or_skip) holds.
#[macro_export]
macro_rules! require {
    ($is_present:expr) => {
        if !$is_present {
            return;
        }
    };
}

/// Returns from the test, printing `skipped: why`, when there is no Mosquitto on this machine.
///
/// With `MQRAFT_REQUIRE_ALL=1` (set in CI) it panics instead, so that no run passes by testing
/// nothing.
#[macro_export]
macro_rules! require_mosquitto {
    () => {
        $crate::require!($crate::mosquitto_or_skip())
    };
}

/// [`require_mosquitto!`], then starts a Mosquitto: with default settings, or from the given builder.
#[macro_export]
macro_rules! broker_or_skip {
    () => {
        $crate::broker_or_skip!($crate::Mosquitto::builder())
    };
    ($builder:expr) => {{
        $crate::require_mosquitto!();
        $builder.start()
    }};
}

/// [`broker_or_skip!`], and a `Bench` with that broker.
#[cfg(feature = "program")]
#[macro_export]
macro_rules! bench_or_skip {
    ($($builder:expr)?) => {
        $crate::Bench::of($crate::broker_or_skip!($($builder)?))
    };
}
