//! What a service tells other machines and services about its settings: its definition, and the resources that it uses.

use std::ffi::OsString;
use std::time::Duration;

use service::Definition;

use super::args::account::AccountArgs;
use super::args::keys;
use super::settings::Settings;

impl Settings {
    /// Adds the definition and the resources to the candidacy.
    pub(crate) fn described(mut self, account: &AccountArgs, may_differ: &[String]) -> Settings {
        let mut definition = Definition::default();
        for key in keys::compared().filter(|key| !may_differ.iter().any(|it| it == key)) {
            match account.values_of(key) {
                None => definition.set(key, &self.values_of(key), &self.node),
                Some(values) if self.is_child_of_node => definition.set(key, &values, &self.node),
                // A plain `mqraft run` has the user and the variables of its caller.
                Some(_) => {}
            }
        }
        let resources = self.used_resources();
        if let Some(candidacy) = &mut self.candidacy {
            (candidacy.definition, candidacy.resources) = (Some(definition), resources);
        }
        self
    }

    /// The resources that belong to this service alone, as messages name them.
    pub(crate) fn used_resources(&self) -> Vec<String> {
        let addresses = self
            .resources
            .addresses()
            .iter()
            .map(|it| format!("address {}", it.ip));
        let named = |key| {
            self.values_of(key)
                .into_iter()
                .map(move |name| format!("{key} {name}"))
        };
        let directory = self
            .resources
            .directory()
            .map(|dir| format!("directory {}", dir.display()));
        addresses
            .chain(named("unit"))
            .chain(named("container"))
            .chain(directory)
            .collect()
    }

    /// Machines of different versions compare these texts, so their spelling stays.
    fn values_of(&self, key: &str) -> Vec<String> {
        let text = |word: &OsString| word.to_string_lossy().into_owned();
        let millis = |time: Duration| time.as_millis().to_string();
        let files = self.resources.sync_settings();
        let value = match key {
            "command" => Some(match &self.command[..] {
                [shell, flag, line] if shell == "sh" && flag == "-c" => text(line),
                words => words.iter().map(text).collect::<Vec<_>>().join(" "),
            }),
            "unit" => return self.kind.unit.clone(),
            // The engine may differ.
            "container" => self
                .kind
                .container
                .as_ref()
                .and_then(|name| Some(name.rsplit(':').next()?.to_owned())),
            "on-promote" => self.kind.on_promote.as_ref().map(text),
            "on-demote" => self
                .on_demote
                .as_ref()
                .filter(|line| !line.is_empty())
                .map(text),
            "on-demote-failure" => Some(self.blocks_on_failed_demotion.to_string()),
            "on-outage" => Some(self.keeps_running().to_string()),
            "failover" => self.failover.map(millis),
            "sync-dir" => files.map(|_| String::new()),
            "sync-stale" => Some(files.is_some_and(|it| it.accepts_stale).to_string()),
            "address" => {
                return self
                    .resources
                    .addresses()
                    .iter()
                    .map(ToString::to_string)
                    .collect();
            }
            "check" => return self.checks.as_written().0,
            "requires" => return self.checks.as_written().1,
            _ => None,
        };
        value.into_iter().collect()
    }
}

impl AccountArgs {
    /// Only the names of variables are compared. `PATH` may differ like any path.
    fn values_of(&self, key: &str) -> Option<Vec<String>> {
        Some(match key {
            "user" => Vec::from_iter(self.user.clone()),
            "env" => self
                .env
                .iter()
                .map(|(name, _)| name.clone())
                .filter(|name| name != "PATH")
                .collect(),
            "env-file" => self.env_file.iter().map(|_| String::new()).collect(),
            _ => return None,
        })
    }
}
