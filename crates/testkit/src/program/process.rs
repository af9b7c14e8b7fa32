//! A child process that cannot outlive its test, and its output.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::{PATIENCE, TempDir, Text, build_dir, eventually, temp_dir, wait_for};

/// The `mqraft` that Cargo built with the running test or benchmark.
pub fn todays_program() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
        // A test that is started by hand lacks the variable.
        std::env::var_os("CARGO_BIN_EXE_mqraft")
            .map_or_else(|| build_dir().join("mqraft"), PathBuf::from)
    });
    &PROGRAM
}

/// A command that inherits none of the caller's settings.
pub(super) fn clean_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let upper = name.as_encoded_bytes().to_ascii_uppercase();
        if upper.starts_with(b"MQRAFT_") || upper.ends_with(b"_PROXY") {
            command.env_remove(name);
        }
    }
    command.env_remove("RUST_LOG");
    command
}

/// A running program, killed on drop. Its output goes to files, so that it never blocks.
pub struct Process {
    /// The process itself.
    pub child: Child,
    /// The arguments, for messages.
    pub words: String,
    /// Holds the files `stdout` and `stderr`, and is the temporary directory of the process.
    pub out: TempDir,
}

impl Process {
    /// Starts the command in `dir`, which is most often a [`Bench`](super::Bench).
    pub fn start(command: Command, dir: &impl AsRef<Path>) -> Process {
        Process::start_with(command, |command| command.current_dir(dir))
    }

    /// Starts the command. `adjust` may replace the empty stdin and the files for output.
    pub fn start_with(
        mut command: Command,
        adjust: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Process {
        let out = temp_dir();
        let file = |name: &str| File::create(out.path().join(name)).expect("a file for output");
        let words = command.get_args().map(|word| word.to_string_lossy());
        let words = words.collect::<Vec<_>>().join(" ");
        // A process that is killed cannot remove its temporary files.
        if command.get_envs().all(|(name, _)| name != "TMPDIR") {
            command.env("TMPDIR", out.path());
        }
        command.stdin(Stdio::null());
        command.stdout(file("stdout")).stderr(file("stderr"));
        let child = adjust(&mut command).spawn();
        let child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Process { child, words, out }
    }

    /// Whether the process was started with this name.
    pub fn is_called(&self, id: &str) -> bool {
        self.words.contains(&format!("--id {id} "))
    }

    /// Standard output so far.
    pub fn stdout(&self) -> String {
        written_so_far(&self.out.path().join("stdout"))
    }

    /// Standard error so far.
    pub fn log(&self) -> String {
        written_so_far(&self.out.path().join("stderr"))
    }

    /// Waits until the log has these words; false if it never does.
    pub fn await_log(&self, words: &str) -> bool {
        wait_for(PATIENCE, || self.log().contains(words))
    }

    /// Asserts that the log has these words, now or soon.
    #[track_caller]
    pub fn expect_log(&self, words: &str) {
        assert!(self.await_log(words), "no {words:?} in:\n{}", self.log());
    }

    /// Asserts that the log has these words already.
    #[track_caller]
    pub fn assert_logged(&self, words: &str) {
        self.log().assert_contains(words);
    }

    /// Asserts that the log does not have these words so far.
    #[track_caller]
    pub fn assert_not_logged(&self, words: &str) {
        self.log().assert_lacks(words);
    }

    /// Asserts that the condition soon holds, and shows this process's log if it does not.
    #[track_caller]
    pub fn expect_soon(&self, condition: impl FnMut() -> bool) {
        eventually!(condition, "{}: {}", self.words, self.log());
    }

    /// Waits until it logs `words`, and asserts that every program that it started before has ended by then.
    #[track_caller]
    pub fn expect_programs_to_end_before(&self, words: &str) {
        self.expect_log(words);
        let log = self.log();
        let (before, _) = log.split_once(words).expect("it was logged");
        let starts: Vec<&str> = before
            .split("program started, process group ")
            .skip(1)
            .collect();
        assert!(!starts.is_empty(), "{log}");
        for since in starts {
            let pid = since
                .split_whitespace()
                .next()
                .and_then(|it| Pid::from_raw(it.parse().ok()?));
            assert!(is_dead(pid.expect("a pid")), "{log}");
        }
    }

    /// Waits for the end, and asserts the exit code.
    #[track_caller]
    pub fn expect_exit(&mut self, code: i32) {
        let found = self.exit_code();
        assert_eq!(found, Some(code), "{}: {}", self.words, self.log());
    }

    /// Sends a signal, waits for the end, and asserts the exit code.
    #[track_caller]
    pub fn expect_exit_on(&mut self, signal: Signal, code: i32) {
        self.signal(signal);
        self.expect_exit(code);
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Sends SIGKILL, and waits for the end.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Whether the process has ended.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("a child of ours").is_some()
    }

    /// Waits for the end; `None` if a signal ended the process.
    pub fn exit_code(&mut self) -> Option<i32> {
        // Commands that measure a slow link need most of the usual deadline even on a quiet machine.
        let deadline = testsize::sized(3 * PATIENCE, PATIENCE);
        let ended = wait_for(deadline, || self.has_ended());
        assert!(ended, "{} does not end: {}", self.words, self.log());
        self.child.wait().expect("a child of ours").code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A failed test has skipped its own clean-up. Others may rely on what the children do once their parent is dead.
        if std::thread::panicking() && matches!(self.child.try_wait(), Ok(None)) {
            kill_with_descendants(Pid::from_child(&self.child));
        }
        self.kill();
    }
}

fn kill_with_descendants(pid: Pid) {
    // A stopped parent starts no further children.
    let _ = kill_process(pid, Signal::STOP);
    let children = children_of(pid.as_raw_pid().unsigned_abs());
    children.into_iter().for_each(kill_with_descendants);
    let _ = kill_process(pid, Signal::KILL);
}

/// The logs of these processes, one after the other.
pub fn logs_of(processes: &[Process]) -> String {
    processes.iter().map(Process::log).collect()
}

/// Removes the node with this name from the list.
#[track_caller]
pub fn take_node(nodes: &mut Vec<Process>, id: &str) -> Process {
    let at = nodes.iter().position(|node| node.is_called(id));
    nodes.remove(at.expect("a node of this name"))
}

/// The output of a program that may still run. It can end within a character, or hold binary frames.
pub fn written_so_far(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).expect("a file of output")).into_owned()
}

/// Whether a process is gone, or a zombie.
pub fn is_dead(pid: Pid) -> bool {
    match fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())) {
        Ok(stat) => stat
            .rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.starts_with(['Z', 'X'])),
        Err(_) => test_kill_process(pid).is_err(),
    }
}

/// The child processes of `parent`, oldest first.
pub fn children_of(parent: u32) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter();
    let lists = threads.flatten().flatten();
    let lists = lists.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let all: String = lists.collect();
    let pid = |word: &str| Pid::from_raw(word.parse().ok()?);
    all.split_whitespace().filter_map(pid).collect()
}
