//! The section `[service.NAME]` that `mqraft init` writes.

use std::path::Path;

use clap::Args;
use daemon::exit::Failure;
use daemon::service::config::is_switch;
use daemon::settings::editing::key;

use super::config_file::quoted;
use super::paths::{cannot, for_shell};

const ABOUT: &str = "
# A service runs on one of the machines that have its section. Its keys are the flags of `mqraft run`.
# `mqraft config reload` makes the node read the sections again. All other settings stand above them.
";

const EXAMPLE: &str =
    "#[service.collector]\n#command = [\"/usr/local/bin/collector\", \"--fast\"]\n";

#[derive(Args)]
#[command(next_help_heading = "Service")]
pub(crate) struct SectionArgs {
    /// Writes a section for a service of this name, which the node runs on one machine at a time.
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// A further key of that section: a flag of `mqraft run`, as in grace=10s; repeatable.
    #[arg(long, value_name = "KEY=VALUE", requires = "service", value_parser = pair)]
    set: Vec<(String, String)>,
    /// The service's program and its arguments.
    #[arg(last = true, value_name = "CMD", requires = "service")]
    command: Vec<String>,
}

impl SectionArgs {
    pub(crate) fn name(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// Asks for a service, unless the flags name one.
    pub(super) fn complete(
        &mut self,
        ask: impl Fn(&str) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        if self.service.is_some() {
            return Ok(());
        }
        let what = ask("Command to keep running on one machine at a time (Enter for none)")?;
        let Some(first) = what.split_whitespace().next() else {
            return Ok(());
        };
        let usual = Path::new(first).file_stem().unwrap_or_default();
        let usual = usual.to_string_lossy().into_owned();
        let name = ask(&format!("Name of that service (Enter for {usual})"))?;
        self.service = Some(if name.is_empty() { usual } else { name });
        self.set.push(("command".to_owned(), what));
        Ok(())
    }

    /// The end of the configuration: the section, or an example of one.
    pub(super) fn text(&self) -> Result<String, Failure> {
        let Some(name) = &self.service else {
            return Ok(format!("{ABOUT}{EXAMPLE}"));
        };
        Ok(ABOUT.to_owned() + &text_of(name, &self.set, &self.command()?))
    }

    /// The end of the command for the next machine.
    pub(super) fn for_next_machine(&self) -> Result<String, Failure> {
        let mut words = Vec::new();
        if let Some(name) = &self.service {
            words.extend(["--service".to_owned(), name.clone()]);
        }
        for (key, value) in &self.set {
            words.extend(["--set".to_owned(), format!("{key}={value}")]);
        }
        if !self.command.is_empty() {
            // Not after `--`, where the flags that a user adds to the line would go to the program.
            let line: Vec<String> = self.command()?.iter().map(|word| for_shell(word)).collect();
            words.extend([
                "--set".to_owned(),
                format!("command=exec {}", line.join(" ")),
            ]);
        }
        let words = words.iter().map(|word| format!(" {}", for_shell(word)));
        Ok(words.collect())
    }

    pub(crate) fn told(&self) -> Option<String> {
        let name = self.service.as_ref()?;
        Some(format!(
            "the node runs the service {name} when it is this machine's turn"
        ))
    }

    /// A program's path is relative to where one is, and in the file it would be relative to the file.
    fn command(&self) -> Result<Vec<String>, Failure> {
        let mut words = self.command.clone();
        if let Some(program) = words.first_mut().filter(|word| word.contains('/')) {
            let path = Path::new(program);
            let path = std::path::absolute(path).map_err(cannot("find", path))?;
            *program = path.to_string_lossy().into_owned();
        }
        Ok(words)
    }
}

/// A section with this command and these keys. A key that is repeated becomes a list.
pub(crate) fn text_of(name: &str, set: &[(String, String)], command: &[String]) -> String {
    let mut text = format!("[service.{}]\n", key(name));
    if !command.is_empty() {
        text += &format!("command = {}\n", list(command));
    }
    let mut written = Vec::new();
    for (name, _) in set {
        if written.contains(&name) {
            continue;
        }
        written.push(name);
        let same = set.iter().filter(|(other, _)| other == name);
        let values: Vec<String> = same.map(|(_, value)| value.clone()).collect();
        text += &format!("{} = {}\n", key(name), value_of(name, &values));
    }
    text
}

/// The value of a key in TOML.
pub(crate) fn value_of(key: &str, values: &[String]) -> String {
    match values {
        [one] if is_bare(one) && key != "command" => one.clone(),
        [one] if is_switch(key) && one.parse::<bool>().is_ok() => one.clone(),
        [one] => quoted(one),
        all => list(all),
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.trim_start_matches('-').to_owned(), value.to_owned()))
}

/// Whether a value is a number, as TOML writes it.
fn is_bare(value: &str) -> bool {
    let number = value.parse::<i64>();
    number.is_ok_and(|number| number.to_string() == value)
}

pub(crate) fn list(texts: &[String]) -> String {
    let all: Vec<String> = texts.iter().map(|text| quoted(text)).collect();
    format!("[{}]", all.join(", "))
}
