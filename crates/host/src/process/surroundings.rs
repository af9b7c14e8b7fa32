//! The working directory and the variables that this process gives to the commands of its service.
//!
//! These values change at run time, and a multithreaded process cannot safely modify its environment. So they are stored
//! here, and applied to each watchdog and check helper.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A variable with one of these in its name holds a secret.
const SECRET_WORDS: [&str; 7] = [
    "PASS",
    "PWD",
    "SECRET",
    "TOKEN",
    "KEY",
    "CREDENTIAL",
    "AUTH_",
];

/// A shorter value would be found in ordinary words.
const SHORTEST_SECRET: usize = 4;

/// The directory and the environment with which commands start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// Entered by its path before each command, since a deployment may replace the folder or a link to it.
    pub directory: Option<PathBuf>,
    /// These override the variables of this process. `None` removes one.
    pub variables: BTreeMap<String, Option<String>>,
}

impl Surroundings {
    /// Locks this process's surroundings.
    pub fn current() -> MutexGuard<'static, Surroundings> {
        static CURRENT: Mutex<Surroundings> = Mutex::new(Surroundings {
            directory: None,
            variables: BTreeMap::new(),
        });
        CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The value that a command gets.
    pub fn variable(&self, name: &str) -> Option<OsString> {
        match self.variables.get(name) {
            Some(value) => value.clone().map(OsString::from),
            None => std::env::var_os(name),
        }
    }

    /// The output of a command without the secrets that it got in variables, keys, and passwords in URLs.
    pub fn hide_secrets(&self, output: &str) -> String {
        let text = |word: OsString| word.into_string().ok();
        let inherited =
            std::env::vars_os().filter_map(|(name, value)| Some((text(name)?, text(value)?)));
        let own = self
            .variables
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        let is_secret = |(name, value): &(String, String)| {
            let name = name.to_uppercase();
            SECRET_WORDS.iter().any(|word| name.contains(word))
                && value.len() >= SHORTEST_SECRET
                // The name of a secret's file is none.
                && !(value.starts_with('/') && (name.ends_with("FILE") || name.ends_with("PWD") || name.ends_with("KEY")))
        };
        let secrets = own.chain(inherited).filter(is_secret);
        let hidden = secrets.fold(output.to_owned(), |text, (_, value)| {
            text.replace(&value, "<hidden>")
        });
        hide_assigned(&raft_over_mqtt::__private::input::redact(&hidden))
    }

    /// The flag that passes the directory to a hidden command.
    pub fn directory_flag(&self) -> Option<OsString> {
        self.directory.as_deref().map(directory_flag)
    }

    /// Applies the environment to a command.
    pub fn set_variables(&self, command: &mut Command) {
        for (name, value) in &self.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
    }
}

pub(crate) fn directory_flag(directory: &Path) -> OsString {
    let mut flag = OsString::from("--directory=");
    flag.push(directory);
    flag
}

/// Stays in the inherited directory if this one is gone: a demotion or a check has to run all the same.
pub fn try_enter(directory: Option<&Path>) {
    let _ = directory.map(std::env::set_current_dir);
}

/// Hides the value in `password=…`, as connection strings have it.
fn hide_assigned(text: &str) -> String {
    let hide = |word: &str| {
        let (name, value) = word.split_once('=')?;
        let name_in_capitals = name.to_uppercase();
        let is_secret = ["PASSWORD", "PASSWD", "PWD", "SECRET", "TOKEN"]
            .iter()
            .any(|it| name_in_capitals.ends_with(it));
        let kept = value.trim_end_matches(is_separator);
        (is_secret && !kept.is_empty()).then(|| format!("{name}=<hidden>{}", &value[kept.len()..]))
    };
    let words = text.split_inclusive(is_separator);
    words
        .map(|word| hide(word).unwrap_or_else(|| word.to_owned()))
        .collect()
}

fn is_separator(letter: char) -> bool {
    letter.is_whitespace() || ";&".contains(letter)
}

#[test]
fn a_password_in_a_connection_string_is_hidden() {
    assert_eq!(
        hide_assigned("host=db password=s3cret user=x\nUid=x;Pwd=s3cret;key=door"),
        "host=db password=<hidden> user=x\nUid=x;Pwd=<hidden>;key=door"
    );
}
