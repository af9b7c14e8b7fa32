//! Runs the operator's fence command on a thread of its own.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use status::short_line;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::sys;

/// How long a fence command may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How soon a command is killed after it was cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(5);

/// How long to wait for the last output of a failed command. A process that it left behind may keep the pipe open.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// How much of a line of output is read at a time, in bytes, and how much is logged, in characters.
const LONGEST_LINE: u64 = 4_096;
const LOGGED: usize = 200;

/// The shell prints the exit code itself, since the program around this library may reap children unread.
const SCRIPT: &str = r#"sh -c "$1" >&2; echo $?"#;

static PROCESS_GROUP: AtomicU32 = AtomicU32::new(0);

/// The process group of the fence command that this process ran last, for a program that kills its own children.
#[doc(hidden)]
pub fn fence_process_group() -> Option<u32> {
    Some(PROCESS_GROUP.load(Ordering::SeqCst)).filter(|group| *group != 0)
}

/// `Ok` once the peer is off.
pub(crate) type Outcome = Result<(), Unconfirmed>;

/// Why a command has not confirmed that the peer is off.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unconfirmed {
    Failed(String),
    Cancelled,
}

/// A node's fence command.
pub(crate) struct Fence {
    command: String,
    /// Set to kill the latest command.
    is_cancelled: Arc<AtomicBool>,
    ended: UnboundedSender<Outcome>,
    outcomes: UnboundedReceiver<Outcome>,
}

impl Fence {
    pub(crate) fn new(command: String) -> Fence {
        let (ended, outcomes) = unbounded_channel();
        Fence {
            command,
            is_cancelled: Arc::default(),
            ended,
            outcomes,
        }
    }

    pub(crate) fn begin(&mut self, peer: String, delay: Duration) {
        self.is_cancelled = Arc::default();
        let is_cancelled = Arc::clone(&self.is_cancelled);
        let (command, ended) = (self.command.clone(), self.ended.clone());
        let thread = thread::Builder::new().name("fence".to_owned());
        let begun = thread.spawn(move || {
            let _ = ended.send(run(&command, &peer, delay, TIMEOUT, &is_cancelled));
        });
        if let Err(error) = begun {
            let why = Unconfirmed::Failed(format!("no thread: {error}"));
            let _ = self.ended.send(Err(why));
        }
    }

    /// Kills the command with all its processes, if it still runs.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
    }

    /// Waits for the end of a command; for ever without a fence. Safe to cancel.
    pub(crate) async fn ended(fence: Option<&mut Fence>) -> Option<Outcome> {
        match fence {
            Some(fence) => fence.outcomes.recv().await,
            None => std::future::pending().await,
        }
    }
}

/// A node that has stopped switches nothing off.
impl Drop for Fence {
    fn drop(&mut self) {
        self.cancel();
    }
}

fn run(
    command: &str,
    peer: &str,
    delay: Duration,
    timeout: Duration,
    is_cancelled: &AtomicBool,
) -> Outcome {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", SCRIPT, "fence", command]);
    shell.env("MQRAFT_PEER", peer);
    shell.env("MQRAFT_FENCE_DELAY", delay.as_secs().to_string());
    shell
        .env_remove("MQRAFT_CLUSTER_KEY")
        .env_remove("MQRAFT_PASSWORD");
    shell
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut shell = sys::spawn_group(&mut shell)
        .map_err(|error| Unconfirmed::Failed(format!("/bin/sh cannot be started: {error}")))?;
    PROCESS_GROUP.store(shell.id(), Ordering::SeqCst);
    let outcome = wait(&mut shell, timeout, is_cancelled);
    // It fails if the program around this library has reaped the shell.
    let _ = shell.wait();
    outcome
}

fn wait(shell: &mut Child, timeout: Duration, is_cancelled: &AtomicBool) -> Outcome {
    let (code, output) = (
        last_line(shell.stdout.take()),
        last_line(shell.stderr.take()),
    );
    let until = Instant::now() + timeout;
    let goes_on = || Instant::now() < until && !is_cancelled.load(Ordering::SeqCst);
    let mut printed = code.recv_timeout(CANCEL_POLL);
    while printed == Err(mpsc::RecvTimeoutError::Timeout) && goes_on() {
        printed = code.recv_timeout(CANCEL_POLL);
    }
    let end = match printed.as_deref() {
        Ok("0") => return Ok(()),
        Ok("") | Err(mpsc::RecvTimeoutError::Disconnected) => "it was killed".to_owned(),
        Ok(code) => format!("exit code {code}"),
        Err(mpsc::RecvTimeoutError::Timeout) => {
            let _ = sys::kill_group(shell);
            if is_cancelled.load(Ordering::SeqCst) {
                return Err(Unconfirmed::Cancelled);
            }
            format!("it had not ended after {timeout:?}, and was killed")
        }
    };
    Err(Unconfirmed::Failed(
        match output.recv_timeout(LAST_OUTPUT) {
            Ok(line) if !line.is_empty() => {
                format!("{end}: {}", short_line(&mqtt::input::redact(&line), LOGGED))
            }
            _ => end,
        },
    ))
}

/// Reads a pipe to its end, and sends the last line that is not blank.
fn last_line(pipe: Option<impl Read + Send + 'static>) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    let read = move || {
        let mut pipe = BufReader::new(pipe?);
        let (mut line, mut last) = (Vec::new(), String::new());
        while (&mut pipe)
            .take(LONGEST_LINE)
            .read_until(b'\n', &mut line)
            .ok()?
            > 0
        {
            if !line.trim_ascii().is_empty() {
                last = String::from_utf8_lossy(line.trim_ascii()).into_owned();
            }
            line.clear();
        }
        sender.send(last).ok()
    };
    // Without a thread the sender is dropped, which counts as a failure.
    let _ = thread::Builder::new().spawn(read);
    receiver
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn run(command: &str, peer: &str, timeout: Duration) -> Result<(), String> {
        let delay = Duration::from_secs(7);
        super::run(command, peer, delay, timeout, &AtomicBool::new(false)).map_err(
            |why| match why {
                Unconfirmed::Failed(why) => why,
                Unconfirmed::Cancelled => panic!("it was not cancelled"),
            },
        )
    }

    #[tokio::test]
    async fn a_cancelled_command_ends_and_the_next_one_runs() {
        let mut fence = Fence::new(r#"test "$MQRAFT_PEER" = b || sleep 600"#.to_owned());
        fence.begin("a".to_owned(), Duration::ZERO);
        fence.cancel();
        let outcome = Fence::ended(Some(&mut fence)).await;
        assert_eq!(outcome, Some(Err(Unconfirmed::Cancelled)));
        fence.begin("b".to_owned(), Duration::ZERO);
        assert_eq!(Fence::ended(Some(&mut fence)).await, Some(Ok(())));
    }

    #[test]
    fn a_password_in_the_output_is_hidden() {
        let outcome = run(
            "echo no answer from http://ann:sesame@plug; exit 1",
            "a",
            TIMEOUT,
        );
        assert_eq!(
            outcome.unwrap_err(),
            "exit code 1: no answer from http://ann:<hidden>@plug"
        );
    }

    #[test]
    fn only_exit_code_0_confirms() {
        let cases = [
            (r#"test "$MQRAFT_PEER" = gw-2"#, Ok(())),
            (r#"test "$MQRAFT_FENCE_DELAY" = 7"#, Ok(())),
            ("echo 0; exit 3", Err("exit code 3: 0")),
            (
                "echo no route >&2; echo; false",
                Err("exit code 1: no route"),
            ),
            ("kill -9 0", Err("it was killed")),
            ("sleep 5 &", Ok(())),
        ];
        for (command, expected) in cases {
            let expected = expected.map_err(str::to_owned);
            assert_eq!(run(command, "gw-2", TIMEOUT), expected, "{command}");
        }
    }

    #[test]
    fn a_command_that_hangs_is_killed() {
        let why = run("sleep 600", "gw-2", Duration::from_millis(50)).unwrap_err();
        assert_eq!(why, "it had not ended after 50ms, and was killed");
    }
}
