//! Calls of `systemctl`, `docker` and `podman`.

use std::process::Stdio;

use tokio::process::Command;

use crate::systemd::VARIABLES;

/// Runs a tool to its end, and returns its output. An error has the command and what the tool said.
pub(super) async fn call(tool: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(tool);
    for variable in VARIABLES {
        command.env_remove(variable);
    }
    let command = command.args(arguments).stdin(Stdio::null());
    let output = command.kill_on_drop(true).output().await;
    let output = output.map_err(|error| format!("cannot run {tool}: {error}"))?;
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
