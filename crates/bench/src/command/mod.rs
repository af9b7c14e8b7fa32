//! Locates the `mqraft` program under test, and runs its `bench` command.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

/// The program of this build, unless `BENCH_PROGRAM` names another.
pub(crate) fn program() -> PathBuf {
    let named = std::env::var_os("BENCH_PROGRAM");
    named.map_or_else(|| testkit::todays_program().to_owned(), PathBuf::from)
}

/// Runs `mqraft bench` with these words, and returns the cluster's rows.
pub(crate) fn bench(words: &str) -> Value {
    let mut command = Command::new(program());
    command.arg("bench").args(words.split_whitespace());
    command.args(["--output", "json", "--dir", env!("CARGO_TARGET_TMPDIR")]);
    let done = command.output().expect("mqraft runs");
    let log = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "mqraft bench {words}: {log}");
    let mut report: Value = serde_json::from_slice(&done.stdout).expect("a report");
    report["ours"].take()
}
