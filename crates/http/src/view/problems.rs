//! The problems of the verdict, as the page shows them.

use raft_over_mqtt::admin::{ClusterVerdict, Problem};
use serde_json::{Value, json};

/// `doctor` is the command that examines the brokers, if none is reachable.
pub(super) fn json(verdict: &ClusterVerdict, doctor: Option<&str>) -> Value {
    let item = |Problem { summary, remedy }: &Problem| {
        let command = doctor.or_else(|| final_command(remedy));
        json!({ "text": summary, "remedy": remedy, "command": command })
    };
    verdict.problems.iter().map(item).collect()
}

/// The command with which a remedy ends. The page offers to copy it.
fn final_command(remedy: &str) -> Option<&str> {
    let (_, command) = remedy.strip_suffix('`')?.rsplit_once('`')?;
    command.starts_with("mqraft ").then_some(command)
}
