//! Work assignment: which of so many named shards are mine.
//!
//! Each member computes the same from the same members: each shard belongs to the member that it ranks
//! highest (rendezvous hashing). So a new member takes a few shards from each other one, and those of a
//! member that leaves are spread over all that stay. The cluster agrees on the members and on the
//! revision at which they are these: all members that have seen that revision assign alike. A member
//! that has not seen it yet may still act on a shard that is no longer its own: the revision is the
//! fence. Whatever a shard protects is to remember the greatest revision that it has been shown and
//! refuse lesser ones, and a member that works on a shard shows the revision of its newest [`Assignment`].

use std::collections::{BTreeMap, BTreeSet};

use replica::reserved::GROUPS;
use replica::{KeyEvent, KeyRange, KeyValue};

use crate::coordination::lock::late_after;
use crate::coordination::session::Session;
use crate::error::{Error, Result};
use crate::kv::{Kv, Watch};

/// The shards that are assigned to one member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The revision of the group's membership. Use it as a fencing token, because a member that has not seen a change
    /// yet may still work on a shard that has moved.
    pub revision: u64,
    /// The names of the group's members.
    pub members: BTreeSet<String>,
    /// This member's shards, in the order in which they were given.
    pub mine: Vec<String>,
}

/// A member's share of a group's shards, from [`Session::work`] or [`Kv::node_work`].
///
/// When a member joins or leaves, only the shards that it gains or loses move. Dropping this value leaves the group.
///
/// In a group of more than about five hundred members, the members may disagree about the assignment until the group
/// next changes.
#[derive(Debug)]
pub struct Work {
    kv: Kv,
    range: KeyRange,
    me: String,
    shards: Vec<String>,
    /// By key: a group's members stand there by name and lease.
    members: BTreeMap<bytes::Bytes, String>,
    watch: Option<Watch>,
    last: Option<BTreeSet<String>>,
    /// A member came or went since the last assignment, perhaps both: the revision counts, not only the names.
    is_changed: bool,
    membership: Option<Membership>,
}

/// A member's key, which is removed when this is dropped.
#[derive(Debug)]
struct Membership {
    session: Session,
    key: bytes::Bytes,
    /// The write of the key has ended: no copy of it is on its way any more.
    written: bool,
}

impl Session {
    /// Joins `group` under the name `me`, and divides `shards` among its members.
    ///
    /// All members must pass the same shards. The membership ends with the session.
    ///
    /// # Errors
    /// [`Error::Refused`] if a name is empty, too long or contains `/`, and the errors of [`Kv::propose`].
    pub async fn work(
        &self,
        group: &str,
        me: &str,
        shards: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Work> {
        crate::coordination::lock::check_name(group)?;
        crate::coordination::lock::check_name(me)?;
        let prefix = format!("{GROUPS}{group}/");
        // One of its own each time: what was begun before may end later.
        let key = format!("{prefix}{me}/{}", self.next_entry());
        let key = bytes::Bytes::from(key);
        // From here on the key may be there: whatever happens, it is removed.
        let mut membership = Membership {
            session: self.clone(),
            key: key.clone(),
            written: false,
        };
        let put = replica::Action::Put {
            key: key.clone(),
            value: bytes::Bytes::new(),
            lease: Some(self.lease()),
        };
        let mut is_certain = true;
        while let Err(error) = self.kv().act([], [put.clone()]).await {
            if !matches!(error, Error::Unknown(_)) || !self.is_alive() {
                return Err(error);
            }
            is_certain = false;
        }
        membership.written = is_certain;
        let range = KeyRange::Prefix(prefix.into());
        let mut work = Work::new(self.kv(), range, me, shards);
        work.membership = Some(membership);
        Ok(work)
    }
}

/// # Sharing work among nodes
impl Kv {
    /// Divides `shards` among the nodes that are online, and follows the share of the node named `me`.
    pub fn node_work(&self, me: &str, shards: impl IntoIterator<Item = impl Into<String>>) -> Work {
        let range = KeyRange::Prefix(bytes::Bytes::from_static(replica::NODES));
        Work::new(self, range, me, shards)
    }
}

impl Work {
    fn new(
        kv: &Kv,
        range: KeyRange,
        me: &str,
        shards: impl IntoIterator<Item = impl Into<String>>,
    ) -> Work {
        Work {
            kv: kv.clone(),
            range,
            me: me.to_owned(),
            shards: shards.into_iter().map(Into::into).collect(),
            members: BTreeMap::new(),
            watch: None,
            last: None,
            is_changed: false,
            membership: None,
        }
    }

    /// Returns the current assignment on the first call, and afterwards waits for the members to change. This method is
    /// cancel safe.
    ///
    /// # Errors
    /// [`Error::NoSuchLease`] once the session has ended, after which this member has no shards. Also the errors of
    /// [`Kv::get`].
    pub async fn next(&mut self) -> Result<Assignment> {
        loop {
            let session = self
                .membership
                .as_ref()
                .map(|member| member.session.clone());
            let revision = match session {
                Some(session) => tokio::select! {
                    revision = self.step() => revision?,
                    () = session.ended() => return Err(Error::NoSuchLease),
                },
                None => self.step().await?,
            };
            let Some(revision) = revision else { continue };
            let members: BTreeSet<String> = self.members.values().cloned().collect();
            if std::mem::take(&mut self.is_changed) || self.last.as_ref() != Some(&members) {
                self.last = Some(members.clone());
                let mine = assigned(&self.me, &members, &self.shards);
                return Ok(Assignment {
                    revision,
                    members,
                    mine,
                });
            }
        }
    }

    /// Takes the next change of the members; at which revision, once all of it is known.
    async fn step(&mut self) -> Result<Option<u64>> {
        let Some(watch) = &mut self.watch else {
            return self.look().await.map(Some);
        };
        let events = match watch.next_batch().await {
            Err(Error::Compacted { .. }) => return self.look().await.map(Some),
            events => events?,
        };
        // What one revision changed may come in several answers: only all of it are its members.
        let is_whole = watch.cursor().skip == 0;
        let mut revision = 0;
        for event in events {
            revision = event.revision();
            match event {
                KeyEvent::Put(pair) => self.add(&pair),
                KeyEvent::Delete { key, .. } => {
                    self.is_changed |= self.members.remove(&key).is_some();
                }
            }
        }
        Ok(is_whole.then_some(revision))
    }

    async fn look(&mut self) -> Result<u64> {
        let (list, watch) = self
            .kv
            .read_and_watch(replica::RangeRequest::all(self.range.clone()))
            .await?;
        self.members.clear();
        // Who came and went meanwhile is not told any more.
        self.is_changed = true;
        list.pairs.iter().for_each(|pair| self.add(pair));
        // Keys of several answers may be of several moments: what came between is told again.
        self.watch = Some(watch);
        Ok(list.revision)
    }

    fn add(&mut self, pair: &KeyValue) {
        let rest = &pair.key[self.range.start().len().min(pair.key.len())..];
        let name = rest.split(|byte| *byte == b'/').next().unwrap_or_default();
        let name = String::from_utf8_lossy(name).into_owned();
        self.is_changed |= self.members.insert(pair.key.clone(), name).is_none();
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        // A copy that was lost may be sent again, until it is given up, and come later.
        let late = (!self.written).then(|| late_after(self.session.kv().timeout()));
        self.session.remove_soon(self.key.clone(), late);
    }
}

/// The shards that belong to `me`.
fn assigned(me: &str, members: &BTreeSet<String>, shards: &[String]) -> Vec<String> {
    let owner = |shard: &String| {
        members
            .iter()
            .max_by_key(|member| (weight(member, shard), *member))
    };
    let mine = shards
        .iter()
        .filter(|shard| owner(shard).is_some_and(|owner| owner == me));
    mine.cloned().collect()
}

/// How highly a shard ranks a member: the same on every machine and in every version.
fn weight(member: &str, shard: &str) -> u64 {
    // Each name's length stands before it, so that no two pairs are written alike.
    let mut bytes = Vec::with_capacity(member.len() + shard.len() + 8);
    for name in [member, shard] {
        bytes.extend((name.len() as u32).to_be_bytes());
        bytes.extend(name.as_bytes());
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    let first = digest.as_ref().first_chunk::<8>().copied();
    u64::from_be_bytes(first.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn shards() -> Vec<String> {
        (0..1_000).map(|n| format!("line-{n}")).collect()
    }

    /// Pinned: machines that upgrade one by one must go on agreeing.
    #[test]
    fn weights_are_for_ever() {
        assert_eq!(weight("gw-1", "line-0"), 0x9a39_6665_cfcf_c268);
        assert_ne!(weight("ab", "c"), weight("a", "bc"));
    }

    /// Each shard has one owner, the work is spread, and no shard moves between members that stay.
    #[test]
    fn a_change_of_members_moves_little() {
        let (three, four) = (members(&["a", "b", "c"]), members(&["a", "b", "c", "d"]));
        let shards = shards();
        let of = |members: &BTreeSet<String>| {
            let each = members.iter().map(|me| assigned(me, members, &shards));
            each.collect::<Vec<_>>()
        };
        let (before, after) = (of(&three), of(&four));
        for parts in [&before, &after] {
            let all: BTreeSet<&String> = parts.iter().flatten().collect();
            assert_eq!(
                (all.len(), parts.iter().map(Vec::len).sum()),
                (1_000, 1_000)
            );
            let fair = 1_000 / parts.len();
            let uneven = parts
                .iter()
                .find(|part| part.len().abs_diff(fair) > fair / 5);
            assert_eq!(uneven.map(Vec::len), None, "each has about {fair}");
        }
        for (before, after) in before.iter().zip(&after) {
            assert!(after.iter().all(|shard| before.contains(shard)));
        }
    }
}
