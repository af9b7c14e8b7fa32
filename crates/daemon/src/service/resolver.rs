//! Looks up a section's directory, variables and user again: before each start of the program, and in each readiness
//! check.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use host::process::surroundings::{Surroundings, try_enter};
use host::process::user::User;

use super::args::RunArgs;
use super::args::account::AccountArgs;
use super::config::Remark;
use super::parent::Parent;
use super::readiness::INTERVAL;
use super::secrets;
use crate::exit::Failure;

pub(crate) struct Resolver {
    pub(super) account: AccountArgs,
    pub(super) parent: Parent,
    /// The working directory lies in `sync-dir`, so its files come with the service.
    pub(super) is_in_sync_dir: bool,
    /// The node's variables with secrets that the commands do not get, and what they get instead.
    withheld: secrets::Replacements,
    /// The section's user, as it was when this process became that user.
    user: Option<User>,
    last_read: Mutex<LastRead>,
    /// Only root could change what the service runs, at some time since this process started.
    pub(super) was_safe: AtomicBool,
}

/// What was wrong with the `env-file` when it was last read.
#[derive(Default)]
struct LastRead {
    fault: Option<String>,
    warnings: Vec<String>,
}

impl Resolver {
    /// For a process that has become the section's user.
    pub(crate) fn new(args: &RunArgs) -> Result<Arc<Resolver>, Failure> {
        let account = args.account.clone();
        let directory = account.directory.as_ref();
        // A system user often has no home.
        let home = account.entered.clone().filter(|home| home.is_absolute());
        let usual = match home {
            Some(home) => {
                try_enter(Some(Path::new("/")));
                Some(home)
            }
            None => std::env::current_dir().ok(),
        };
        Surroundings::current().directory = directory.cloned().or(usual);
        let parent = Parent::listen().map_err(|error| {
            Failure::usage(format!("stdin is not the socket of a node: {error}"))
        })?;
        Ok(Arc::new(Resolver {
            is_in_sync_dir: directory.is_some_and(|dir| args.resources.holds(dir)),
            user: account.user.as_deref().and_then(|it| User::find(it).ok()),
            withheld: secrets::withheld_from_commands(&account),
            account,
            parent,
            last_read: Mutex::default(),
            was_safe: AtomicBool::new(false),
        }))
    }

    /// Makes a working directory that lies in `sync-dir`.
    pub(crate) fn make_directory(&self) {
        if let Some(dir) = self
            .account
            .directory
            .as_ref()
            .filter(|_| self.is_in_sync_dir)
        {
            // Opening `sync-dir` reports what is wrong.
            let _ = std::fs::create_dir_all(dir);
        }
    }

    /// Reads the variables and enters the directory. Fails if the program cannot start with them.
    pub(crate) async fn refresh(&self) -> Result<(), Failure> {
        self.read_variables().await;
        self.enter_directory()
    }

    /// The last variables stay if the file cannot be read, for the sake of a demotion.
    pub(super) async fn read_variables(&self) {
        let mut variables = BTreeMap::new();
        if self.account.env_file.is_some() {
            let Some(read) = self.parent.read_env_file().await else {
                return tracing::warn!(
                    "`env-file` is not read again: the node or the disk has not answered"
                );
            };
            let mut last = self.last_read();
            last.fault = read.as_ref().err().cloned();
            let Ok(contents) = read else { return };
            if last.warnings != contents.warnings {
                contents
                    .warnings
                    .iter()
                    .for_each(|why| tracing::warn!("`env-file`: {why}"));
                last.warnings = contents.warnings;
            }
            variables.extend(contents.variables);
        }
        variables.extend(self.account.env.iter().cloned());
        let variables = variables
            .into_iter()
            .map(|(name, value)| (name, Some(value)));
        Surroundings::current().variables =
            self.withheld.iter().cloned().chain(variables).collect();
    }

    /// Enters the working directory. Also fails if the last read of the variables has failed. May block.
    pub(super) fn enter_directory(&self) -> Result<(), Failure> {
        let directory = Surroundings::current().directory.clone();
        match &self.account.directory {
            Some(dir) if !self.is_in_sync_dir => {
                std::env::set_current_dir(dir).map_err(|error| {
                    Failure::of_key(
                        "directory",
                        format!("cannot enter {}: {error}", dir.display()),
                    )
                })?
            }
            _ => try_enter(directory.as_deref()),
        }
        let fault = self.last_read().fault.clone();
        fault.map_or(Ok(()), |why| Err(Failure::of_key("env-file", why)))
    }

    /// Whether the user now has other ids, groups or another home. Only a new process can take those. May block.
    pub(super) fn has_user_changed(&self) -> bool {
        let now = self.account.user.as_deref().map(User::find);
        matches!((&self.user, now), (Some(before), Some(Ok(now))) if *before != now)
    }

    /// The doubts about the `env-file`, as of its last read.
    pub(super) fn warnings(&self) -> Vec<Remark> {
        let last = self.last_read();
        last.warnings
            .iter()
            .map(|why| Failure::of_key("env-file", why).into())
            .collect()
    }

    /// The names of the section's variables.
    pub(super) fn variable_names(&self) -> Vec<String> {
        let mut names = Vec::from_iter(Surroundings::current().variables.keys().cloned());
        names.retain(|name| self.withheld.iter().all(|(other, _)| other != name));
        names
    }

    /// Returns once [`Resolver::has_user_changed`].
    pub(crate) async fn user_changed(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if self.has_user_changed() {
                return;
            }
        }
    }

    fn last_read(&self) -> MutexGuard<'_, LastRead> {
        self.last_read
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
