//! The flags of `mqraft run` for programs that are more than a command, or none. `crate::service::kind` does the work.

use std::ffi::OsString;

use clap::Args;

use crate::settings::Span;

/// The longest name of a unit that leaves room for the name of its guard.
const MAX_UNIT: usize = 230;

/// The container engines, in the order in which they are asked.
pub(crate) const ENGINES: [&str; 2] = ["docker", "podman"];

#[derive(Args, Clone, Default)]
pub struct KindArgs {
    /// Shell command that runs before each start of the program. If it fails, the start has failed. Each run is
    /// later followed by --on-demote. Without a program, the two commands can switch a warm standby on and off.
    #[arg(long, value_name = "CMD", allow_hyphen_values = true)]
    pub(crate) on_promote: Option<OsString>,
    /// Time after which --on-promote counts as failed [default: 1m]
    #[arg(long, value_name = "TIME", requires = "on_promote")]
    pub(crate) promote_timeout: Option<Span>,
    /// Runs this systemd service in place of a program; systemd ends it even if mqraft is dead. Needs root.
    /// May be repeated: the units start in this order, and stop in reverse.
    #[arg(long, value_name = "NAME", value_parser = unit, conflicts_with = "container")]
    pub(crate) unit: Vec<String>,
    /// Runs this existing container instead of a program: NAME, docker:NAME or podman:NAME. The container keeps
    /// running if both mqraft and its watchdog are killed.
    #[arg(long, value_name = "NAME", value_parser = container)]
    pub(crate) container: Option<String>,
}

#[cfg(target_os = "linux")]
impl KindArgs {
    /// Whether what runs is no process below the watchdog, so that only the demotion can end it.
    pub(crate) fn is_outside(&self) -> bool {
        !self.unit.is_empty() || self.container.is_some()
    }

    /// Whether each run ends with the demotion, and not only the last one under a claim.
    pub(crate) fn demotes_each_run(&self) -> bool {
        self.is_outside() || self.on_promote.is_some()
    }
}

/// The full name of a service of systemd. No pattern, and nothing that a unit file would take for syntax.
fn unit(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    let stem = name.trim_suffix(".service");
    let others = [
        "socket", "timer", "target", "mount", "path", "scope", "slice",
    ];
    if stem.is_empty()
        || stem.starts_with('-')
        || name.len() > MAX_UNIT
        || !name.chars().all(is_allowed)
    {
        Err("write the name of one unit, as in mosquitto or mosquitto.service".to_owned())
    } else if stem.ends_with('@') {
        Err(format!(
            "this is a template: name an instance, as in {stem}main"
        ))
    } else if name
        .rsplit_once('.')
        .is_some_and(|(_, kind)| others.contains(&kind))
    {
        Err("only a service can be ended in time: name a .service".to_owned())
    } else {
        Ok(format!("{stem}.service"))
    }
}

/// A container's name by the rules of both engines, with or without an engine.
fn container(text: &str) -> Result<String, String> {
    let (engine, name) = text.split_once(':').unwrap_or((ENGINES[0], text));
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_name =
        name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed);
    match is_name && ENGINES.contains(&engine) {
        true => Ok(text.to_owned()),
        false => Err(
            "write the name of an existing container, not of an image: NAME, docker:NAME or podman:NAME".to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_one_service_or_container_is_taken() {
        assert_eq!(unit("door").unwrap(), "door.service");
        assert_eq!(unit("door@a.b.service").unwrap(), "door@a.b.service");
        for wrong in [
            "",
            "-a",
            "door*",
            "a b",
            "a\nb",
            "a%i",
            "../a",
            "door@",
            "door.timer",
        ] {
            assert!(unit(wrong).is_err(), "{wrong}");
        }
        assert!(container("door_1").is_ok() && container("podman:door").is_ok());
        for wrong in ["", "--all", "docker:", "nginx:latest", "a/b"] {
            assert!(container(wrong).is_err(), "{wrong}");
        }
    }
}
