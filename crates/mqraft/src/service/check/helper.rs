//! The process that runs the shell command of one check, again and again.
//!
//! It adopts the orphans of the command, so it can kill all that the command has started and tell those from the
//! program's processes; also when mqraft has died. Exit codes come to it and not to mqraft, which reaps its children
//! unread.
//!
//! Its stdin is a socket. mqraft writes a line with the timeout in milliseconds, and gets a line back: an empty one if
//! the command has passed, otherwise the reason.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use raft_over_mqtt::short_line;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::process::Command;

use crate::process::descendants;

/// How much of the end of the output is kept, in bytes.
const TAIL: usize = 4096;

/// How much of its last line is told, in characters.
const LAST_LINE: usize = 120;

/// With so many processes left that SIGKILL does not end, as on a dead NFS mount, no more are started.
const MAX_STUCK: usize = 8;

/// How often, and at what interval, to look whether killed processes have ended.
const LOOKS: usize = 10;
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// The process between `run` and the command of a check.
#[derive(Args)]
pub(crate) struct HelperArgs {
    /// The line for `sh -c`.
    #[arg(last = true, required = true)]
    line: String,
}

impl HelperArgs {
    /// Returns when mqraft has closed the socket.
    pub(crate) fn run(self) -> ExitCode {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let served = runtime.enable_all().build().and_then(|runtime| {
            runtime.block_on(async {
                let served = serve(&self.line).await;
                kill_all().await;
                served
            })
        });
        served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
    }
}

async fn serve(line: &str) -> io::Result<()> {
    descendants::adopt_orphans()?;
    let socket = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    let (orders, mut answers) = UnixStream::from_std(socket)?.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut stuck = 0;
    while let Some(order) = orders.next_line().await? {
        let timeout = Duration::from_millis(order.parse().map_err(io::Error::other)?);
        let reason = if stuck >= MAX_STUCK {
            format!("{stuck} processes of earlier attempts cannot be killed")
        } else {
            tokio::select! {
                reason = attempt(line, timeout) => {
                    reason.unwrap_or_else(|error| format!("cannot run it: {error}"))
                }
                _ = orders.next_line() => break,
            }
        };
        stuck = kill_all().await;
        answers.write_all(format!("{reason}\n").as_bytes()).await?;
    }
    Ok(())
}

/// The reason for the failure; empty if there is none.
async fn attempt(line: &str, timeout: Duration) -> io::Result<String> {
    let (reader, writer) = io::pipe()?;
    let mut output = Output {
        pipe: pipe::Receiver::from_owned_fd(OwnedFd::from(reader))?,
        tail: Vec::new(),
    };
    let mut shell = Command::new("sh")
        .args(["-c", line])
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
        never = output.follow() => never,
    };
    let what = match status {
        Some(status) if status.success() => return Ok(String::new()),
        Some(status) => in_words(status),
        None => format!("no result within {timeout:?}"),
    };
    Ok(match output.last_line() {
        Some(last) => format!("{what}: {last}"),
        None => what,
    })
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
    /// Reads, so that the command never waits for room.
    async fn follow<T>(&mut self) -> T {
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
        std::future::pending().await
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL));
    }

    fn last_line(mut self) -> Option<String> {
        // One read takes all that a pipe holds.
        let mut rest = vec![0; 64 * 1024];
        let count = rustix::io::read(&self.pipe, &mut rest[..]).unwrap_or_default();
        self.keep(&rest[..count]);
        let text = String::from_utf8_lossy(&self.tail);
        let mut lines = text.lines().map(|line| short_line(line, LAST_LINE));
        lines.rfind(|line| !line.is_empty())
    }
}

/// Kills all descendants, and returns how many children have not ended.
async fn kill_all() -> usize {
    let mut left = 0;
    for _ in 0..LOOKS {
        descendants::reap_orphans(&[]);
        let children = descendants::children().unwrap_or_default();
        left = children.len();
        if left == 0 {
            break;
        }
        descendants::kill_with_descendants(&children);
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    left
}
