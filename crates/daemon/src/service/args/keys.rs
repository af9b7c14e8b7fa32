//! The keys of a section `[service.NAME]`, and what mqraft needs to know about each.
//!
//! A key is a flag of [`RunArgs`](super::RunArgs), which parses its value. All other facts about it are in its row here.

use crate::settings::Section;

/// The key of the program and its arguments.
pub const COMMAND: &str = "command";

/// The effect of changing a key while the program is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing: the key only concerns where the service runs.
    Placement,
    /// The checks are replaced.
    Checks,
    /// As `Checks`, but a program with the check `notify` restarts, since it has the time limit in its environment.
    NotifyLimit,
    Restart,
}

/// A row of [`KEYS`].
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The key, as a section spells it.
    pub name: &'static str,
    pub(crate) effect: Effect,
    /// All machines of a service should have the same value. `service::comparison` spells it.
    pub(crate) is_compared: bool,
    /// Whether the key gives the service its own broker login, and thus its own MQTT session.
    pub(crate) is_login: bool,
    /// Its line in `mqraft run -h`, if it is listed there.
    pub summary: Option<&'static str>,
}

use Effect::{Checks, NotifyLimit, Placement, Restart};

/// All keys.
pub const KEYS: &[Key] = &[
    key(COMMAND, Restart).compared(),
    key("unit", Restart)
        .compared()
        .summary("Runs this systemd unit instead of a command"),
    key("container", Restart)
        .compared()
        .summary("Runs this Docker or Podman container instead of a command"),
    key("on-promote", Restart).compared(),
    key("promote-timeout", Restart),
    key("on-demote", Restart).compared(),
    key("on-demote-failure", Restart).compared(),
    key("on-outage", Restart).compared(),
    key("on-event", Restart),
    key("private-output", Restart),
    key("grace", Restart),
    key("ttl", Restart),
    key("failover", Restart)
        .compared()
        .summary("How long the service may be down after its machine fails"),
    key("user", Restart).compared(),
    key("directory", Restart),
    key("env", Restart).compared(),
    key("env-file", Restart).compared(),
    key("allow-unsafe-root", Restart),
    key("priority", Placement).summary("The machine with the highest priority is preferred"),
    key("failback", Placement),
    key("may-differ", Placement),
    key("check", Checks)
        .compared()
        .summary("Health check: a shell command, an http:// or tcp:// URL, or mqtt:TOPIC"),
    key("requires", Checks).compared(),
    key("check-interval", NotifyLimit),
    key("check-timeout", Checks),
    key("check-failures", NotifyLimit),
    key("check-successes", Checks),
    key("check-start", Checks),
    key("address", Restart)
        .compared()
        .summary("IP address that moves with the service"),
    key("sync-dir", Restart)
        .compared()
        .summary("Directory whose files move with the service, up to 32 MiB"),
    key("sync-exclude", Restart),
    key("sync-age", Restart),
    key("sync-stale", Restart).compared(),
    key("username", Restart).login(),
    key("password-file", Restart).login(),
    key("cert", Restart).login(),
    key("key", Restart).login(),
    key("client-id", Restart).login(),
];

const fn key(name: &'static str, effect: Effect) -> Key {
    Key {
        name,
        effect,
        is_compared: false,
        is_login: false,
        summary: None,
    }
}

impl Key {
    /// Looks up a key by its name.
    pub fn find(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.name == name)
    }

    const fn compared(mut self) -> Key {
        self.is_compared = true;
        self
    }

    const fn login(mut self) -> Key {
        self.is_login = true;
        self
    }

    const fn summary(mut self, text: &'static str) -> Key {
        self.summary = Some(text);
        self
    }
}

/// The names of the keys that are compared between machines.
pub(crate) fn compared() -> impl Iterator<Item = &'static str> {
    KEYS.iter().filter(|it| it.is_compared).map(|it| it.name)
}

/// Whether the service has a session of its own at the broker.
pub fn has_own_login(section: &Section) -> bool {
    let mut keys = section.entries.iter().filter_map(|it| Key::find(&it.key));
    keys.any(|key| key.is_login)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::collections::BTreeSet;

    use clap::{Arg, Args, Command};

    use super::*;
    use crate::service::args::RunArgs;
    use crate::settings::NodeFlags;

    /// The flags of `run` that make no sense in a section, and those that mqraft passes to itself.
    const NOT_KEYS: &str = "name node once until-stdin-closes child-of barred examine node-user entered \
        own-session log-buffer section-in relative-sync-dir makes-sync-dir other-user";

    #[test]
    fn each_flag_of_run_has_a_row_and_each_row_a_flag() {
        let names = |command: Command| {
            let flags = command.get_arguments().filter_map(Arg::get_long);
            BTreeSet::from_iter(flags.map(str::to_owned))
        };
        let of_run = names(RunArgs::augment_args(Command::new("run")));
        let of_node = names(NodeFlags::augment_args(Command::new("node")));
        for flag in of_run.difference(&of_node) {
            let is_key = !NOT_KEYS.split_whitespace().any(|other| other == flag);
            assert_eq!(Key::find(flag).is_some(), is_key, "{flag}");
        }
        for key in KEYS {
            assert!(key.name == COMMAND || of_run.contains(key.name), "{key:?}");
        }
    }
}
