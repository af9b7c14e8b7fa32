//! `mqraft service set`: changes keys of a section in this machine's configuration.

use std::path::Path;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::service::args::account::variable;
use daemon::service::args::keys::COMMAND;
use daemon::settings::{Layer, Section, editing};
use serde_json::json;

use super::init::paths::for_shell;
use super::init::section::{list, value_of};
use super::prompt::SearchPath;
use super::service_add::{
    FLAGS, PRIORITY, must_lie_in, must_not_take_broker_address, with_full_path,
};
use super::service_file::{ConfigFile, with_next};
use crate::context::Context;
use crate::output::{self, printable};

/// The key with the variables.
const ENV: &str = "env";

/// Changes keys of a service in this machine's configuration file, checks and reloads the file, and prints the command
/// for the other machines.
#[derive(Args)]
pub(crate) struct SetArgs {
    /// The service.
    name: String,
    /// A key and its new value. A repeated key becomes a list, and KEY= removes the key. env.NAME=VALUE sets one
    /// variable, and env.NAME= removes it.
    #[arg(value_name = "KEY=VALUE", required_unless_present = "command")]
    keys: Vec<String>,
    /// The new program and its arguments.
    #[arg(last = true, value_name = "CMD")]
    command: Vec<String>,
}

impl SetArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let file = ConfigFile::open(context)?;
        let section = must_have(&file, &self.name)?;
        let mut keys = self.assignments(&section)?;
        let has_path = section.texts(ENV).iter().any(|it| it.starts_with("PATH="))
            || keys.iter().any(|(key, _)| key == "env.PATH");
        if !has_path && section.texts("env-file").is_empty() {
            keys.extend(
                SearchPath::of_shell()
                    .carry_over(&mut self.command)
                    .map(|path| ("env.PATH".to_owned(), path)),
            );
        }
        must_not_take_broker_address(&file, &keys)?;
        self.complete_program(&section, &keys);
        let text = self
            .edit(&file.text, &keys)
            .map_err(|why| file.wrong(&why))?;
        let mut applied = file
            .apply(&text, true, "the service is not changed")
            .await?;
        let is_new = applied.is_reloaded && keys.iter().any(|(key, _)| key == "sync-dir");
        applied
            .lines
            .extend(super::service_choice::warning(context, &self.name, is_new).await);
        let next = self.for_other_machines(&keys);
        let text = || {
            let first = match text == file.text {
                true => format!("{} has these values already", file.path.display()),
                false => format!("changed {}", file.path.display()),
            };
            let lines = [vec![first], applied.lines.clone()].concat();
            match &next {
                Some(next) => with_next(lines, "On each other machine that has it:", next),
                None => Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n"),
            }
        };
        let json = || json!({ "config": file.path, "reloaded": applied.is_reloaded, "notes": applied.lines, "next": next });
        output::answer(context.format, text, json)
    }

    /// The keys with their values. An error never has a value, which may be a secret.
    fn assignments(&self, section: &Section) -> Result<Vec<(String, String)>, Failure> {
        let (mut keys, mut is_relative) = (Vec::new(), false);
        for word in &self.keys {
            let (key, value) = word.split_once('=').ok_or_else(|| {
                Failure::usage("write KEY=VALUE, as in grace=10s, or KEY= to remove a key")
            })?;
            is_relative |= key == "sync-dir" && !value.is_empty() && Path::new(value).is_relative();
            keys.push(
                match (
                    FLAGS.iter().find(|it| it.get_long() == Some(key)),
                    value.split_once('='),
                ) {
                    (_, Some((name, value))) if key == ENV => {
                        (format!("{ENV}.{name}"), value.to_owned())
                    }
                    (Some(flag), _) if !value.is_empty() => {
                        (key.to_owned(), with_full_path(flag, value))
                    }
                    _ => (key.to_owned(), value.to_owned()),
                },
            );
        }
        let value = |key| {
            keys.iter()
                .rfind(|(other, _)| other == key)
                .map(|(_, value)| value)
        };
        let working = value("directory").or(section.texts("directory").first());
        if let (true, Some(working), Some(synced)) = (is_relative, working, value("sync-dir")) {
            must_lie_in(working, synced)?;
        }
        Ok(keys)
    }

    /// Without `directory`, a relative path in the file would not mean the file that it means at the prompt.
    fn complete_program(&mut self, section: &Section, keys: &[(String, String)]) {
        let has_directory = !section.texts("directory").is_empty()
            || keys.iter().any(|(key, _)| key == "directory");
        if let Some(program) = self
            .command
            .first_mut()
            .filter(|it| !has_directory && it.contains('/'))
            && let Ok(path) = std::path::absolute(&*program)
            && path.is_file()
        {
            *program = path.display().to_string();
        }
    }

    fn edit(&self, text: &str, keys: &[(String, String)]) -> Result<String, String> {
        let (name, mut text) = (self.name.as_str(), text.to_owned());
        if !self.command.is_empty() {
            text = editing::set(&text, name, &[COMMAND], Some(&list(&self.command)))?;
        }
        for (key, value) in keys {
            text = match key.strip_prefix("env.") {
                Some(variable) => set_variable(&text, name, variable, value)?,
                None => {
                    let same = keys
                        .iter()
                        .filter(|(other, value)| other == key && !value.is_empty());
                    let values = Vec::from_iter(same.map(|(_, value)| value.clone()));
                    let value = (!values.is_empty()).then(|| value_of(key, &values));
                    let new = editing::set(&text, name, &[key], value.as_deref())?;
                    if new == text
                        && value.is_none()
                        && key != COMMAND
                        && FLAGS.iter().all(|it| it.get_long() != Some(key))
                    {
                        return Err(format!(
                            "service {name:?} has no key `{}`",
                            key.escape_debug()
                        ));
                    }
                    new
                }
            };
        }
        Ok(text)
    }

    /// The same command for the other machines, or `None` if the change concerns only this one.
    fn for_other_machines(&self, keys: &[(String, String)]) -> Option<String> {
        let shared = Vec::from_iter(keys.iter().filter(|(key, _)| key != PRIORITY));
        if shared.is_empty() && self.command.is_empty() {
            return None;
        }
        let mut words = Vec::from(["mqraft", "service", "set", &self.name].map(str::to_owned));
        words.extend(shared.iter().map(|(key, value)| format!("{key}={value}")));
        words.extend((!self.command.is_empty()).then(|| "--".to_owned()));
        let words = words.iter().chain(&self.command);
        Some(Vec::from_iter(words.map(|word| for_shell(word))).join(" "))
    }
}

fn must_have(file: &ConfigFile, name: &str) -> Result<Section, Failure> {
    let section = file
        .settings()?
        .services
        .into_iter()
        .find(|it| it.name == name);
    section.ok_or_else(|| {
        let why = format!(
            "{} has no service {name:?}: add it with `mqraft service add`",
            file.path.display()
        );
        Failure::new(Exit::Negative, why)
    })
}

/// Sets one variable, or removes it if the value is empty. The others stay.
fn set_variable(text: &str, service: &str, name: &str, value: &str) -> Result<String, String> {
    variable(&format!("{name}={value}")).map_err(|why| format!("`env`: {why}"))?;
    if editing::has_own_lines(text, service, ENV) {
        let value = (!value.is_empty()).then(|| json!(value).to_string());
        return editing::set(text, service, &[ENV, name], value.as_deref());
    }
    let sections = Layer::from_toml(text)?.services;
    let old = sections
        .iter()
        .filter(|it| it.name == service)
        .flat_map(|it| it.texts(ENV));
    let mut variables = Vec::from_iter(old.filter_map(|it| it.split_once('=')));
    variables.retain(|(other, _)| *other != name);
    variables.extend((!value.is_empty()).then_some((name, value)));
    let pair = |(name, value): &(&str, &str)| format!("{} = {}", editing::key(name), json!(value));
    let table = format!(
        "{{ {} }}",
        Vec::from_iter(variables.iter().map(pair)).join(", ")
    );
    editing::set(
        text,
        service,
        &[ENV],
        (!variables.is_empty()).then_some(&table),
    )
}
