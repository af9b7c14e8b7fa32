//! Command lines of the program, run against a real broker.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raft_over_mqtt::{Client, Mqtt};
use serde_json::Value;

use super::process::{Process, clean_command, todays_program};
use crate::{Broker, PATIENCE, TempDir, eventually, temp_dir};

/// The voters of [`Bench::cluster`].
pub const VOTERS: &str = "gw-1,gw-2,gw-3";

/// A directory, most often a broker, and ways to run the program against them.
pub struct Bench {
    /// The broker that the bench owns.
    pub broker: Option<Broker>,
    /// Where clients connect instead: a broker of another kind, or a path to one.
    pub address: Option<String>,
    /// The working directory of all processes.
    pub dir: TempDir,
}

impl Bench {
    /// A bench with a broker of default settings.
    pub fn start() -> Bench {
        Bench::of(Broker::start())
    }

    /// A bench with this broker.
    pub fn of(broker: Broker) -> Bench {
        Bench {
            broker: Some(broker),
            ..Bench::without_broker()
        }
    }

    /// A bench for commands that reach no broker.
    pub fn without_broker() -> Bench {
        Bench {
            broker: None,
            address: None,
            dir: temp_dir(),
        }
    }

    /// A bench with the broker at this URL.
    pub fn at(address: String) -> Bench {
        Bench {
            address: Some(address),
            ..Bench::without_broker()
        }
    }

    /// The broker, to kill or restart it.
    pub fn broker(&mut self) -> &mut Broker {
        self.broker.as_mut().expect("a broker")
    }

    /// The broker, to read its port or its log.
    pub fn mosquitto(&self) -> &Broker {
        self.broker.as_ref().expect("a broker")
    }

    /// The broker's URL.
    pub fn url(&self) -> String {
        let broker = || self.mosquitto().url();
        self.address.clone().unwrap_or_else(broker)
    }

    /// A path in the working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file in the working directory, and returns its path.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, contents).expect("room for a file");
        path
    }

    /// Writes a new cluster key to a file, and returns the file's path.
    pub fn keygen(&self, name: &str) -> String {
        let path = self.path(name).display().to_string();
        self.run_ok(&format!("keygen {path}"));
        path
    }

    /// The flags that name the broker, without a cluster key.
    pub fn insecure(&self) -> String {
        format!("--insecure --broker {}", self.url())
    }

    /// The command line of one of the three [`VOTERS`].
    pub fn node(&self, id: &str, flags: &str) -> String {
        let dir = self.path(id).display().to_string();
        format!("node --id {id} --voters {VOTERS} --data-dir {dir} {flags}")
    }

    /// The command line of the only voter of a cluster.
    pub fn lone_node(&self, id: &str) -> String {
        format!("{} {}", self.lone_node_without_flags(id), self.insecure())
    }

    /// [`Bench::lone_node`] without a broker or a cluster key.
    pub fn lone_node_without_flags(&self, id: &str) -> String {
        let dir = self.path(id).display().to_string();
        format!("node --id {id} --voters {id} --data-dir {dir}")
    }

    /// Starts all three [`VOTERS`].
    pub fn cluster(&self, flags: &str) -> Vec<Process> {
        let start = |id| self.process(&self.node(id, flags));
        VOTERS.split(',').map(start).collect()
    }

    /// Starts all three [`VOTERS`] without a cluster key, and waits for a leader.
    pub fn cluster_with_leader(&self) -> Vec<Process> {
        let nodes = self.cluster(&self.insecure());
        self.await_leader();
        nodes
    }

    /// Starts `gw-1` as the only voter.
    pub fn lone_voter(&self) -> Process {
        self.process(&self.lone_node("gw-1"))
    }

    /// [`Bench::lone_voter`], once it leads.
    pub fn lone_leader(&self) -> Process {
        let node = self.lone_voter();
        self.await_leader();
        node
    }

    /// Starts a node without a cluster key. Its data directory is named after it.
    pub fn launch_node(&self, id: &str, flags: &str) -> Process {
        let dir = self.path(id).display().to_string();
        self.launch(&format!("node --id {id} --data-dir {dir} {flags}"))
    }

    /// Waits for a leader, and returns its name.
    pub fn await_leader(&self) -> String {
        let mut leader = String::new();
        let leads = || {
            let answer = self.ask("leader");
            leader = answer.stdout.trim_end().to_owned();
            answer.code == Some(0)
        };
        eventually!(leads, "no node leads");
        leader
    }

    /// The program with these words, and none of the caller's settings.
    pub fn command(&self, words: &str) -> Command {
        self.command_of(todays_program(), words)
    }

    /// [`Bench::command`] with another build.
    pub fn command_of(&self, program: &Path, words: &str) -> Command {
        let mut command = clean_command(program);
        command.args(words.split_whitespace());
        command
    }

    /// Starts the program with these words.
    pub fn process(&self, words: &str) -> Process {
        Process::start(self.command(words), self)
    }

    /// Runs the program with these words to its end.
    pub fn run(&self, words: &str) -> Answer {
        Answer::of(self.command(words), self)
    }

    /// [`Bench::run`], and asserts exit code 0.
    #[track_caller]
    pub fn run_ok(&self, words: &str) -> Answer {
        self.run(words).expect_exit(0)
    }

    /// [`Bench::process`] with the flags of [`Bench::insecure`].
    pub fn launch(&self, words: &str) -> Process {
        self.process(&self.with_insecure(words))
    }

    /// [`Bench::run`] with the flags of [`Bench::insecure`].
    pub fn ask(&self, words: &str) -> Answer {
        self.run(&self.with_insecure(words))
    }

    /// [`Bench::ask`], and asserts exit code 0.
    #[track_caller]
    pub fn ask_ok(&self, words: &str) -> Answer {
        self.ask(words).expect_exit(0)
    }

    /// Adds the flags at the end, but before the `--` that a program follows.
    fn with_insecure(&self, words: &str) -> String {
        let (own, program) = words.split_at(words.find(" -- ").unwrap_or(words.len()));
        format!("{own} {}{program}", self.insecure())
    }
}

impl AsRef<Path> for Bench {
    fn as_ref(&self) -> &Path {
        self.dir.path()
    }
}

/// Connects to the cluster that [`Bench::insecure`] names.
pub async fn client(url: &str) -> Client {
    let client = Client::connect(
        Mqtt::new(url).expect("a URL"),
        "raft",
        "default",
        None,
        PATIENCE,
    );
    client.await.expect("a broker")
}

/// The output and the exit code of a program that has ended.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names say it all")]
pub struct Answer {
    pub words: String,
    pub stdout: String,
    pub stderr: String,
    pub code: Option<i32>,
}

impl Answer {
    /// Runs the command to its end.
    pub fn of(command: Command, bench: &Bench) -> Answer {
        Answer::of_process(Process::start(command, bench))
    }

    /// Waits for the end of a process.
    pub fn of_process(mut process: Process) -> Answer {
        let code = process.exit_code();
        let text = |name: &str| fs::read_to_string(process.out.path().join(name)).expect("text");
        Answer {
            words: process.words.clone(),
            stdout: text("stdout"),
            stderr: text("stderr"),
            code,
        }
    }

    /// Asserts the exit code.
    #[track_caller]
    pub fn expect_exit(self, code: i32) -> Answer {
        assert_eq!(self.code, Some(code), "{}: {self:?}", self.words);
        self
    }

    /// Asserts the exit code, and that standard error has these words.
    #[track_caller]
    pub fn expect_failure(self, code: i32, words: &str) {
        self.expect_exit(code).assert_stderr_has(words);
    }

    /// Asserts that standard output has these words.
    #[track_caller]
    pub fn assert_stdout_has(&self, words: &str) {
        assert!(self.stdout.contains(words), "no {words:?}: {self:?}");
    }

    /// Asserts that standard error has these words.
    #[track_caller]
    pub fn assert_stderr_has(&self, words: &str) {
        assert!(self.stderr.contains(words), "no {words:?}: {self:?}");
    }

    /// Standard output as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}
