//! Making a node's directory an empty one again, so that the next node that opens it is a new one.
//!
//! The file [`files::GIVEN_UP`] decides: once its name is durable, all other files of the node are removed. It stays
//! until the next node's identity takes its place, by one rename. So a power cut leaves the old node, or a directory
//! that the next start empties, and files of others in it do not keep the next node out.

use raft::NodeKey;

use crate::directory::{list, lock, remove_leftovers};
use crate::disk::Disk;
use crate::error::{Doing, OpenError, replaced};
use crate::files::{self, Name};
use crate::identity;

/// Gives up the node with this key for good: its directory is a new node's to use.
///
/// # Errors
/// See [`OpenError`]; another node's directory is not changed. The node may be given up all the same: the next start
/// tells.
pub fn give_up(mut disk: impl Disk, key: NodeKey) -> Result<(), OpenError> {
    list(&disk)?;
    lock(&mut disk)?;
    let names = list(&disk)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if !has(files::GIVEN_UP) {
        if !has(files::IDENTITY) {
            return remove_leftovers(&disk, &names);
        }
        if identity::read(&disk)?.key != key {
            return Err(OpenError::Unreadable {
                file: disk.describe(),
                operation: "give up",
                source: replaced(),
            });
        }
    }
    disk.create(files::GIVEN_UP)
        .doing("create", files::GIVEN_UP)?;
    disk.sync_dir().doing("sync", &disk.describe())?;
    finish(&disk, list(&disk)?)?;
    Ok(())
}

/// Removes what is left of a node that was given up, and returns the names that remain.
pub(crate) fn finish<D: Disk>(disk: &D, names: Vec<String>) -> Result<Vec<String>, OpenError> {
    if !names.iter().any(|name| name == files::GIVEN_UP) {
        return Ok(names);
    }
    for name in &names {
        let is_rest = match Name::parse(name) {
            Name::Identity | Name::Segment(_) | Name::Snapshot(_) | Name::Temporary => true,
            Name::GivenUp | Name::Foreign => false,
        };
        if is_rest {
            disk.remove(name).doing("remove", name)?;
        }
    }
    disk.sync_dir().doing("sync", &disk.describe())?;
    Ok(disk.list().doing("list", &disk.describe())?)
}

#[cfg(test)]
mod tests {
    use raft::{Durable, HardState, NodeKey, Persist, PersistSeq, Term};

    use super::*;
    use crate::{CrashDisk, Recovered, Store, StoreOptions};

    const OLD: NodeKey = NodeKey(1);
    const NEW: NodeKey = NodeKey(2);

    fn open(disk: &CrashDisk, key: NodeKey) -> Result<Recovered, OpenError> {
        let options = StoreOptions::new("a", "plant");
        Store::open(disk.clone(), &options, || key).map(|(_, recovered)| recovered)
    }

    /// A node that has voted.
    fn used(seed: u64) -> CrashDisk {
        let disk = CrashDisk::new(seed);
        let options = StoreOptions::new("a", "plant");
        let (mut store, _) = Store::open(disk.clone(), &options, || OLD).expect("a fresh disk");
        let hard_state = Some(HardState::new(Term(7), Some(OLD)));
        let seq = PersistSeq(1);
        let vote = Persist {
            seq,
            hard_state,
            ..Persist::default()
        };
        store.write(&[vote]).expect("written");
        disk
    }

    #[test]
    fn the_next_to_open_it_is_a_new_node() {
        let disk = used(1);
        give_up(disk.clone(), OLD).expect("no faults");
        let recovered = open(&disk, NEW).expect("an empty directory");
        assert_eq!(recovered.identity.key, NEW);
        assert_eq!(recovered.durable, Durable::default());
    }

    /// As after a disk was mounted over the directory of the node that is given up.
    #[test]
    fn another_node_is_not_given_up() {
        let disk = used(1);
        let before = disk.counts();
        let error = give_up(disk.clone(), NEW).expect_err("not its directory");
        assert!(error.to_string().contains("mounted over it"), "{error}");
        assert_eq!(disk.counts(), before);
        assert_eq!(open(&disk, NEW).expect("whole").identity.key, OLD);
    }

    /// Whatever others have put beside the node's files meanwhile.
    #[test]
    fn files_of_others_do_not_keep_the_next_node_out() {
        let disk = used(1);
        disk.put("notes.txt", b"42");
        give_up(disk.clone(), OLD).expect("no faults");
        for key in [NEW, NodeKey(3)] {
            let recovered = open(&disk, key).expect("the directory is known to be ours");
            assert_eq!(recovered.identity.key, NEW);
        }
        assert_eq!(disk.read(files::GIVEN_UP), None);
        assert_eq!(disk.read("notes.txt"), Some(b"42".to_vec()));
    }

    /// Wherever the power fails, the directory opens: as the old node with its vote, or as a new one.
    #[test]
    fn a_power_cut_leaves_the_old_node_or_none() {
        let (mut old, mut new) = (0, 0);
        for seed in 0..testsize::sized(16, 200) {
            let cut = seed % 8;
            let disk = used(seed);
            disk.cut_power_after(cut);
            let _ = give_up(disk.clone(), OLD);
            disk.crash();
            disk.keep_power();
            let recovered = open(&disk, NEW).expect("it opens");
            match recovered.identity.key {
                OLD => {
                    assert_eq!(recovered.durable.hard_state.term, Term(7), "cut {cut}");
                    old += 1;
                }
                _ => {
                    assert_eq!(recovered.durable, Durable::default(), "cut {cut}");
                    new += 1;
                }
            }
        }
        assert!(old > 0 && new > 0, "{old} {new}");
    }
}
