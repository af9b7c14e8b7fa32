//! mqraft's side of a check that is a shell command: `helper.rs` runs it.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use host::process::reexec::CHECK;
use host::process::surroundings::Surroundings;
use host::process::{SYSTEMD_VARIABLES, descendants};
use host::{arguments, procfs};
use rustix::process::{Pid, getppid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use super::helper::Attempt;
use super::leftovers::{Fate, MAX_KEPT};
use super::spec::{Spec, Subject};

/// How long after the timeout the helper may answer: on a busy machine it has to start first.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often it is logged that a command keeps leaving processes.
const LOG_INTERVAL: Duration = Duration::from_mins(10);

/// The variables that a command gets beside those of this process.
pub(crate) type Environment = Vec<(&'static str, String)>;

/// Dropped, the helper kills what runs of the command, and ends.
pub(crate) struct Shell {
    /// As the log names the check.
    name: String,
    subject: Subject,
    logged: HashMap<Fate, Instant>,
    line: String,
    environment: Environment,
    surroundings: Surroundings,
    helper: Option<BufReader<UnixStream>>,
}

impl Shell {
    pub(super) fn new(
        name: String,
        subject: Subject,
        line: String,
        environment: Environment,
    ) -> Shell {
        Shell {
            name,
            subject,
            logged: HashMap::new(),
            line,
            environment,
            surroundings: Surroundings::current().clone(),
            helper: None,
        }
    }

    /// For a command that is no check. The processes that it leaves stay until this is dropped.
    pub(crate) fn of_hook(line: String, environment: Environment) -> Shell {
        Shell::new(String::new(), Subject::Machine, line, environment)
    }

    /// As [`Shell::attempt`], without a second try and without a log. Returns whether the command has left processes.
    pub(crate) async fn run_once(&mut self, timeout: Duration) -> Result<bool, String> {
        let answer = self.ask(timeout).await;
        let Attempt { result, left } = answer.map_err(|error| format!("cannot run it: {error}"))?;
        result.map(|()| left.is_some())
    }

    /// Runs the command once. The error is the reason for the failure.
    pub(super) async fn attempt(&mut self, timeout: Duration) -> Result<(), String> {
        let mut answer = self.ask(timeout).await;
        // A helper that was killed says nothing of the program.
        if answer.is_err() {
            answer = self.ask(timeout).await;
        }
        let Attempt { result, left } = answer.map_err(|error| format!("cannot run it: {error}"))?;
        if let Some((fate, processes)) = left {
            self.log(fate, &processes);
        }
        result
    }

    fn log(&mut self, fate: Fate, processes: &str) {
        let name = &self.name;
        if self
            .logged
            .get(&fate)
            .is_some_and(|at| at.elapsed() < LOG_INTERVAL)
        {
            return tracing::debug!("{name} has again left {processes}");
        }
        self.logged.insert(fate, Instant::now());
        match fate {
            Fate::Kept => tracing::info!(
                "{name} has started {processes}, which may stay while this machine offers the service"
            ),
            Fate::KilledAtTimeout => tracing::warn!(
                "{name} took too long, killed {processes}: if it needs longer, set --check-timeout"
            ),
            Fate::KilledUnderClaim => tracing::warn!(
                "{name} has left processes that could outlast the claim, killed {processes}: let the check fail, so that mqraft restarts the program, or start a daemon of all machines from --requires"
            ),
            Fate::KilledAsTooMany => tracing::warn!(
                "{name} has left more than {MAX_KEPT} processes, killed {processes}: let the command wait for them"
            ),
        }
    }

    async fn ask(&mut self, timeout: Duration) -> io::Result<Attempt> {
        // A check of the program keeps the variables that the program was started with.
        let current = Surroundings::current().clone();
        if matches!(self.subject, Subject::Machine) && self.surroundings != current {
            (self.surroundings, self.helper) = (current, None);
        }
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
        Ok(serde_json::from_str(&answer)?)
    }

    /// The helper is reaped with the orphans.
    fn start(&self) -> io::Result<UnixStream> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut words = vec![OsString::from(CHECK)];
        words.extend(matches!(self.subject, Subject::Machine).then(|| "--keep".into()));
        words.extend(self.surroundings.directory_flag());
        words.extend(["--".into(), self.line.clone().into()]);
        let mut helper = arguments::hidden(&words);
        self.surroundings.set_variables(&mut helper);
        for variable in SYSTEMD_VARIABLES {
            helper.env_remove(variable);
        }
        let helper = helper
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

/// Warns if a line searches command lines, and stands on that of `sudo` or another process that has started this one.
pub(super) fn warn_of_ancestors(spec: &Spec, line: &str) {
    let parent = |pid: &Pid| procfs::pid_of(procfs::stat(*pid).ok()??.ppid);
    let shows_line = |pid: &Pid| {
        let words = procfs::command_line(*pid).unwrap_or_default();
        words
            .iter()
            .any(|word| word.to_string_lossy().contains(line))
    };
    if searches_command_lines(line)
        && let Some(pid) = std::iter::successors(getppid(), parent).find(shows_line)
    {
        let name = procfs::name(pid).unwrap_or_default();
        tracing::warn!(
            "{spec} may always find process {pid} {name:?}, which has mqraft's arguments on its command line: use `pgrep -x`, begin the pattern with ^, or put the service in a configuration file"
        );
    }
}

fn searches_command_lines(line: &str) -> bool {
    let words = || line.split(|c: char| c.is_whitespace() || "/(`;|&".contains(c));
    let has = |program| words().any(|word| word == program);
    let is_full = words().any(|word| word.starts_with('-') && word.contains('f'));
    !line.contains('^') && (has("ps") && has("grep") || is_full && (has("pgrep") || has("pkill")))
}
