//! Running the operator's fence command, on a thread of its own.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use service::short_line;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// How long a fence command may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long the last output of a command that failed is waited for: a process that it left may keep the pipe open.
const LAST_OUTPUT: Duration = Duration::from_millis(100);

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

/// `Ok` once the peer is off, otherwise the reason.
pub(crate) type Outcome = Result<(), String>;

/// A node's fence command.
pub(crate) struct Fence {
    command: String,
    ended: UnboundedSender<Outcome>,
    outcomes: UnboundedReceiver<Outcome>,
}

impl Fence {
    pub(crate) fn new(command: String) -> Fence {
        let (ended, outcomes) = unbounded_channel();
        Fence {
            command,
            ended,
            outcomes,
        }
    }

    pub(crate) fn begin(&self, peer: String) {
        let (command, ended) = (self.command.clone(), self.ended.clone());
        let thread = thread::Builder::new().name("fence".to_owned());
        let begun = thread.spawn(move || drop(ended.send(run(&command, &peer, TIMEOUT))));
        if let Err(error) = begun {
            let _ = self.ended.send(Err(format!("no thread: {error}")));
        }
    }

    /// Waits for the end of a command; for ever without a fence. Safe to cancel.
    pub(crate) async fn ended(fence: Option<&mut Fence>) -> Option<Outcome> {
        match fence {
            Some(fence) => fence.outcomes.recv().await,
            None => std::future::pending().await,
        }
    }
}

fn run(command: &str, peer: &str, timeout: Duration) -> Outcome {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", SCRIPT, "fence", command]);
    shell.env("MQRAFT_PEER", peer).process_group(0);
    shell
        .env_remove("MQRAFT_CLUSTER_KEY")
        .env_remove("MQRAFT_PASSWORD");
    shell
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut shell = shell
        .spawn()
        .map_err(|error| format!("/bin/sh cannot be started: {error}"))?;
    PROCESS_GROUP.store(shell.id(), Ordering::SeqCst);
    let outcome = wait(&mut shell, timeout);
    // It fails if the program around this library has reaped the shell.
    let _ = shell.wait();
    outcome
}

fn wait(shell: &mut Child, timeout: Duration) -> Outcome {
    let (code, output) = (
        last_line(shell.stdout.take()),
        last_line(shell.stderr.take()),
    );
    let end = match code.recv_timeout(timeout).as_deref() {
        Ok("0") => return Ok(()),
        Ok("") | Err(mpsc::RecvTimeoutError::Disconnected) => "it was killed".to_owned(),
        Ok(code) => format!("exit code {code}"),
        Err(mpsc::RecvTimeoutError::Timeout) => {
            let _ = kill_process_group(Pid::from_child(shell), Signal::KILL);
            format!("it had not ended after {timeout:?}, and was killed")
        }
    };
    match output.recv_timeout(LAST_OUTPUT) {
        Ok(line) if !line.is_empty() => Err(format!(
            "{end}: {}",
            short_line(&mqtt::input::redact(&line), LOGGED)
        )),
        _ => Err(end),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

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
