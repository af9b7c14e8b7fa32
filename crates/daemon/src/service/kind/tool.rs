//! Calls of `systemctl`, `docker` and `podman`, and messages about them.

use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Output, Stdio};
use std::time::Duration;

use host::process::SYSTEMD_VARIABLES;
use host::process::descendants::Awaited;
use rustix::process::{Pid, Signal};
use tokio::process::Command;

/// How long an answer may take that needs no work.
const ANSWER_TIME: Duration = Duration::from_secs(4);

/// As [`call`], for a question: an engine that hangs is an error.
pub(super) async fn ask(tool: &str, arguments: &[&str]) -> Result<String, String> {
    let answer = tokio::time::timeout(ANSWER_TIME, call(tool, arguments)).await;
    answer.unwrap_or_else(|_| Err(format!("{tool} has not answered within {ANSWER_TIME:?}")))
}

/// Runs a tool to its end, and returns its output. An error has the command and what the tool said.
pub(super) async fn call(tool: &str, arguments: &[&str]) -> Result<String, String> {
    let failed = |error| format!("cannot run {tool}: {error}");
    let mut output = run(tool, arguments).await.map_err(failed)?;
    // A service manager and the watchdog may both send SIGTERM. The second one must not cut a stop short.
    if output.status.signal() == Some(Signal::TERM.as_raw()) && arguments.first() != Some(&"start")
    {
        output = run(tool, arguments).await.map_err(failed)?;
    }
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    let why = match said.is_empty() {
        true => output.status.to_string(),
        false => said,
    };
    let verbs = arguments.iter().take_while(|word| !word.starts_with('-'));
    let verbs: Vec<&str> = verbs.copied().collect();
    Err(format!("`{tool} {}` failed: {why}", verbs.join(" ")))
}

async fn run(tool: &str, arguments: &[&str]) -> io::Result<Output> {
    let mut command = Command::new(tool);
    for variable in SYSTEMD_VARIABLES {
        command.env_remove(variable);
    }
    command
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let _awaited = child
        .id()
        .and_then(|id| Pid::from_raw(id.try_into().ok()?))
        .map(Awaited::new);
    child.wait_with_output().await
}

/// The hidden commands have no log of their own.
pub(crate) fn log_line(words: &str) {
    if tracing::dispatcher::has_been_set() {
        return tracing::warn!("{words}");
    }
    let name = std::env::var("MQRAFT_NAME").unwrap_or_default();
    let line = format!("mqraft: service {name}: {words}\n");
    let _ = io::stderr().write_all(host::escape::lines(&line).as_bytes());
}
