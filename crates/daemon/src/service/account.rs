//! The user of a section.
//!
//! The whole `mqraft run` of the section becomes that user, by starting itself anew. So its program, hooks and checks, the look
//! at their files, and the copy of `sync-dir` all have the same rights, and none of them is root's.

use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use host::arguments;
use host::process::surroundings::Surroundings;
use host::process::user::User;
use rustix::fs::Mode;
use rustix::process::{geteuid, umask};
use rustix::thread::{CapabilitySet, set_no_new_privs};

use super::args::RunArgs;
use super::args::account::AccountArgs;
use super::args::resources::ResourceArgs;
use super::secrets;
use crate::exit::Failure;
use crate::settings::places::{self, AS_ROOT};

/// All that this process needs in order to start anew.
pub(crate) struct Entry {
    user: Option<User>,
    /// The user is the node's, and keeps the limits that it has there.
    is_of_node: bool,
    /// The user is neither root nor the node's.
    is_other: bool,
}

impl AccountArgs {
    /// Whether this process has yet to start anew.
    pub(crate) fn is_pending(&self) -> bool {
        self.entered.is_none() && (self.user.is_some() || self.node_user.is_some())
    }

    /// Finds the user. A unit or container, `is_outside`, keeps root. Changes nothing.
    pub(crate) fn prepare(&self, is_outside: bool) -> Result<Entry, Failure> {
        let of_node = self
            .node_user
            .filter(|_| self.user.is_none() && !is_outside);
        let name = self.user.clone().or(of_node.map(|uid| uid.to_string()));
        let user = name
            .as_deref()
            .map(User::find)
            .transpose()
            .map_err(|why| Failure::of_key("user", why))?;
        if let Some(user) = user
            .as_ref()
            .filter(|it| it.uid != geteuid() && !geteuid().is_root())
        {
            return Err(Failure::of_key(
                "user",
                format!("only root may become {}: {AS_ROOT}", user.name),
            ));
        }
        let is_other = |user: &User| {
            ![Some(0), Some(geteuid().as_raw()), self.node_user].contains(&Some(user.uid.as_raw()))
        };
        Ok(Entry {
            is_other: user.as_ref().is_some_and(is_other),
            user,
            is_of_node: of_node.is_some(),
        })
    }

    /// Refuses keys that do not go with the directory that follows the service.
    pub(crate) fn check(&self, resources: &ResourceArgs) -> Result<(), Failure> {
        if self
            .env_file
            .as_ref()
            .is_some_and(|file| resources.holds(file))
        {
            return Err(Failure::usage(
                "`env-file` lies in `sync-dir`, so the cluster could decide what runs here: keep it elsewhere",
            ));
        }
        match self.directory.as_deref().and_then(Path::parent) {
            Some(above) if resources.holds(above) => Err(Failure::usage(
                "`directory` lies below `sync-dir`, where a takeover may replace it: name `sync-dir` itself, or use `cd` in `command`",
            )),
            _ => Ok(()),
        }
    }
}

impl Entry {
    /// A missing `sync-dir` that only root could make. Elsewhere a user could redirect that by a link.
    fn directory_to_make(&self, resources: &ResourceArgs) -> Option<PathBuf> {
        let dir = resources.directory()?;
        let existing = dir.ancestors().find(|it| it.symlink_metadata().is_ok());
        let is_roots = existing.is_some_and(|it| it != dir && places::is_roots_alone(it));
        (is_roots && self.user.is_some() && geteuid().is_root()).then_some(dir)
    }

    /// Makes such a directory for the user.
    pub(crate) fn make_directory(&self, resources: &ResourceArgs) -> io::Result<()> {
        let (Some(user), Some(dir)) = (&self.user, self.directory_to_make(resources)) else {
            return Ok(());
        };
        let before = umask(Mode::from_raw_mode(0o022));
        let above = DirBuilder::new()
            .recursive(true)
            .create(dir.parent().unwrap_or(&dir));
        umask(before);
        above.and_then(|()| DirBuilder::new().mode(0o700).create(&dir))?;
        std::os::unix::fs::lchown(&dir, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
    }

    /// Starts this process anew. Returns only on failure, and the process must then end.
    pub(crate) fn enter(self, args: &RunArgs) -> Failure {
        let resources = &args.resources;
        let home = self
            .user
            .as_ref()
            .filter(|_| !self.is_of_node)
            .map(|user| user.home.clone());
        let mut flag = OsString::from("--entered=");
        flag.push(
            home.filter(|home| home.is_absolute())
                .unwrap_or(PathBuf::from(".")),
        );
        let mut words = arguments::own().split_off(1);
        let makes = self
            .directory_to_make(resources)
            .map(|_| "--makes-sync-dir".into());
        let other = self.is_other.then(|| "--other-user".into());
        words.splice(1..1, [flag].into_iter().chain(makes).chain(other));
        let mut run = arguments::hidden(&words);
        if let Some(user) = &self.user {
            run.env("HOME", &user.home)
                .env("USER", &user.name)
                .env("LOGNAME", &user.name);
            if let Err(error) = self.assume(user, resources) {
                return Failure::of_key("user", format!("cannot become {}: {error}", user.name));
            }
        }
        if self.is_other {
            // This thread is the user now, and so reads only what the user can.
            let variables = secrets::withheld_from_process(args).into_iter().collect();
            Surroundings {
                directory: None,
                variables,
            }
            .set_variables(&mut run);
        }
        let error = run.exec();
        Failure::usage(format!("cannot start anew: {error}"))
    }

    fn assume(&self, user: &User, resources: &ResourceArgs) -> io::Result<()> {
        if user.uid == geteuid() {
            return Ok(());
        }
        let mut capabilities = CapabilitySet::empty();
        if !resources.addresses().is_empty() {
            capabilities |=
                CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW | CapabilitySet::NET_BIND_SERVICE;
        }
        if self.is_of_node {
            capabilities |= CapabilitySet::NET_RAW;
            umask(Mode::from_raw_mode(0o077));
            set_no_new_privs(true)?;
        }
        user.assume(capabilities)
    }
}
