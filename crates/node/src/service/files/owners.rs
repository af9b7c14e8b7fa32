//! Users and groups, between this machine's numbers and the names that all machines share.

use std::collections::BTreeMap;

use nix::unistd::{Group, User};
use service::files::{Entry, Manifest, Owner};

/// Remembers what it has looked up.
#[derive(Default)]
pub(super) struct Owners {
    named: BTreeMap<(u32, u32), (Owner, Owner)>,
    numbered: BTreeMap<(Owner, Owner), (u32, u32)>,
    /// The user that owns the directory in the copy, and the user and group that own it on this machine.
    stand_in: Option<(u32, (u32, u32))>,
}

impl Owners {
    /// For a restore. The program may run as another user on each machine, so the owner of this machine's directory
    /// takes the place of the copy's. Root does not: it owns every new directory, and can use any file.
    pub(super) fn restoring(copy: &Manifest, local_owner: Option<(u32, u32)>) -> Owners {
        let mut owners = Owners::default();
        let stored = copy.entries.get(&b""[..]).map(|top| owners.numbered(top).0);
        owners.stand_in = stored
            .zip(local_owner)
            .filter(|(stored, (local, _))| *local != 0 && local != stored);
        owners
    }

    /// The user and the group with these numbers.
    pub(super) fn named(&mut self, ids: (u32, u32)) -> (Owner, Owner) {
        let look_up = || {
            let user = User::from_uid(ids.0.into())
                .ok()
                .flatten()
                .map(|user| user.name);
            let group = Group::from_gid(ids.1.into())
                .ok()
                .flatten()
                .map(|group| group.name);
            (
                Owner {
                    id: ids.0,
                    name: user,
                },
                Owner {
                    id: ids.1,
                    name: group,
                },
            )
        };
        self.named.entry(ids).or_insert_with(look_up).clone()
    }

    /// The numbers of an entry's user and group on this machine.
    pub(super) fn numbered(&mut self, Entry { user, group, .. }: &Entry) -> (u32, u32) {
        let look_up = || {
            let uid = user
                .name
                .as_ref()
                .and_then(|name| User::from_name(name).ok()?);
            let gid = group
                .name
                .as_ref()
                .and_then(|name| Group::from_name(name).ok()?);
            (
                uid.map_or(user.id, |it| it.uid.into()),
                gid.map_or(group.id, |it| it.gid.into()),
            )
        };
        let ids = *self
            .numbered
            .entry((user.clone(), group.clone()))
            .or_insert_with(look_up);
        match self.stand_in {
            Some((stored, local)) if stored == ids.0 => local,
            _ => ids,
        }
    }
}
