//! `mqraft service add`: a section at the end of this machine's configuration. The section never goes through the cluster.

use std::path::Path;
use std::sync::LazyLock;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use daemon::exit::{Exit, Failure};
use daemon::service::config::{self, Definition};
use daemon::settings::{Layer, places};
use raft_over_mqtt::__private::input;
use serde_json::json;

use super::init::paths::for_shell;
use super::init::section::text_of;
use super::prompt::{self, SearchPath};
use super::service_choice;
use super::service_file::{ConfigFile, with_next};
use crate::context::Context;
use crate::output;

/// The flags of `mqraft run` that are keys.
pub(super) static FLAGS: LazyLock<Vec<Arg>> = LazyLock::new(config::key_flags);

/// The key that the commands for the other machines omit, since equal priorities would prefer no machine.
pub(super) const PRIORITY: &str = "priority";

/// Adds a service to this machine's configuration file, checks and reloads the file, and prints the command for the
/// other machines.
#[derive(Args)]
pub(crate) struct AddArgs {
    /// The service.
    name: String,
    #[command(flatten)]
    keys: Keys,
    /// The program and its arguments.
    #[arg(last = true, value_name = "CMD")]
    command: Vec<String>,
}

/// A flag for each key of a section. The values stay text, and are checked as the file's are.
/// The flag says whether `--sync-dir` was given as a relative path.
struct Keys(Vec<(String, String)>, bool);

impl Args for Keys {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(|flag| {
            // Only what the flag says of itself: its relations name flags that are no keys.
            let own = Arg::new(flag.get_id())
                .long(key_of(flag))
                .help(flag.get_help().cloned().unwrap_or_default())
                .action(flag.get_action().clone());
            match flag.get_action().takes_values() {
                true => own.value_names(flag.get_value_names().unwrap_or_default()),
                false => own,
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Keys::augment_args(command)
    }
}

fn key_of(flag: &'static Arg) -> &'static str {
    flag.get_long().unwrap_or_default()
}

/// A path becomes absolute, since those of the file are relative to the file.
pub(super) fn with_full_path(flag: &Arg, value: &str) -> String {
    let path = std::path::absolute(value)
        .ok()
        .filter(|_| config::is_path(flag));
    path.map_or(value.to_owned(), |it| it.display().to_string())
}

impl FromArgMatches for Keys {
    /// In the order of the command line.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Keys, clap::Error> {
        let (mut flags, mut keys) = (Vec::from_iter(&*FLAGS), Vec::new());
        flags.sort_by_key(|flag| matches.index_of(flag.get_id().as_str()));
        for flag in flags {
            let (id, key) = (flag.get_id().as_str(), key_of(flag).to_owned());
            if !flag.get_action().takes_values() {
                keys.extend(matches.get_flag(id).then(|| (key, true.to_string())));
                continue;
            }
            let values = matches.get_many::<String>(id).into_iter().flatten();
            keys.extend(values.map(|value| (key.clone(), with_full_path(flag, value))));
        }
        let sync_dir = matches.try_get_one::<String>("sync_dir").ok().flatten();
        Ok(Keys(
            keys,
            sync_dir.is_some_and(|dir| Path::new(dir).is_relative()),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Keys::from_arg_matches(matches)?;
        Ok(())
    }
}

impl AddArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        self.must_be_unambiguous()?;
        self.keep_directory();
        self.keep_search_path();
        let file = ConfigFile::open(context)?;
        let (path, section) = (&file.path, text_of(&self.name, &self.keys.0, &self.command));
        self.must_fit(&file, &section)?;
        must_not_take_broker_address(&file, &self.keys.0)?;
        let mark_added = |is_added| {
            for (_, dir) in self.keys.0.iter().filter(|(key, _)| key == "sync-dir") {
                // The check below reports a directory that cannot be used.
                let _ = raft_over_mqtt::__private::mark_added(
                    &path.with_file_name("").join(dir),
                    is_added,
                );
            }
        };
        mark_added(true);
        let applied = file
            .apply(
                &file.with_section(&section),
                true,
                "the service is not added",
            )
            .await;
        let applied = applied
            .inspect_err(|_| mark_added(false))
            .map_err(|failure| self.with_user_remedy(failure))?;
        let (mut notes, next) = (applied.lines, self.command_line(|key| key != PRIORITY));
        notes.extend(self.surroundings(&file).await);
        notes.extend(self.shared_account());
        notes.extend(service_choice::warning(context, &self.name, applied.is_reloaded).await);
        let text = || {
            let mut lines = vec![format!("added to {}:", path.display())];
            lines.extend(section.lines().map(|line| format!("  {line}")));
            lines.extend(notes.iter().cloned());
            with_next(lines, "On each other machine that may run it:", &next)
        };
        let json = || json!({ "config": path, "section": section, "reloaded": applied.is_reloaded, "notes": notes, "next": next });
        output::answer(context.format, text, json)
    }

    fn value(&self, key: &str) -> Option<&str> {
        let found = self.keys.0.iter().find(|(other, _)| other == key);
        found.map(|(_, value)| value.as_str())
    }

    fn lacks_user(&self) -> bool {
        !self.command.is_empty()
            && ["user", "unit", "container"]
                .iter()
                .all(|key| self.value(key).is_none())
    }

    fn likely_user(&self) -> Option<String> {
        let paths = || {
            self.value("directory")
                .into_iter()
                .chain(self.command.iter().map(String::as_str))
        };
        prompt::user(paths()).or_else(|| {
            paths()
                .any(|path| Path::new(path).starts_with("/root"))
                .then(|| "root".to_owned())
        })
    }

    /// Adds the command with a user, since the node's account often cannot read a person's files.
    fn with_user_remedy(&mut self, mut failure: Failure) -> Failure {
        if let Some(user) = self
            .likely_user()
            .filter(|_| self.lacks_user() && places::is_root())
        {
            self.keys.0.insert(0, ("user".to_owned(), user.clone()));
            failure.message += &format!(
                "\nTo give it the rights of {user}:\n  {}",
                self.command_line(|_| true)
            );
        }
        failure
    }

    /// Says how the node runs the program.
    async fn surroundings(&self, file: &ConfigFile) -> Vec<String> {
        let Some(node) = file.settings().ok().filter(|_| !self.command.is_empty()) else {
            return Vec::new();
        };
        let mut values = config::values_of(&node, &file.path, &self.name).await;
        values
            .retain(|(key, _)| ["user", "directory", "program", "sandbox"].contains(&key.as_str()));
        values.push((
            "variables".to_owned(),
            "none of this shell's, unless `env` or `env-file` sets them".to_owned(),
        ));
        values
            .iter()
            .map(|(key, value)| format!("  {key:9}  {value}"))
            .collect()
    }

    /// Tells the operator of a program that has the node's rights.
    fn shared_account(&self) -> Option<String> {
        let user = self
            .likely_user()
            .map_or("NAME".to_owned(), |user| for_shell(&user));
        let mut remedy = format!("mqraft service set {} user={user}", for_shell(&self.name));
        if let Some(dir) = self.value("sync-dir") {
            remedy = format!("chown -R {user}: {} && {remedy}", for_shell(dir));
        }
        let placeholder = match self.likely_user() {
            Some(_) => "",
            None => " (NAME is the account for the program, which `useradd --system NAME` creates)",
        };
        self.lacks_user().then(|| format!(
            "note: without `user`, the program shares the node's account, so it may be unable to write your files, and can read the cluster key and the broker's login; to prevent that{placeholder}: {remedy}"
        ))
    }

    /// A relative `--sync-dir` could mean a folder here, or one in `--directory`.
    fn must_be_unambiguous(&self) -> Result<(), Failure> {
        match (self.value("directory"), self.value("sync-dir")) {
            (Some(working), Some(synced)) if self.keys.1 => must_lie_in(working, synced),
            _ => Ok(()),
        }
    }

    /// A command that uses the present directory runs there, as it would at the prompt.
    fn keep_directory(&mut self) {
        if self.value("directory").is_none()
            && let Ok(here) = std::env::current_dir()
            && prompt::needs_directory(&self.command, &here)
        {
            self.keys
                .0
                .push(("directory".to_owned(), here.display().to_string()));
        }
    }

    fn keep_search_path(&mut self) {
        let sets_path = |text: &str| {
            text.lines().any(|it| {
                it.trim_start()
                    .trim_start_matches("export ")
                    .starts_with("PATH=")
            })
        };
        let has_own = self.keys.0.iter().any(|(key, value)| match key.as_str() {
            "env" => sets_path(value),
            "env-file" => {
                Path::new(value).is_file()
                    && input::read_text(value.as_ref()).is_ok_and(|text| sets_path(&text))
            }
            _ => false,
        });
        if !has_own && let Some(path) = SearchPath::of_shell().carry_over(&mut self.command) {
            self.keys.0.push(("env".to_owned(), format!("PATH={path}")));
        }
    }

    /// Fails for a name that is taken, and for a mistake that shows in the section alone.
    fn must_fit(&self, file: &ConfigFile, section: &str) -> Result<(), Failure> {
        let node = file.settings()?;
        if let Some(old) = node.services.iter().find(|it| it.name == self.name) {
            let (name, file, line) = (&self.name, file.path.display(), old.line);
            return Err(Failure::new(
                Exit::Negative,
                format!(
                    "service {name:?} is in {file} already, at line {line}: change it with `mqraft service set`"
                ),
            ));
        }
        for new in Layer::from_toml(section).map_err(Failure::usage)?.services {
            Definition::of(&new, Path::new("/"), &node)
                .map_err(|it| Failure::usage(it.without_line()))?;
        }
        Ok(())
    }

    fn command_line(&self, has_key: impl Fn(&str) -> bool) -> String {
        let mut words = Vec::from(["mqraft", "service", "add", &self.name].map(str::to_owned));
        for (key, value) in self.keys.0.iter().filter(|(key, _)| has_key(key)) {
            match value.starts_with('-') {
                _ if config::is_switch(key) => words.push(format!("--{key}")),
                true => words.push(format!("--{key}={value}")),
                false => words.extend([format!("--{key}"), value.clone()]),
            }
        }
        words.extend((!self.command.is_empty()).then(|| "--".to_owned()));
        Vec::from_iter(
            words
                .iter()
                .chain(&self.command)
                .map(|word| for_shell(word)),
        )
        .join(" ")
    }
}

/// Refuses a `sync-dir` that was given as a relative path, and does not lead into the program's directory.
pub(super) fn must_lie_in(working: &str, synced: &str) -> Result<(), Failure> {
    match Path::new(synced).starts_with(working) {
        true => Ok(()),
        false => Err(Failure::usage(format!(
            "a relative `sync-dir` means {synced} here, and not a folder in the program's directory {working}: write the full path"
        ))),
    }
}

/// Refuses the broker's address as a floating one: the machine that took it would cut all nodes off from the broker.
pub(super) fn must_not_take_broker_address(
    file: &ConfigFile,
    keys: &[(String, String)],
) -> Result<(), Failure> {
    let addresses = keys.iter().filter(|(key, _)| key == "address");
    let mut ips = addresses.filter_map(|(_, value)| {
        value
            .trim()
            .split(['/', '@', '%', ' '])
            .next()?
            .parse()
            .ok()
    });
    // `service set` may be repairing a file that cannot be read yet.
    let node = file.settings().unwrap_or_default();
    match ips.find(|ip| node.has_all_brokers_at(*ip)) {
        Some(ip) => Err(Failure::usage(format!(
            "{ip} is the address of the broker, which no node could reach any more: give the service a free address"
        ))),
        None => Ok(()),
    }
}
