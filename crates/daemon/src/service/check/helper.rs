//! The process that runs the shell command of one check, again and again.
//!
//! It adopts the orphans of the command, so it can kill all that the command has started and tell those from the
//! program's processes; also when mqraft has died. Exit codes come to it and not to mqraft, which reaps its children
//! unread.
//!
//! Its stdin is a socket. mqraft writes a line with the timeout in milliseconds, and gets an [`Attempt`] back as a line
//! of JSON.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use host::arguments;
use host::process::{descendants, priority, surroundings};
use raft_over_mqtt::__private::short_line;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use super::leftovers::{Fate, Leftovers};

/// How much of the end of the output is kept, in bytes.
const TAIL: usize = 4096;

/// How much of its last line is told, in characters.
const LAST_LINE: usize = 120;

/// With so many processes left that SIGKILL does not end, as on a dead NFS mount, no more are started.
const MAX_STUCK: usize = 8;

/// The shell takes its line from a variable: on its command line `pgrep -f` would find it.
const LINE_VARIABLE: &str = "_MQRAFT_LINE";

/// The result of one run of the command.
#[derive(Serialize, Deserialize)]
pub(super) struct Attempt {
    /// The error is the reason for the failure.
    pub(super) result: Result<(), String>,
    /// The processes that were left, by name.
    pub(super) left: Option<(Fate, String)>,
}

/// The process between `run` and the command of a check.
#[derive(Args)]
pub struct HelperArgs {
    /// Processes that the command leaves behind may stay.
    #[arg(long)]
    keep: bool,
    /// The working directory of each attempt.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// The line for `sh -c`.
    #[arg(last = true, required = true)]
    line: String,
}

impl HelperArgs {
    /// Returns when mqraft has closed the socket.
    pub fn run(self) -> ExitCode {
        priority::give_up();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let served = runtime.enable_all().build().and_then(|runtime| {
            runtime.block_on(async {
                let mut leftovers = Leftovers::default();
                let served = serve(&self, &mut leftovers).await;
                leftovers.end_all().await;
                served
            })
        });
        served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
    }
}

async fn serve(args: &HelperArgs, leftovers: &mut Leftovers) -> io::Result<()> {
    descendants::adopt_orphans()?;
    let socket = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    let (orders, mut answers) = UnixStream::from_std(socket)?.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut ended_children = signal(SignalKind::child())?;
    loop {
        let order = tokio::select! {
            order = orders.next_line() => order?,
            // `pgrep` and `kill -0` would take a daemon that is not reaped for a living one.
            _ = ended_children.recv() => {
                descendants::reap_orphans(&[]);
                continue;
            }
        };
        let Some(order) = order else { return Ok(()) };
        let timeout = Duration::from_millis(order.parse().map_err(io::Error::other)?);
        let attempt = tokio::select! {
            attempt = attempt(args, timeout, leftovers) => attempt.unwrap_or_else(|error| Attempt {
                result: Err(format!("cannot run it: {error}")),
                left: None,
            }),
            _ = orders.next_line() => {
                leftovers.kill().await;
                return Ok(());
            }
        };
        let answer = serde_json::to_string(&attempt)? + "\n";
        answers.write_all(answer.as_bytes()).await?;
    }
}

async fn attempt(
    args: &HelperArgs,
    timeout: Duration,
    leftovers: &mut Leftovers,
) -> io::Result<Attempt> {
    if let stuck @ MAX_STUCK.. = leftovers.begin_attempt() {
        let why = format!("{stuck} processes of earlier attempts cannot be killed");
        return Err(io::Error::other(why));
    }
    surroundings::try_enter(args.directory.as_deref());
    let (reader, writer) = io::pipe()?;
    let mut output = Output {
        pipe: pipe::Receiver::from_owned_fd(OwnedFd::from(reader))?,
        tail: Vec::new(),
    };
    let mut shell = Command::from(arguments::foreign("sh"))
        .args(["-c", &format!("eval \"${LINE_VARIABLE}\"")])
        .env(LINE_VARIABLE, &args.line)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        // `kill 0` is not to end this process.
        .process_group(0)
        .spawn()?;
    let status = tokio::select! {
        biased;
        status = shell.wait() => Some(status?),
        // It may have ended while this process was held up.
        () = tokio::time::sleep(timeout) => shell.try_wait()?,
        never = async {
            output.follow().await;
            std::future::pending().await
        } => never,
    };
    let result = match status {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(in_words(status)),
        None => Err(format!("no result within {timeout:?}")),
    };
    let result = result.map_err(|what| match output.last_line() {
        Some(last) => format!("{what}: {last}"),
        None => what,
    });
    let fate = match status {
        None => Fate::KilledAtTimeout,
        Some(_) if args.keep => Fate::Kept,
        Some(_) => Fate::KilledUnderClaim,
    };
    let left = leftovers.end_attempt(fate).await;
    if let Some((Fate::Kept, _)) = left {
        // A daemon that writes to a closed pipe would die of SIGPIPE.
        tokio::spawn(async move { output.follow().await });
    }
    Ok(Attempt { result, left })
}

fn in_words(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit code {code}"),
        None => format!("ended by signal {}", status.signal().unwrap_or_default()),
    }
}

/// The command's stdout and stderr.
struct Output {
    pipe: pipe::Receiver,
    tail: Vec<u8>,
}

impl Output {
    /// Reads to the end, so that the command never waits for room.
    async fn follow(&mut self) {
        let mut buffer = [0; TAIL];
        while self.pipe.readable().await.is_ok() {
            match self.pipe.try_read(&mut buffer) {
                Ok(count @ 1..) => self.keep(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => break,
            }
            // Endless output must not keep the timeout waiting.
            tokio::task::yield_now().await;
        }
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL));
    }

    fn last_line(&mut self) -> Option<String> {
        // One read takes all that a pipe holds.
        let mut rest = vec![0; 64 * 1024];
        let count = rustix::io::read(&self.pipe, &mut rest[..]).unwrap_or_default();
        self.keep(&rest[..count]);
        let text = String::from_utf8_lossy(&self.tail);
        let mut lines = text.lines().map(|line| short_line(line, LAST_LINE));
        lines.rfind(|line| !line.is_empty())
    }
}
