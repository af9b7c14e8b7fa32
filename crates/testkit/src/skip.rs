//! Tests that need something that this machine lacks.

use std::io::Write;
use std::process::Command;

/// With this variable set to 1, no test may skip.
const REQUIRE_ALL: &str = "MQRAFT_REQUIRE_ALL";

pub(crate) fn is_forbidden() -> bool {
    std::env::var_os(REQUIRE_ALL).is_some_and(|value| value == "1")
}

/// Adds the running test to the file that `MQRAFT_SKIPPED` names, from which `scripts/test.sh` counts. Without the
/// variable, prints `NAME skipped: why`.
///
/// # Panics
///
/// Instead of skipping, if `MQRAFT_REQUIRE_ALL=1`, so that no run in CI passes by testing nothing. Also if the file
/// cannot be written.
pub fn skip(why: &str) {
    assert!(!is_forbidden(), "{REQUIRE_ALL}=1 but {why}");
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("a test");
    let Some(list) = std::env::var_os("MQRAFT_SKIPPED") else {
        // Not `eprintln!`, whose output is hidden if the test passes.
        let _ = writeln!(std::io::stderr(), "{name} skipped: {why}");
        return;
    };
    let program = std::env::current_exe().expect("the test program");
    let program = program.file_name().expect("a file name").display();
    let line = format!("{program}\t{name}\t{}\n", why.replace('\n', " "));
    let list = std::fs::OpenOptions::new().append(true).open(list);
    // One write, which other tests cannot split.
    let written = list.and_then(|mut list| list.write_all(line.as_bytes()));
    written.expect("MQRAFT_SKIPPED names a file that can be written");
}

/// True if the shell command `probe` succeeds; else skips the test, which `needs` what is missing.
fn probe_or_skip(probe: &str, needs: &str) -> bool {
    let run = || Command::new("/bin/sh").args(["-c", probe]).output();
    let is_present = cfg!(unix) && run().is_ok_and(|probed| probed.status.success());
    if !is_present {
        skip(&format!("no {needs} in PATH"));
    }
    is_present
}

/// True if the program is in `PATH`; else [`skip`]s and returns false.
pub fn program_or_skip(name: &str) -> bool {
    probe_or_skip(&format!("command -v {name}"), name)
}

/// [`program_or_skip`] for `mosquitto_pub`, `mosquitto_sub` and `mosquitto_rr`, which are packaged apart from the broker.
pub fn mosquitto_clients_or_skip() -> bool {
    probe_or_skip(
        "command -v mosquitto_rr",
        "mosquitto_rr (mosquitto-clients)",
    )
}

/// [`program_or_skip`] for a Python that the package supports, with its whole standard library.
pub fn python_or_skip() -> bool {
    let probe =
        "python3 -c 'import asyncio, mmap, sqlite3, sys; sys.exit(sys.version_info < (3, 10))'";
    probe_or_skip(probe, "Python 3.10 or later")
}

/// [`program_or_skip`] for a Node.js that the package supports.
pub fn node_js_or_skip() -> bool {
    let probe = "node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'";
    probe_or_skip(probe, "Node.js 26 or later")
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

/// Skips the test if Mosquitto is not installed. For tests of its configuration or behaviour: others use
/// [`Broker::start`](crate::Broker::start), which needs no check.
///
/// With `MQRAFT_REQUIRE_ALL=1` (set in CI) it panics instead, so that no run passes by testing
/// nothing.
#[macro_export]
macro_rules! require_mosquitto {
    () => {
        $crate::require!($crate::mosquitto_or_skip())
    };
}
