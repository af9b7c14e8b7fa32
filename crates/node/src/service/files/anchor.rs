//! The directory that was taken over, held open, and the [`Proof`] in it.
//!
//! Its path may come to lead elsewhere: a disk is mounted or unmounted, or a backup is put in its place. Such a directory
//! is neither copied nor given a proof.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use cap_std::fs::OpenOptions;
use service::files::{MAX_SYNCED_ENTRIES, OWN_FOLDER, Proof, latest_change};

use super::exclude::ExcludePattern;
use super::listing::{
    ADDED, KEEP, Listing, MARKER, OUTDATED, PROOF, Root, STORED, UNSAVED, as_path, open,
    set_modified, unless_gone, wall_ns,
};
use super::restore::{give_to, make_own_folder};
use crate::error::{Error, Result};
use crate::service::to_json;

/// One sector, which is written in place: whole or not at all, and also on a full disk.
const PROOF_SIZE: usize = 512;

/// Beyond so many changed entries the whole file system is synced, which also waits for other programs' writes.
const MOST_SINGLE_SYNCS: usize = 512;

pub(super) struct Anchor {
    root: Root,
    exclude: Vec<ExcludePattern>,
    pub(super) marker_ns: u64,
    pub(super) proof: Proof,
    /// The proof on the disk, which lags after a write that failed.
    written: Option<Proof>,
    /// The folders that lay on other file systems at the first copy.
    mounts: Option<BTreeSet<Vec<u8>>>,
}

/// The state of a directory that could not be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// It is still the service's.
    Intact,
    /// Its path leads to another one, and either may have files that the copy lacks.
    Replaced,
    /// No file is left that could be newer than the copy.
    Vanished,
}

impl Anchor {
    /// Marks the directory as the service's. `fallback` is as for [`mount_of`].
    pub(super) fn establish(
        path: &Path,
        exclude: Vec<ExcludePattern>,
        fallback: u64,
    ) -> Result<Anchor> {
        let root = Root::open(path)?;
        if root.stamp(MARKER).is_none() {
            create(&root, MARKER)?;
        }
        root.remove_mark(OUTDATED)?;
        root.remove_mark(ADDED)?;
        let marker_ns = root.with("read", MARKER, |_, _| {
            root.marker_ns().ok_or(ErrorKind::NotFound.into())
        })?;
        let written = read_proof(&root);
        let mut proof = written.clone().unwrap_or(Proof {
            directory: marker_ns,
            ..Proof::default()
        });
        // The clock may have gone back.
        proof.synced_ns = proof.synced_ns.min(wall_ns());
        proof.mount = mount_of(&root, fallback);
        Ok(Anchor {
            root,
            exclude,
            marker_ns,
            proof,
            written,
            mounts: None,
        })
    }

    /// Other patterns may bring other mounts into view.
    pub(super) fn set_exclude(&mut self, exclude: Vec<ExcludePattern>) {
        (self.exclude, self.mounts) = (exclude, None);
    }

    /// Fails unless `now`, which has this listing, is still the directory, or an operator has said that it counts.
    pub(super) fn verify(&mut self, now: &Root, listing: &Listing) -> Result<()> {
        let (proof, mounts) = (read_proof(now), mounts_in(listing));
        let has_new_marker = now
            .stamp(MARKER)
            .is_some_and(|it| it.modified_ns > self.marker_ns)
            && now.marker_ns() != Some(self.marker_ns);
        if now.stamp(KEEP).is_some() || proof.is_none() && has_new_marker {
            let mut adopted = Anchor::establish(&now.path, self.exclude.clone(), wall_ns())?;
            adopted.proof.directory = self.proof.directory;
            adopted.advance(self.proof.generation, false, true)?;
            *self = adopted;
            return Ok(());
        }
        let inode = |root: &Root| root.stamp(b"").map(|it| it.inode);
        if inode(now) == inode(&self.root)
            && self.has_its_marks()
            && *self.mounts.get_or_insert_with(|| mounts.clone()) == mounts
        {
            // Where a file system keeps no time of birth, `chown` changes the marker's.
            self.marker_ns = now.marker_ns().unwrap_or(self.marker_ns);
            return Ok(());
        }
        Err(Error::Refused(format!(
            "{} was wiped or replaced: stop and start the service to get the stored files back, or create .mqraft/keep there, with its folder, to keep these",
            now.path.display()
        )))
    }

    /// Examines the directory after a failed copy. The stored one was current at `copied_ns`.
    pub(super) fn condition(&mut self, copied_ns: u64) -> Condition {
        let has_files_since = |listing: &Listing, since_ns| {
            listing
                .values()
                .any(|it| !it.kind.is_dir() && it.changed_ns >= since_ns)
        };
        if let Ok(now) = Root::open(&self.root.path) {
            match self.list(&now) {
                Ok(listing)
                    if listing.len() <= MAX_SYNCED_ENTRIES && !has_files_since(&listing, 0) => {}
                Ok(listing) if self.verify(&now, &listing).is_err() => return Condition::Replaced,
                Err(_) if !self.has_its_marks() => {}
                _ => return Condition::Intact,
            }
        }
        // The program may be writing on through its open files.
        match self
            .list(&self.root)
            .is_ok_and(|listing| has_files_since(&listing, copied_ns))
        {
            true => Condition::Replaced,
            false => Condition::Vanished,
        }
    }

    /// Raises the generation above `floor`, and returns the one that is on the disk. `is_unsaved`: the copy is behind.
    pub(super) fn advance(&mut self, floor: u64, is_sealed: bool, is_unsaved: bool) -> Result<u64> {
        if self.has_its_marks() {
            if is_sealed || is_unsaved {
                self.sync()?;
            }
            if is_unsaved && self.root.stamp(UNSAVED).is_none() {
                create(&self.root, UNSAVED)?;
            }
            self.proof.generation = self.proof.generation.max(floor).saturating_add(1);
            self.proof.is_sealed = is_sealed;
            let wrote = self.write_proof();
            self.written = read_proof(&self.root);
            match wrote {
                // A full disk does not keep a program from its own files. The marker alone identifies them then.
                Err(_) if self.written.is_none() => return Ok(0),
                other => other?,
            }
            self.root.remove_mark(KEEP)?;
        }
        Ok(self.written.as_ref().map_or(0, |proof| proof.generation))
    }

    /// The copy has caught up, and the cluster knows it.
    pub(super) fn note_saved(&mut self) -> Result<()> {
        self.root.remove_mark(UNSAVED)
    }

    /// The cluster has confirmed the copy that was taken at this time. The note is not synced: an older one only says less.
    pub(super) fn note_stored(&self, taken_ns: u64) -> Result<()> {
        let owner = self.root.stamp(b"").map(|it| it.owner);
        self.root.with("write", STORED, |dir, path| {
            let file = match unless_gone(open(dir, path))? {
                Some(file) => file,
                None => dir.create(path)?.into_std(),
            };
            set_modified(&file, taken_ns)?;
            owner.into_iter().for_each(|owner| give_to(&file, owner));
            Ok(())
        })
    }

    /// Before a copy is sent: a directory that counts in place of the copy must have all of it on the disk.
    pub(super) fn sync_if_unsaved(&mut self) -> Result<()> {
        self.root.stamp(UNSAVED).map_or(Ok(()), |_| self.sync())
    }

    fn has_its_marks(&self) -> bool {
        self.root.stamp(MARKER).is_some()
            && self
                .root
                .marker_birth_ns()
                .is_none_or(|born| born == self.marker_ns)
            && read_proof(&self.root) == self.written
    }

    fn list(&self, root: &Root) -> Result<Listing> {
        root.list(&self.exclude, MAX_SYNCED_ENTRIES)
    }

    fn sync(&mut self) -> Result<()> {
        let (begun_ns, synced_ns) = (wall_ns(), self.proof.synced_ns);
        let listing = self
            .list(&self.root)
            .ok()
            .filter(|it| it.len() <= MAX_SYNCED_ENTRIES && synced_ns <= begun_ns);
        let is_synced = listing.is_some_and(|mut listing| {
            listing
                .retain(|_, it| latest_change(it.changed_ns) >= synced_ns && !it.kind.is_symlink());
            listing.len() <= MOST_SINGLE_SYNCS
                && listing.keys().all(|path| self.root.sync(path).is_ok())
        });
        if !is_synced {
            self.root.sync_file_system()?;
        }
        self.proof.synced_ns = begun_ns;
        Ok(())
    }

    fn write_proof(&self) -> Result<()> {
        if self.written.is_none() {
            create(&self.root, PROOF)?;
        }
        let mut sector = to_json(&self.proof).to_vec();
        sector.resize(PROOF_SIZE, b' ');
        self.root.with("write", PROOF, |dir, path| {
            let file = dir
                .open_with(path, OpenOptions::new().write(true))?
                .into_std();
            file.write_all_at(&sector, 0)?;
            file.sync_data()
        })
    }
}

pub(super) fn read_proof(root: &Root) -> Option<Proof> {
    let mut sector = [0; PROOF_SIZE];
    open(&root.dir, as_path(PROOF))
        .ok()?
        .read_exact(&mut sector)
        .ok()?;
    serde_json::from_slice(&sector).ok()
}

/// Names the present boot and mount of a directory. Before Linux 6.8 the ids of mounts are used again; `fallback`, which
/// stands for one open handle, takes their place there.
pub(super) fn mount_of(root: &Root, fallback: u64) -> String {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, StatxFlags, statx};
        const MNT_ID_UNIQUE: u32 = 0x4000;
        if let Ok(found) = statx(
            &root.dir,
            "",
            AtFlags::EMPTY_PATH,
            StatxFlags::from_bits_retain(MNT_ID_UNIQUE),
        ) && found.stx_mask & MNT_ID_UNIQUE != 0
            && let Ok(boot) = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
        {
            return format!("{}/{}", boot.trim(), found.stx_mnt_id);
        }
    }
    format!(
        "{fallback:x}/{}",
        root.stamp(b"").map_or(0, |it| it.inode.0)
    )
}

/// The folders on which another file system is mounted.
fn mounts_in(listing: &Listing) -> BTreeSet<Vec<u8>> {
    let device_above = |path: &[u8]| Some(listing.get(service::files::parent(path)?)?.inode.0);
    let folders = listing.iter().filter(|(_, stamp)| stamp.kind.is_dir());
    let mounts =
        folders.filter(|(path, stamp)| device_above(path).is_some_and(|it| it != stamp.inode.0));
    mounts.map(|(path, _)| path.clone()).collect()
}

/// Makes an empty file in `.mqraft` that outlasts a power cut.
pub(super) fn create(root: &Root, path: &[u8]) -> Result<()> {
    make_own_folder(root)?;
    let file = root
        .with("create", path, |dir, path| dir.create(path))?
        .into_std();
    root.stamp(b"")
        .iter()
        .for_each(|stamp| give_to(&file, stamp.owner));
    root.sync(OWN_FOLDER.as_bytes())
}
