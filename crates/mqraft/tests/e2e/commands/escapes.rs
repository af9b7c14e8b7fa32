//! Users' text stays text on a terminal, and reaches a pipe as it is.

#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::Read;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use testkit::{Answer, Bench, Process, Text, eventually};

const NASTY: &str = "open\n9\tdelete\tdoor/2\x1b[2J\u{9b}";
const SHOWN: &str = r"open\n9\tdelete\tdoor/2\u{1b}[2J\u{9b}";

/// What a command writes to a terminal, with plain line ends.
fn on_terminal(bench: &Bench, words: &str) -> String {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let terminal = openpt(flags).expect("a terminal");
    grantpt(&terminal).expect("its other end is ours");
    unlockpt(&terminal).expect("and open");
    let path = ptsname(&terminal, Vec::new()).expect("it has a name");
    let screen =
        rustix::fs::OFlags::WRONLY | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    let screen = rustix::fs::open(path, screen, rustix::fs::Mode::empty()).expect("its other end");
    let command = bench.command(&format!("{words} {}", bench.insecure()));
    Process::start_with(command, |it| it.current_dir(bench).stdout(screen)).exit_code();
    let mut shown = Vec::new();
    // It ends with an error once all is read.
    let _ = File::from(terminal).read_to_end(&mut shown);
    String::from_utf8(shown)
        .expect("text")
        .replace("\r\n", "\n")
}

#[test]
fn no_command_lets_a_value_steer_the_terminal() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let with = |words: &str, more: &[&str]| {
        let mut command = bench.command(&format!("{words} {}", bench.insecure()));
        command.args(more);
        command
    };
    Answer::of(with("put", &[NASTY, NASTY]), &bench).expect_exit(0);
    Answer::of(with("put door", &[NASTY]), &bench).expect_exit(0);
    let run = with("run --name pump", &["--id", NASTY, "--", "sleep", "600"]);
    let _run = Process::start(run, &bench);
    eventually!(|| bench.ask("election pump").code == Some(0), "no winner");
    bench.write("read.json", r#"{"then":[{"get":"open","prefix":true}]}"#);

    for (words, lines) in [
        ("list open", 1),
        ("list open --keys-only", 1),
        ("watch open --initial --count 1", 1),
        ("txn read.json", 2),
        ("election pump", 1),
    ] {
        let shown = on_terminal(&bench, words);
        shown.assert_contains(SHOWN);
        assert_eq!(shown.lines().count(), lines, "{words}: {shown}");
    }
    for words in [
        "get door",
        "list -o json",
        "export",
        "status",
        "service list",
        "list _/",
    ] {
        let shown = on_terminal(&bench, words);
        assert!(
            shown.contains("[2J") && !shown.contains(['\x1b', '\u{9b}']),
            "{words}: {shown:?}"
        );
    }
    assert_eq!(on_terminal(&bench, "snapshot save -"), "");

    assert_eq!(bench.ask_ok("get door").stdout, NASTY);
    assert_eq!(
        bench.ask_ok("list open").stdout,
        format!("{NASTY}\t{NASTY}\n")
    );
}

#[test]
fn a_name_forges_no_line_of_the_log() {
    let bench = Bench::without_broker();
    let mut node =
        bench.command("node --insecure --broker mqtt://127.0.0.1:1 --data-dir data --id");
    node.arg(NASTY);
    let log = Answer::of(node, &bench).expect_exit(2).stderr;
    log.assert_contains(SHOWN);
    assert!(
        !log.contains(['\x1b', '\u{9b}']) && !log.contains("\n9"),
        "{log:?}"
    );
}
