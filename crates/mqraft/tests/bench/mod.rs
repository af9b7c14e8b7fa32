//! Real processes of the program against a real Mosquitto, and what they say.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test program compiles its own copy and uses its share"
)]

pub mod choices;
pub mod http;
pub mod machines;
pub mod page;
pub mod recorded;
#[cfg(target_os = "linux")]
pub mod terminal;
pub mod writer;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use testkit::{Mosquitto, TempDir, wait_for};

/// How long anything may take on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub const VOTERS: &str = "gw-1,gw-2,gw-3";

pub fn todays_program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_mqraft"))
}

/// A directory, most often a broker, and ways to run the program against them.
pub struct Bench {
    pub broker: Option<Mosquitto>,
    /// Where clients connect instead: a broker of another kind, or a path to one.
    pub address: Option<String>,
    pub dir: TempDir,
}

impl Bench {
    pub fn start() -> Bench {
        Bench::of(Mosquitto::start())
    }

    pub fn of(broker: Mosquitto) -> Bench {
        Bench {
            broker: Some(broker),
            address: None,
            dir: testkit::temp_dir(),
        }
    }

    pub fn without_broker() -> Bench {
        Bench {
            broker: None,
            address: None,
            dir: testkit::temp_dir(),
        }
    }

    pub fn at(address: String) -> Bench {
        Bench {
            address: Some(address),
            ..Bench::without_broker()
        }
    }

    pub fn broker(&mut self) -> &mut Mosquitto {
        self.broker.as_mut().expect("a broker")
    }

    pub fn url(&self) -> String {
        let broker = || self.broker.as_ref().expect("a broker").url();
        self.address.clone().unwrap_or_else(broker)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn insecure(&self) -> String {
        format!("--insecure --broker {}", self.url())
    }

    /// One of three voters.
    pub fn node(&self, id: &str, flags: &str) -> String {
        let dir = self.path(id).display().to_string();
        format!("node --id {id} --voters {VOTERS} --data-dir {dir} {flags}")
    }

    /// A cluster of its own.
    pub fn lone_node(&self, id: &str) -> String {
        format!("{} {}", self.lone_node_without_flags(id), self.insecure())
    }

    pub fn lone_node_without_flags(&self, id: &str) -> String {
        let dir = self.path(id).display().to_string();
        format!("node --id {id} --voters {id} --data-dir {dir}")
    }

    pub fn cluster(&self, flags: &str) -> Vec<Process> {
        let start = |id| self.process(&self.node(id, flags));
        VOTERS.split(',').map(start).collect()
    }

    /// The leader, once there is one.
    pub fn await_leader(&self) -> String {
        let mut leader = String::new();
        let leads = || {
            let answer = self.run(&format!("leader {}", self.insecure()));
            leader = answer.stdout.trim_end().to_owned();
            answer.code == Some(0)
        };
        assert!(wait_for(PATIENCE, leads), "no node leads");
        leader
    }

    /// The program with these words, and none of the caller's settings.
    pub fn command(&self, words: &str) -> Command {
        self.command_of(todays_program(), words)
    }

    /// The same of another build.
    pub fn command_of(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"MQRAFT_") {
                command.env_remove(name);
            }
        }
        command
            .env_remove("RUST_LOG")
            .args(words.split_whitespace());
        command
    }

    pub fn process(&self, words: &str) -> Process {
        Process::start(self.command(words), self)
    }

    pub fn run(&self, words: &str) -> Answer {
        Answer::of(self.command(words), self)
    }
}

/// A running program, killed on drop. What it says goes to files, so that it never blocks.
pub struct Process {
    pub child: Child,
    pub words: String,
    pub out: TempDir,
}

impl Process {
    pub fn start(mut command: Command, bench: &Bench) -> Process {
        let out = testkit::temp_dir();
        let file = |name: &str| File::create(out.path().join(name)).expect("a file for output");
        let words: Vec<_> = command
            .get_args()
            .map(|word| word.to_string_lossy())
            .collect();
        let words = words.join(" ");
        command
            .current_dir(bench.dir.path())
            .stdin(Stdio::null())
            .stdout(file("stdout"))
            .stderr(file("stderr"));
        let child = command.spawn().expect("mqraft starts");
        Process { child, words, out }
    }

    pub fn is_called(&self, id: &str) -> bool {
        self.words.contains(&format!("--id {id} "))
    }

    pub fn stdout(&self) -> String {
        written_so_far(&self.out.path().join("stdout"))
    }

    pub fn log(&self) -> String {
        written_so_far(&self.out.path().join("stderr"))
    }

    pub fn await_log(&self, words: &str) -> bool {
        wait_for(PATIENCE, || self.log().contains(words))
    }

    /// What it takes of memory now, and took at most, in KiB.
    pub fn memory(&self) -> (u64, u64) {
        let status = format!("/proc/{}/status", self.child.id());
        let status = fs::read_to_string(status).expect("it runs, on Linux");
        let kib = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name));
            let kib = line.and_then(|line| line.split_whitespace().nth(1));
            kib.and_then(|kib| kib.parse().ok()).expect(name)
        };
        (kib("VmRSS"), kib("VmHWM"))
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Waits for its end; `None` if a signal ended it.
    pub fn exit_code(&mut self) -> Option<i32> {
        let mut status = None;
        let _ = wait_for(PATIENCE, || {
            status = self.child.try_wait().expect("a child of ours");
            status.is_some()
        });
        let status =
            status.unwrap_or_else(|| panic!("{} does not end: {}", self.words, self.log()));
        status.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The output of a program that may still run. It can end within a character, or hold binary frames.
pub fn written_so_far(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).expect("a file of output")).into_owned()
}

/// Dead, or a zombie that does nothing any more.
pub fn is_dead(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    match stat {
        Ok(stat) => stat
            .rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.starts_with(['Z', 'X'])),
        Err(_) => test_kill_process(pid).is_err(),
    }
}

/// What a program that has ended said.
#[derive(Debug)]
pub struct Answer {
    pub words: String,
    pub stdout: String,
    pub stderr: String,
    pub code: Option<i32>,
}

impl Answer {
    pub fn of(command: Command, bench: &Bench) -> Answer {
        let mut process = Process::start(command, bench);
        let code = process.exit_code();
        let text = |name: &str| fs::read_to_string(process.out.path().join(name)).expect("text");
        Answer {
            words: process.words.clone(),
            stdout: text("stdout"),
            stderr: text("stderr"),
            code,
        }
    }

    #[track_caller]
    pub fn expect_exit(self, code: i32) -> Answer {
        assert_eq!(self.code, Some(code), "{}: {self:?}", self.words);
        self
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}
