//! What a service manager and its journal get from the program: `systemctl status` and `journalctl -p` show it.

#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use testkit::{Answer, Bench, PATIENCE, Process, Text, eventually, free_port, wait_for};

/// Listens as systemd does, and keeps what it was told.
struct Manager {
    socket: UnixDatagram,
    told: Vec<String>,
}

impl Manager {
    fn start(bench: &Bench) -> Manager {
        let socket = UnixDatagram::bind(bench.path("notify")).expect("a socket");
        socket.set_nonblocking(true).expect("a socket of ours");
        Manager {
            socket,
            told: Vec::new(),
        }
    }

    /// Starts the program as a service that has to answer every two seconds.
    fn start_service(&self, bench: &Bench, words: &str) -> Process {
        let mut command = bench.command(words);
        command
            .env("NOTIFY_SOCKET", bench.path("notify"))
            .env("WATCHDOG_USEC", "2000000");
        Process::start(command, bench)
    }

    fn listen(&mut self) {
        let mut buffer = [0; 4096];
        loop {
            match self.socket.recv(&mut buffer) {
                Ok(length) => {
                    let text = std::str::from_utf8(&buffer[..length]).expect("text");
                    self.told.extend(text.lines().map(str::to_owned));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Waits until it was told this line, and forgets what came before.
    #[track_caller]
    fn await_line(&mut self, is_it: impl Fn(&str) -> bool) -> String {
        let mut found = None;
        let _ = wait_for(PATIENCE, || {
            self.listen();
            found = self.told.iter().position(|line| is_it(line));
            found.is_some()
        });
        let found = found.unwrap_or_else(|| panic!("only {:?}", self.told));
        self.told.drain(..=found).next_back().expect("a line")
    }
}

#[test]
fn a_socket_in_the_abstract_namespace_is_told_too() {
    let bench = Bench::start();
    let name = format!("mqraft-test-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).expect("a name");
    let socket = UnixDatagram::bind_addr(&address).expect("a socket");
    socket.set_nonblocking(true).expect("a socket of ours");
    let told = Vec::new();
    let mut manager = Manager { socket, told };
    let mut command = bench.command(&bench.lone_node("gw-1"));
    command.env("NOTIFY_SOCKET", format!("@{name}"));
    let _node = Process::start(command, &bench);
    manager.await_line(|line| line == "READY=1");
    manager.await_line(|line| line.starts_with("STATUS=leader of default"));
}

#[test]
fn systemd_sees_a_node_start_lead_live_and_end() {
    let bench = Bench::start();
    let mut manager = Manager::start(&bench);
    let words = format!("{} --cluster plant-a", bench.lone_node("gw-1"));
    let mut node = manager.start_service(&bench, &words);
    manager.await_line(|line| line == "READY=1");
    manager.await_line(|line| line.starts_with("STATUS=leader of plant-a, term "));
    manager.await_line(|line| line == "WATCHDOG=1");

    // A node that hangs is silent.
    node.signal(Signal::STOP);
    let stat = format!("/proc/{}/stat", node.child.id());
    let is_stopped = || fs::read_to_string(&stat).is_ok_and(|stat| stat.contains(") T "));
    eventually!(is_stopped);
    manager.listen();
    manager.told.clear();
    let spoke = wait_for(Duration::from_secs(2), || {
        manager.listen();
        !manager.told.is_empty()
    });
    assert!(!spoke, "{:?}", manager.told);
    node.signal(Signal::CONT);
    manager.await_line(|line| line == "WATCHDOG=1");

    node.signal(Signal::TERM);
    manager.await_line(|line| line == "STOPPING=1");
    node.expect_exit(0);
}

/// A boot without a broker is no failure of the service.
#[test]
fn each_kind_of_service_is_up_before_its_broker() {
    let bench = Bench::at(format!("mqtt://127.0.0.1:{}", free_port()));
    let mut manager = Manager::start(&bench);
    let insecure = bench.insecure();
    let witness = bench.lone_node("w").replacen("node ", "witness ", 1);
    let site = bench.lone_node("site").replacen("node ", "run ", 1);
    for (words, status) in [
        (bench.lone_node("gw-1"), "waiting for the broker"),
        (witness, "waiting for the broker"),
        (format!("{site} -- true"), "waiting for the cluster"),
        (format!("run {insecure} -- true"), "waiting for the cluster"),
    ] {
        let mut service = manager.start_service(&bench, &words);
        manager.await_line(|line| line == "READY=1");
        manager.await_line(|line| line.starts_with("STATUS=") && line.ends_with(status));
        manager.await_line(|line| line == "WATCHDOG=1");
        service.signal(Signal::TERM);
        assert_eq!(service.exit_code(), Some(0), "{words}: {}", service.log());
        manager.listen();
        manager.told.clear();
    }
}

/// The program must not answer in the place of `mqraft run`: it has a socket of its own.
#[test]
fn systemd_sees_whether_the_program_runs_and_the_program_does_not_see_systemd() {
    let bench = Bench::start();
    let mut manager = Manager::start(&bench);
    bench.write(
        "program",
        "env > seen.new; mv seen.new seen; exec sleep 600",
    );
    let words = bench.lone_node("gw-1").replacen("node ", "run ", 1);
    let mut site = manager.start_service(&bench, &format!("{words} -- sh program"));
    manager.await_line(|line| line == "READY=1");
    manager.await_line(|line| {
        line.starts_with("STATUS=program runs under election \"default\", fencing token ")
    });
    eventually!(|| bench.path("seen").exists());
    let seen = fs::read_to_string(bench.path("seen")).unwrap();
    seen.assert_contains("MQRAFT_FENCING_TOKEN=");
    seen.assert_lacks(&format!(
        "NOTIFY_SOCKET={}\n",
        bench.path("notify").display()
    ));
    seen.assert_contains("/mqraft-notify-");
    seen.assert_lacks("WATCHDOG_PID");
    site.signal(Signal::TERM);
    manager.await_line(|line| line == "STOPPING=1");
    site.expect_exit(128 + 15);
}

/// Runs a command with stderr as the stream that systemd says leads to the journal.
fn in_journal(bench: &Bench, mut command: Command) -> String {
    let path = bench.path("journal");
    let journal = File::create(&path).expect("a file");
    let stream = journal.metadata().expect("a file of ours");
    let name = format!("{}:{}", stream.dev(), stream.ino());
    let status = command
        .env("JOURNAL_STREAM", name)
        .current_dir(bench.dir.path())
        .stderr(journal)
        .status();
    assert_ne!(status.expect("it runs").code(), Some(0));
    fs::read_to_string(path).expect("text")
}

/// A node that logs a line and cannot go on.
const DOOMED: &str = "node --insecure --id gw-1 --data-dir /dev/null --broker mqtt://127.0.0.1";

#[test]
fn the_journal_gets_levels_and_no_times() {
    let bench = Bench::without_broker();
    let journal = in_journal(&bench, bench.command(DOOMED));
    let lines: Vec<&str> = journal.lines().collect();
    assert!(
        lines[0].starts_with("<6>gw-1: starting mqraft "),
        "{journal}"
    );
    let last = lines.last().unwrap();
    assert!(
        last.starts_with("<3>mqraft: cannot open /dev/null: "),
        "{journal}"
    );

    // Another stream is not the journal.
    let mut command = bench.command(DOOMED);
    command.env("JOURNAL_STREAM", "1:1");
    let log = Answer::of(command, &bench).stderr;
    assert!(
        !log.starts_with('<') && log.contains("  INFO gw-1: starting"),
        "{log}"
    );
}

#[test]
fn logs_are_json_where_a_flag_the_environment_or_the_file_says_so() {
    let bench = Bench::without_broker();
    bench.write("json.toml", "log-format = \"json\"\n");
    let by_flag = bench.command(&format!("{DOOMED} --log-format json"));
    let by_file = bench.command(&format!("{DOOMED} --config json.toml"));
    let mut by_variable = bench.command(DOOMED);
    by_variable.env("MQRAFT_LOG_FORMAT", "json");
    for command in [by_flag, by_file, by_variable] {
        let log = Answer::of(command, &bench).expect_exit(6).stderr;
        let lines: Vec<Value> = log
            .lines()
            .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {log}")))
            .collect();
        assert_eq!(lines[0]["level"], "INFO");
        assert_eq!(lines[0]["fields"]["node"], "gw-1");
        let last = lines.last().unwrap();
        assert_eq!(last["level"], "ERROR");
        assert!(
            last["fields"]["message"]
                .as_str()
                .unwrap()
                .starts_with("cannot open /dev/null: "),
            "{log}"
        );
    }
    let mut overridden = bench.command(&format!("{DOOMED} --log-format text"));
    overridden.env("MQRAFT_LOG_FORMAT", "json");
    let log = Answer::of(overridden, &bench).expect_exit(6).stderr;
    log.assert_contains("INFO gw-1: starting mqraft");
}

/// During a restart, systemd holds the launcher's end of the connection open, and passes it to the next launcher.
#[test]
fn a_launcher_closes_a_connection_that_systemd_holds_open() {
    use std::io::{Read, Write};
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    let bench = Bench::without_broker();
    let (mut node, held) = UnixStream::pair().expect("sockets");
    let launch = || {
        let stdin = OwnedFd::from(held.try_clone().expect("a copy"));
        Answer::of_process(Process::start_with(bench.command("__launch"), |it| {
            it.stdin(stdin)
        }))
    };
    writeln!(node, r#"{{"service":"no such service","examines":true}}"#).expect("a request");
    launch().expect_exit(0);
    node.set_nonblocking(true).expect("a socket");
    node.read_to_end(&mut Vec::new())
        .expect("the end of the stream");
    launch().expect_exit(0);
}
