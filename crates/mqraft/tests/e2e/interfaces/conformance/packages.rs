//! The npm and Python packages as faces: their sources, with the native libraries of this build.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use testkit::{Bench, node_js_or_skip, python_or_skip, skip, todays_program};

use super::Face;

/// Node.js and Python; `None` if their libraries are not built.
pub(super) fn faces(bench: &Bench) -> Option<[Face<'static>; 2]> {
    let library = |name| todays_program().with_file_name(format!("libraft_over_mqtt_{name}.so"));
    if !node_js_or_skip() || !python_or_skip() {
        return None;
    }
    if !library("node").exists() || !library("python").exists() {
        skip("needs the packages' libraries, which scripts/test.sh builds");
        return None;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let sources = [
        "packages/node/lib",
        "packages/node/build.js",
        "packages/python/python/raft_over_mqtt",
        "crates/mqraft/tests/e2e/interfaces/conformance/face.js",
        "crates/mqraft/tests/e2e/interfaces/conformance/face.py",
    ];
    let mut copy = Command::new("cp");
    copy.arg("-R")
        .args(sources.map(|source| root.join(source)))
        .arg(bench.path(""));
    assert!(copy.status().expect("cp").success());
    fs::copy(
        library("python"),
        bench.path("raft_over_mqtt/_native.abi3.so"),
    )
    .expect("a copy");
    let mut build = Command::new("node");
    build
        .arg(bench.path("build.js"))
        .env("MQRAFT_BUILT", todays_program().with_file_name(""));
    assert!(build.status().expect("node").success());
    Some([
        face(bench, "node", "face.js"),
        face(bench, "python3", "face.py"),
    ])
}

/// A script that ends with its stdin. Dropping it closes that and waits, so that it does not outlive the broker.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}

fn face(bench: &Bench, program: &str, script: &str) -> Face<'static> {
    let mut command = Command::new(program);
    command.arg(bench.path(script)).arg(bench.url());
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect(program);
    let mut answers = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let mut script = Script(child);
    Box::new(move |request| {
        let requests = script.0.stdin.as_mut().expect("a pipe");
        writeln!(requests, "{request}").expect("the script runs");
        let answer = answers.next().expect("an answer").expect("text");
        serde_json::from_str(&answer).expect("JSON")
    })
}
