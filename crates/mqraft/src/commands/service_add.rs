//! `mqraft service add`: a section at the end of this machine's configuration. The section never goes through the cluster.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::LazyLock;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use serde_json::json;

use super::init::paths::{cannot, for_shell};
use super::init::section::text_of;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{self, printable};
use crate::service::config::reload::{self, Target};
use crate::service::config::{self, Definition};
use crate::settings::{self, Layer, Reader};

/// The flags of `mqraft run` that are keys. Each takes a value.
static FLAGS: LazyLock<Vec<Arg>> = LazyLock::new(config::key_flags);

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
struct Keys(Vec<(String, String)>);

impl Args for Keys {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(|flag| {
            // Only what the flag says of itself: its relations name flags that are no keys.
            Arg::new(flag.get_id())
                .long(key_of(flag))
                .help(flag.get_help().cloned().unwrap_or_default())
                .value_names(flag.get_value_names().unwrap_or_default())
                .action(flag.get_action().clone())
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Keys::augment_args(command)
    }
}

fn key_of(flag: &'static Arg) -> &'static str {
    flag.get_long().unwrap_or_default()
}

impl FromArgMatches for Keys {
    /// In the order of the command line. Paths become absolute, since those of the file are relative to the file.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Keys, clap::Error> {
        let (mut flags, mut keys) = (Vec::from_iter(&*FLAGS), Vec::new());
        flags.sort_by_key(|flag| matches.index_of(flag.get_id().as_str()));
        for flag in flags {
            for value in matches
                .get_many::<String>(flag.get_id().as_str())
                .into_iter()
                .flatten()
            {
                let path = std::path::absolute(value)
                    .ok()
                    .filter(|_| config::is_path(flag));
                keys.push((
                    key_of(flag).to_owned(),
                    path.map_or(value.clone(), |it| it.display().to_string()),
                ));
            }
        }
        Ok(Keys(keys))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Keys::from_arg_matches(matches)?;
        Ok(())
    }
}

impl AddArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        self.keep_directory();
        let path = settings::config_path(context.config.clone())?;
        let section = text_of(&self.name, &self.keys.0, &self.command);
        let changes = self.add(&path, &section).await?;
        let next = self.for_other_machines();
        let text = || {
            let file = path.display();
            let mut lines = vec![format!("added to {file}:")];
            lines.extend(section.lines().map(|line| format!("  {line}")));
            lines.extend(changes.clone().unwrap_or(vec![format!(
                "no node runs with {file}: the service begins with the node"
            )]));
            lines.extend([
                String::new(),
                "On each other machine that may run it:".to_owned(),
            ]);
            // A shell would not read an escaped line break as one.
            lines.extend(format!("  {next}").split('\n').map(str::to_owned));
            Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
        };
        let json = || json!({ "config": path, "section": section, "reloaded": changes.is_some(), "next": next });
        output::answer(context.format, text, json)
    }

    /// A command that names a file of the present directory runs there, as it would at the prompt.
    fn keep_directory(&mut self) {
        let is_here = |(at, word): (usize, &String)| {
            let path = Path::new(word);
            (at > 0 || word.contains('/')) && path.is_relative() && path.is_file()
        };
        let has_directory = self.keys.0.iter().any(|(key, _)| key == "directory");
        if !has_directory
            && self.command.iter().enumerate().any(is_here)
            && let Ok(here) = std::env::current_dir()
        {
            self.keys
                .0
                .push(("directory".to_owned(), here.display().to_string()));
        }
    }

    /// Returns the node's changes; `None` if no node runs. A section that is refused is taken out again.
    async fn add(&self, path: &Path, section: &str) -> Result<Option<Vec<String>>, Failure> {
        let mut file = File::options()
            .read(true)
            .append(true)
            .open(path)
            .map_err(cannot("write", path))?;
        file.lock().map_err(cannot("lock", path))?;
        let mut before = String::new();
        file.read_to_string(&mut before)
            .map_err(cannot("add to", path))?;
        let addition = format!(
            "{}\n{section}",
            if before.ends_with('\n') { "" } else { "\n" }
        );
        self.must_fit(path, section)?;
        let written = file
            .write_all(addition.as_bytes())
            .and_then(|()| file.sync_all());
        let taken = async {
            written.map_err(cannot("write", path))?;
            let changes = reload::request(Target::File(path)).await?;
            if changes.is_none() {
                config::check(&read(path)?, path).await?;
            }
            Ok::<_, Failure>(changes)
        };
        match taken.await {
            Err(failure) if failure.exit != Exit::OutcomeUnknown => {
                let restored = file
                    .set_len(before.len() as u64)
                    .and_then(|()| file.sync_all());
                restored.map_err(cannot("take the refused section out of", path))?;
                // The node's status is to forget the mistake.
                let _ = reload::request(Target::File(path)).await;
                Err(Failure::new(
                    failure.exit,
                    format!("the service is not added: {}", failure.message),
                ))
            }
            taken => taken,
        }
    }

    /// Fails for a name that is taken, and for a mistake that shows in the section alone.
    fn must_fit(&self, path: &Path, section: &str) -> Result<(), Failure> {
        let node = read(path)?;
        if let Some(old) = node.services.iter().find(|it| it.name == self.name) {
            let (name, file, line) = (&self.name, path.display(), old.line);
            return Err(Failure::new(
                Exit::Negative,
                format!(
                    "service {name:?} is in {file} already, at line {line}: change it there, and run `mqraft config reload`"
                ),
            ));
        }
        let define = |new: Layer| {
            new.services
                .iter()
                .try_for_each(|it| Definition::of(it, Path::new("/"), &node).map(drop))
        };
        // The section has no line in the file yet.
        let without_line = |why: String| {
            why.split_once(": ")
                .map_or(why.clone(), |(_, rest)| rest.to_owned())
        };
        Layer::from_toml(section)
            .and_then(define)
            .map_err(|why| Failure::usage(without_line(why)))
    }

    fn for_other_machines(&self) -> String {
        let mut words = Vec::from(["mqraft", "service", "add", &self.name].map(str::to_owned));
        for (key, value) in &self.keys.0 {
            match value.starts_with('-') {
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

fn read(path: &Path) -> Result<Layer, Failure> {
    settings::read(Layer::default(), Some(path.to_owned()), Reader::Node)
}
