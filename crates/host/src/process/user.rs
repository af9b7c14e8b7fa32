//! Users of this machine, and becoming one.

use std::ffi::CString;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::unistd;
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

/// A user account of this machine.
#[derive(PartialEq, Eq)]
pub struct User {
    /// The login name.
    pub name: String,
    /// The user id.
    pub uid: Uid,
    /// The primary group.
    pub gid: Gid,
    /// All groups, as a login has them.
    groups: Vec<Gid>,
    /// The home directory.
    pub home: PathBuf,
}

impl User {
    /// By name or by number.
    pub fn find(name: &str) -> Result<User, String> {
        let failed = |error| format!("cannot look up {name}: {error}");
        let found = match name.parse() {
            Ok(uid) => unistd::User::from_uid(unistd::Uid::from_raw(uid)),
            Err(_) => unistd::User::from_name(name),
        };
        let missing = || format!("this machine has no user {name}: add it, or name another");
        let user = found.map_err(failed)?.ok_or_else(missing)?;
        let login = CString::new(user.name.as_str()).map_err(|_| missing())?;
        let groups = unistd::getgrouplist(&login, user.gid).map_err(failed)?;
        Ok(User {
            name: user.name,
            uid: Uid::from_raw(user.uid.as_raw()),
            gid: Gid::from_raw(user.gid.as_raw()),
            groups: groups.iter().map(|it| Gid::from_raw(it.as_raw())).collect(),
            home: user.dir,
        })
    }

    /// Whether the mode of a file lets this user read it.
    pub fn may_read(&self, file: &Metadata) -> bool {
        let bit = match file {
            _ if file.uid() == self.uid.as_raw() => 0o400,
            _ if self.groups.contains(&Gid::from_raw(file.gid())) => 0o040,
            _ => 0o004,
        };
        self.uid.is_root() || file.mode() & bit != 0
    }

    /// Makes the calling thread of root this user for good, with these capabilities. Other threads stay root, so the
    /// caller must `exec` or end.
    pub fn assume(&self, capabilities: CapabilitySet) -> io::Result<()> {
        thread::set_keep_capabilities(true)?;
        thread::set_thread_groups(&self.groups)?;
        thread::set_thread_res_gid(self.gid, self.gid, self.gid)?;
        thread::set_thread_res_uid(self.uid, self.uid, self.uid)?;
        let kept = capabilities & thread::capabilities(None)?.permitted;
        let sets = CapabilitySets {
            effective: kept,
            permitted: kept,
            inheritable: kept,
        };
        thread::set_capabilities(None, sets)?;
        // Only ambient ones outlast an `exec`.
        let raise = |one| thread::configure_capability_in_ambient_set(one, true);
        Ok(kept.iter().try_for_each(raise)?)
    }
}

/// Whether this process may change addresses.
pub fn administers_network() -> bool {
    thread::capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::NET_ADMIN))
}

/// The name of this process's user.
pub fn own_account() -> String {
    let uid = rustix::process::geteuid().as_raw().to_string();
    User::find(&uid).map_or(uid, |user| user.name)
}
