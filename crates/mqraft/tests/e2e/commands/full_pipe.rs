//! A reader of stderr or stdout that hangs stops nothing: real processes whose output is a full pipe.

#![cfg(target_os = "linux")]

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::process::Signal;
use testkit::{Bench, PATIENCE, Process, eventually, wait_for};

/// Starts mqraft with a pipe for stdout and stderr that is full already. Returns the pipe too.
fn into_full_pipe(bench: &Bench, words: &str) -> (Process, File) {
    let path = bench.path("pipe");
    mkfifoat(CWD, &path, Mode::RWXU).expect("a pipe");
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let mut pipe = options.open(path).expect("both ends");
    while pipe.write(&[b'\n'; 4096]).is_ok() {}
    let mut shell = bench.command_of("sh".as_ref(), "-c");
    shell.args([
        "exec \"$@\" > pipe 2>&1",
        "sh",
        env!("CARGO_BIN_EXE_mqraft"),
    ]);
    shell.args(words.split_whitespace());
    (Process::start(shell, bench), pipe)
}

#[test]
fn a_node_serves_while_its_output_is_not_read_and_the_lines_follow() {
    let bench = Bench::start();
    let (_node, mut pipe) = into_full_pipe(&bench, &format!("{} -o json", bench.lone_node("gw-1")));
    bench.await_leader();
    bench.ask_ok("put door open");
    let mut read = Vec::new();
    let has_caught_up = wait_for(PATIENCE, || {
        // Fails when the pipe is empty, and keeps what it has read.
        let _ = pipe.read_to_end(&mut read);
        let text = String::from_utf8_lossy(&read);
        text.contains("starting mqraft") && text.contains(r#""role":"leader""#)
    });
    assert!(has_caught_up, "{}", String::from_utf8_lossy(&read).trim());
}

#[test]
fn a_program_is_started_and_ended_while_the_log_is_not_read() {
    let bench = Bench::start();
    bench.write("program", ": > started; exec sleep 600");
    let words = bench.lone_node("gw-1").replacen("node ", "run ", 1);
    let (mut run, _pipe) = into_full_pipe(&bench, &format!("{words} -- sh program"));
    eventually!(|| bench.path("started").exists());
    run.expect_exit_on(Signal::TERM, 128 + 15);
}

#[test]
fn a_node_that_fails_ends_although_it_cannot_say_why() {
    let bench = Bench::without_broker();
    let (mut node, _pipe) = into_full_pipe(&bench, "node --broker nonsense://here --insecure");
    node.expect_exit(2);
}
