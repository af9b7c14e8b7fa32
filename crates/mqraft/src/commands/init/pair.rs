//! The question of `mqraft init` for two machines: what decides when they no longer hear each other?

use daemon::exit::Failure;
use daemon::settings::Layer;

use crate::commands::question::ask;

const QUESTION: &str = "\
With only two machines, what decides which goes on when the other fails?
  broker  the broker, if it is one process on a third machine, such as Mosquitto on a router
  fence   a command that switches the other machine off, if the brokers run on the two machines
  none    there will be a third machine or a witness, which is the safest
Tiebreaker";

/// Stands for the fence command in the line for the next machine.
const PLACEHOLDER: &str = "COMMAND-THAT-SWITCHES-THE-FIRST-MACHINE-OFF";

/// Refuses a line that was pasted with its placeholder, which would show only when the other machine fails.
pub(super) fn check(layer: &Layer) -> Result<(), Failure> {
    match layer.fence.as_deref() {
        Some(PLACEHOLDER) => Err(Failure::usage(format!(
            "--fence: replace {PLACEHOLDER} by the command that switches the other machine off: docs/pair.md"
        ))),
        _ => Ok(()),
    }
}

/// Asks unless the flags answer it, or name more than two voters.
pub(super) fn complete(layer: &mut Layer) -> Result<(), Failure> {
    let voters = layer
        .expect
        .map_or(layer.voters().len(), |count| count as usize);
    if layer.tiebreaker.is_some() || layer.fence.is_some() || ![0, 2].contains(&voters) {
        return Ok(());
    }
    let recommended = recommended(layer);
    loop {
        let answer = ask(&format!("{QUESTION} (Enter for {recommended})"))?.to_lowercase();
        match if answer.is_empty() {
            recommended
        } else {
            &answer
        } {
            "none" => {}
            "broker" if layer.broker_count() > 1 => {
                eprintln!("The broker decides only if there is one, and several are given.");
                continue;
            }
            "broker" => layer.tiebreaker = Some("broker".to_owned()),
            "fence" => layer.fence = Some(ask("Command that switches the other machine off")?),
            _ => continue,
        }
        return Ok(());
    }
}

/// The broker, unless the URLs show that there is not exactly one on another machine.
fn recommended(layer: &Layer) -> &'static str {
    match layer.broker_count() == 1 && !layer.has_loopback_broker() {
        true => "broker",
        false => "none",
    }
}

/// The fence command for the next machine: the same one if it looks up its peer, otherwise one that has to be replaced.
pub(super) fn fence_for_next(layer: &Layer) -> Option<String> {
    let command = layer.fence.as_ref()?;
    Some(match command.contains("MQRAFT_PEER") {
        true => command.clone(),
        false => PLACEHOLDER.to_owned(),
    })
}
