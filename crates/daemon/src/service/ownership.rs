//! Who can change what a path leads to.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// As many links as Linux follows in one path.
const MOST_LINKS: usize = 40;

/// A directory, link or file that the system passes when it resolves a path.
pub(super) struct Step {
    /// It has no link before its last part.
    pub(super) path: PathBuf,
    /// `None` if it is missing, or hidden from this process.
    pub(super) entry: Option<Metadata>,
}

/// All steps from `/` to the end of the path, through the targets of its links.
pub(super) fn steps(path: &Path) -> Vec<Step> {
    let mut rest = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let (mut steps, mut here, mut links) = (Vec::new(), PathBuf::new(), 0);
    loop {
        let mut parts = rest.components();
        let Some(part) = parts.next() else {
            return steps;
        };
        let mut after = parts.as_path().to_owned();
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(here.pop()),
            _ => {
                here.push(part);
                let (path, entry) = (here.clone(), here.symlink_metadata().ok());
                steps.push(Step { path, entry });
                if let Some(target) = here.read_link().ok().filter(|_| links < MOST_LINKS) {
                    here.pop();
                    (after, links) = (target.join(after), links + 1);
                }
            }
        }
        rest = after;
    }
}

/// The first step that a user other than root can change, as a clause such as "all users can change /srv".
pub(super) fn first_open(steps: &[Step]) -> Option<String> {
    steps.iter().enumerate().find_map(|(at, step)| {
        let who = step.open_to(steps.get(at + 1))?;
        Some(format!("{who} can change {}", step.path.display()))
    })
}

/// The steps up to the last link; none if the path has no link.
pub(super) fn up_to_last_link(steps: &[Step]) -> &[Step] {
    let is_link = |step: &Step| step.entry.as_ref().is_some_and(Metadata::is_symlink);
    &steps[..steps.iter().rposition(is_link).map_or(0, |at| at + 1)]
}

impl Step {
    fn open_to(&self, next: Option<&Step>) -> Option<String> {
        // A link is changed through its directory, and writing to a device replaces nothing.
        let entry = self
            .entry
            .as_ref()
            .filter(|it| it.is_dir() || it.is_file())?;
        // In a directory such as /tmp, only its owner can replace an entry.
        let is_sticky = entry.is_dir() && entry.mode() & 0o1000 != 0;
        let next = next.and_then(|next| next.entry.as_ref());
        if entry.uid() != 0 {
            Some(format!("the user {}", user_name(entry.uid())))
        } else if is_sticky && next.is_some_and(|next| next.uid() == 0) {
            None
        } else if entry.mode() & 0o002 != 0 {
            Some("all users".to_owned())
        } else if entry.mode() & 0o020 == 0 {
            None
        } else if has_access_list(&self.path) {
            Some("the users in its access list".to_owned())
        } else {
            (entry.gid() != 0).then(|| format!("the group {}", group_name(entry.gid())))
        }
    }
}

fn has_access_list(path: &Path) -> bool {
    rustix::fs::lgetxattr(path, "system.posix_acl_access", &mut [0u8; 0][..]).is_ok()
}

fn user_name(uid: u32) -> String {
    let user = nix::unistd::User::from_uid(uid.into()).ok().flatten();
    user.map_or(uid.to_string(), |user| user.name)
}

fn group_name(gid: u32) -> String {
    let group = nix::unistd::Group::from_gid(gid.into()).ok().flatten();
    group.map_or(gid.to_string(), |group| group.name)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use super::*;

    #[test]
    fn a_path_is_as_open_as_its_most_open_step() {
        if !rustix::process::geteuid().is_root() {
            return testkit::skip("only root can give files away");
        }
        let dir = testkit::temp_dir();
        let path = |name: &str| dir.path().join(name);
        for (name, mode) in [
            ("closed", 0o755),
            ("open", 0o777),
            ("sticky", 0o1777),
            ("theirs", 0o755),
        ] {
            fs::create_dir(path(name)).unwrap();
            fs::write(path(name).join("file"), "").unwrap();
            fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
        }
        chown(path("theirs"), Some(54321), None).unwrap();
        symlink("../closed", path("open/link")).unwrap();
        symlink("../open/link/file", path("closed/detour")).unwrap();
        symlink("loop", path("closed/loop")).unwrap();
        for (name, who) in [
            ("closed/file", None),
            ("closed/missing", None),
            ("closed/loop", None),
            ("sticky/file", None),
            ("sticky/missing", Some("all users")),
            ("sticky", Some("all users")),
            ("open/file", Some("all users")),
            ("closed/detour", Some("all users")),
            ("closed/../theirs/file", Some("the user 54321")),
        ] {
            let found = first_open(&steps(&path(name)));
            assert_eq!(
                found.as_deref().and_then(|it| it.split(" can ").next()),
                who,
                "{name}"
            );
        }
    }
}
