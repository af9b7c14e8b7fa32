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
