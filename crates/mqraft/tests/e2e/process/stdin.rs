//! The program under `run` and `lock` has mqraft's stdin and terminal: real processes, pipes and terminals.

#![cfg(target_os = "linux")]

use std::os::fd::OwnedFd;
use std::process::Command;

use rustix::process::Signal;
use testkit::terminal::{command_in_terminal, in_terminal};
use testkit::{Answer, Bench, PATIENCE, Process, wait_for};

/// A broker, a node, and a shell script in the file `program`.
fn bench_with(program: &str) -> (Bench, Process) {
    let bench = Bench::start();
    let node = bench.lone_voter();
    bench.write("program", program);
    (bench, node)
}

/// A shell that runs `script`, in which `"$@"` is mqraft with these words and the program.
fn shell_around(bench: &Bench, script: &str, words: &str) -> Command {
    let mqraft = bench.command(&format!("{words} {} -- sh program", bench.insecure()));
    let mut shell = bench.command_of("sh".as_ref(), "-c");
    shell
        .args([script, "sh"])
        .arg(mqraft.get_program())
        .args(mqraft.get_args());
    shell
}

fn type_in(terminal: &OwnedFd, keys: &str) {
    assert_eq!(rustix::io::write(terminal, keys.as_bytes()), Ok(keys.len()));
}

#[track_caller]
fn expect_log(process: &Process, words: &str) {
    assert!(process.await_log(words), "{words}: {}", process.log());
}

/// More than a pipe holds, up to its end.
#[test]
fn a_pipe_reaches_the_program_whole() {
    let (bench, _node) = bench_with("wc -c");
    for words in ["lock backup", "run --once"] {
        let shell = shell_around(&bench, "head -c 1000000 /dev/zero | \"$@\"", words);
        let answer = Answer::of(shell, &bench).expect_exit(0);
        assert_eq!(answer.stdout.trim(), "1000000", "{words}");
    }
}

#[test]
fn a_program_that_is_started_again_reads_on_and_the_demotion_reads_nothing() {
    let (bench, _node) =
        bench_with("read line; echo read $line >&2; [ $line = one ] || exec sleep 600");
    bench.write("lines", "one\ntwo\nthree\n");
    let shell = shell_around(&bench, "exec \"$@\" < lines", "run --on-demote cat");
    let mut run = Process::start(shell, &bench);
    expect_log(&run, "read two");
    run.expect_exit_on(Signal::TERM, 128 + 15);
    assert_eq!(run.stdout(), "");
}

/// As `dump | mqraft lock backup -- ssh host …`, where ssh asks for a password.
#[test]
fn a_program_reads_the_terminal_beside_a_pipe_and_leaves_it_to_the_next_command() {
    let (bench, _node) = bench_with("read password < /dev/tty; echo $password $(cat)");
    let script = "echo data | \"$@\"; read next; echo $next";
    let (mut shell, terminal) =
        command_in_terminal(&bench, &shell_around(&bench, script, "lock backup"));
    type_in(&terminal, "secret\nlater\n");
    shell.expect_exit(0);
    assert_eq!(shell.stdout(), "secret data\nlater\n");
}

/// The second Ctrl-C would kill, so SIGUSR1 shows that the first has been dealt with: it takes the same way.
#[test]
fn ctrl_c_reaches_the_program_once_and_ends_mqraft() {
    let program = "trap 'echo interrupted >&2' INT; trap 'exit 7' USR1
                   read line; echo read $line >&2
                   while true; do sleep 0.02; done";
    let (bench, _node) = bench_with(program);
    let words = format!("run --grace 1m {} -- sh program", bench.insecure());
    let (mut run, terminal) = in_terminal(&bench, &words);
    type_in(&terminal, "hello\n");
    expect_log(&run, "read hello");
    expect_log(&run, "program started");
    // Held up, so that a second SIGINT could not merge with the first.
    run.signal(Signal::STOP);
    type_in(&terminal, "\x03");
    expect_log(&run, "interrupted");
    run.signal(Signal::CONT);
    run.expect_exit_on(Signal::USR1, 7);
    assert_eq!(run.log().matches("interrupted").count(), 1, "{}", run.log());
}

/// The shell around mqraft is in the same process group as the program.
#[test]
fn a_signal_to_mqraft_reaches_all_of_the_program_and_no_other_process_of_the_terminal() {
    let program = "trap 'wait; exit 3' TERM
                   sh -c 'trap \"echo child told; exit\" TERM; echo ready >&2
                          while true; do sleep 0.02; done' &
                   wait";
    let (bench, _node) = bench_with(program);
    let script = "\"$@\" & read line; kill $!; wait $!; echo ended with $?";
    let shell = shell_around(&bench, script, "run --grace 1m");
    let (mut shell, terminal) = command_in_terminal(&bench, &shell);
    let was_ready = shell.await_log("ready");
    type_in(&terminal, "\n");
    shell.expect_exit(0);
    assert!(was_ready, "{}", shell.log());
    assert_eq!(shell.stdout(), "child told\nended with 3\n");
}

#[test]
fn ctrl_z_and_fg_stop_and_continue_the_program() {
    let (bench, _node) = bench_with("echo ready >&2; read line; echo read $line");
    let script = "set -m; \"$@\"; echo stopped >&2; fg > /dev/null";
    let (mut shell, terminal) =
        command_in_terminal(&bench, &shell_around(&bench, script, "lock edit --ttl 10m"));
    expect_log(&shell, "ready");
    type_in(&terminal, "\x1a");
    expect_log(&shell, "stopped");
    type_in(&terminal, "on\n");
    shell.expect_exit(0);
    assert_eq!(shell.stdout(), "read on\n");
}

/// As under `ssh -t`: mqraft, or a script around it, leads the session.
#[test]
fn ctrl_z_leaves_nothing_stopped_where_no_shell_has_job_control() {
    let (bench, _node) = bench_with("echo ready >&2; read line; echo read $line");
    for script in ["exec \"$@\"", "\"$@\"; exit $?"] {
        let shell = shell_around(&bench, script, "lock edit");
        let (mut shell, terminal) = command_in_terminal(&bench, &shell);
        expect_log(&shell, "ready");
        type_in(&terminal, "\x1aon\n");
        assert_eq!(shell.exit_code(), Some(0), "{script}: {}", shell.log());
        assert_eq!(shell.stdout(), "read on\n", "{script}");
    }
}

#[test]
fn a_service_in_the_background_is_not_stopped_by_reading() {
    let (bench, _node) = bench_with("cat; echo input has ended; exec sleep 600");
    let script = "set -m; \"$@\" & read line; kill $!; wait $!";
    let (mut shell, terminal) = command_in_terminal(&bench, &shell_around(&bench, script, "run"));
    let has_read = wait_for(PATIENCE, || shell.stdout().contains("input has ended"));
    type_in(&terminal, "\n");
    shell.expect_exit(128 + 15);
    assert!(has_read, "{}", shell.log());
}
