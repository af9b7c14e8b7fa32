//! mqraft's side of a check that is a shell command: `helper.rs` runs it.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Pid;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use crate::process::descendants;
use crate::process::reexec::{CHECK, OWN_PROGRAM};
use crate::systemd::VARIABLES;

/// How long after the timeout the helper may answer: on a busy machine it has to start first.
const PATIENCE: Duration = Duration::from_secs(5);

/// The variables that a command gets beside those of this process.
pub(crate) type Environment = Vec<(&'static str, String)>;

/// Dropped, the helper kills what runs of the command, and ends.
pub(super) struct Shell {
    line: String,
    environment: Environment,
    helper: Option<BufReader<UnixStream>>,
}

impl Shell {
    pub(super) fn new(line: String, environment: Environment) -> Shell {
        Shell {
            line,
            environment,
            helper: None,
        }
    }

    /// Runs the command once. The error is the reason for the failure.
    pub(super) async fn attempt(&mut self, timeout: Duration) -> Result<(), String> {
        let mut answer = self.ask(timeout).await;
        // A helper that was killed says nothing of the program.
        if answer.is_err() {
            answer = self.ask(timeout).await;
        }
        match answer {
            Ok(reason) if reason.is_empty() => Ok(()),
            Ok(reason) => Err(reason),
            Err(error) => Err(format!("cannot run it: {error}")),
        }
    }

    async fn ask(&mut self, timeout: Duration) -> io::Result<String> {
        let mut helper = match self.helper.take() {
            Some(helper) => helper,
            None => BufReader::new(self.start()?),
        };
        let order = format!("{}\n", timeout.as_millis());
        helper.write_all(order.as_bytes()).await?;
        let mut answer = String::new();
        let patience = timeout.saturating_add(PATIENCE);
        tokio::time::timeout(patience, helper.read_line(&mut answer)).await??;
        if answer.pop() != Some('\n') {
            return Err(io::Error::other("its helper process has ended"));
        }
        self.helper = Some(helper);
        Ok(answer)
    }

    /// The helper is reaped with the orphans.
    fn start(&self) -> io::Result<UnixStream> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut helper = Command::new(OWN_PROGRAM);
        for variable in VARIABLES {
            helper.env_remove(variable);
        }
        let helper = helper
            .arg0("mqraft")
            .args([CHECK, "--", &self.line])
            .envs(self.environment.iter().cloned())
            // What the terminal sends is for mqraft.
            .process_group(0)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::null())
            .spawn()?;
        descendants::helpers().push(Pid::from_child(&helper));
        UnixStream::from_std(ours)
    }
}
