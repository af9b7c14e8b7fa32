//! Chooses the files with which a service starts on a newly active machine.
//!
//! The machine keeps its local directory, restores the cluster's copy, or waits. This module also
//! decides what happens to local files that differ from the copy.
//!
//! If the copy is current, the local directory is kept only if it provably has everything in the
//! copy. When in doubt the copy wins, which loses no more changes than the copy's allowed age. If
//! the copy is behind, the directory that [`Custody`] names wins, and an operator decides doubtful
//! cases.
//!
//! Timestamps are compared only if they come from the same machine. After a reboot or remount they
//! can show that a directory is stale, but not that it is current, because ext4 can keep a file's
//! new timestamp and lose its data.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use status::files::{Behind, Custody, Head, OwnFiles, Proof, Writer};

use super::manifest::{Content, Manifest, parent};

/// How much earlier than a change its time on a file system may be.
const COARSE_NS: u64 = 2_000_000_000;

/// The directory of the machine that gets the service.
#[derive(Clone, Debug, Default)]
pub struct Local {
    /// Its entries. A file that was too large to be read has no chunks.
    pub manifest: Manifest,
    /// When each entry was last changed in any way (`ctime`), in nanoseconds since 1970.
    pub changed_ns: BTreeMap<Vec<u8>, u64>,
    /// When its marker was made, if it has one.
    pub marker_ns: Option<u64>,
    /// It has had changes that were not stored in time. All that the copy has of it is on its disk.
    pub is_unsaved: bool,
    /// As a standby, it has seen that the service has newer files.
    pub is_outdated: bool,
    /// An operator has said that its files count as they are.
    pub is_vouched_for: bool,
    /// A [`Choice`](super::Choice) of its files is in force.
    pub is_chosen: bool,
    /// Its files were there before the service, and only an operator may give them up.
    pub needs_choice: bool,
    /// The service was added again to a directory that it had used, and a user may have put files there.
    pub is_added: bool,
    /// `None` unless this version has run the service in it.
    pub proof: Option<Proof>,
    /// The present boot and mount, as in [`Proof::mount`].
    pub mount: String,
    /// When this process took the last copies that it has sent, as in [`Writer::taken_ns`].
    pub sent_ns: Vec<u64>,
    /// When the last copy was taken that the cluster has confirmed to this directory, as in [`Writer::taken_ns`].
    pub stored_ns: Option<u64>,
    /// The files that begin with all that the copy has of them.
    pub extended: BTreeSet<Vec<u8>>,
    /// The files that have content in the copy, and here nothing or only zeros.
    pub emptied: BTreeSet<Vec<u8>>,
}

/// The change to the directory before the program starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// Its files count.
    Keep,
    /// The copy counts. The directory is an earlier state of it.
    Replace,
    /// The copy counts. The directory may have files that exist nowhere else, so it is kept for good.
    SetAside,
}

/// Why a machine may not start the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// This other machine has the newest files.
    Elsewhere(String),
    /// It had the newest files, and its directory is another one now, or an earlier state.
    Unproven,
    /// The cluster knows of no files, as after a change of the service's name, and the directory was a standby's.
    Outdated,
    /// It has the newest files, but a power cut seems to have emptied this one.
    Emptied(Vec<u8>),
    /// The directory has a user's files, but the service has started with different ones.
    Choice,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Elsewhere(machine) => write!(f, "only {machine} has the newest files"),
            Wait::Choice => f.write_str("its sync-dir has other files than the service"),
            Wait::Unproven => f.write_str(
                "its directory is not the one that had the newest files: mount or put back that one, or create .mqraft/keep in this one to use it as it is",
            ),
            Wait::Outdated => f.write_str(
                "its directory has a standby's old files, and no copy is stored: start the service on the machine that ran it last, or create .mqraft/keep in this directory to use it as it is",
            ),
            Wait::Emptied(path) => write!(
                f,
                "a power cut has emptied {:?}: repair that file, or create .mqraft/keep in the directory to use it as it is",
                String::from_utf8_lossy(path)
            ),
        }
    }
}

/// All that decides a takeover.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The machine that gets the service.
    pub machine: &'a str,
    /// Its directory.
    pub local: &'a Local,
    /// The stored copy.
    pub copy: Option<(&'a Head, &'a Manifest)>,
    /// The cluster's record of the newest files.
    pub custody: Option<&'a Custody>,
    /// The machine's setting accepts a copy of any age.
    pub accepts_stale: bool,
}

impl Evidence<'_> {
    /// Decides which files count.
    ///
    /// # Errors
    /// If the program would start on files that are known to be too old, and no operator has accepted that.
    pub fn takeover(&self) -> Result<Takeover, Wait> {
        if self.local.is_vouched_for && self.own_custody().is_some() {
            return Ok(Takeover::Keep);
        }
        if self.local.is_chosen && self.local.manifest.has_files() {
            return Ok(Takeover::Keep);
        }
        if self.has_rival_files() {
            return Err(Wait::Choice);
        }
        let is_unknown = self.copy.is_none() && self.custody.is_none();
        if is_unknown
            && self.local.is_outdated
            && self.differs()
            && !(self.local.is_vouched_for || self.accepts_stale)
        {
            return Err(Wait::Outdated);
        }
        let custody = self.valid_custody();
        let Some(custody) = custody.filter(|it| it.behind.is_some() || self.is_unreported()) else {
            return Ok(self.against_copy());
        };
        let is_accepted =
            self.accepts_stale || custody.behind.as_ref().is_some_and(|it| it.accepted);
        // The machine has gone on alone, but its directory shows that it has not run this service since.
        let has_not_run =
            |proof: &Proof| custody.directory == 0 && proof.generation <= custody.generation;
        let is_own_presumed = custody.is_presumed && custody.machine == self.machine;
        if is_own_presumed && self.local.proof.as_ref().is_some_and(has_not_run) {
            return Ok(self.against_copy());
        }
        match self.prove_newest(custody) {
            Ok(()) => Ok(Takeover::Keep),
            Err(_) if is_accepted => Ok(self.against_copy()),
            Err(wait) => Err(wait),
        }
    }

    /// Whether the directory has files, and other ones than the copy.
    pub fn differs(&self) -> bool {
        let differs = |(_, copy)| self.local.differences(copy).next().is_some();
        self.local.manifest.has_files() && self.copy.is_none_or(differs)
    }

    /// Whether the directory has a user's files, although the service runs with those of another machine.
    pub fn has_rival_files(&self) -> bool {
        let writers = self.copy.into_iter().flat_map(|(head, _)| head.writers());
        let ran_on: Vec<&str> = writers
            .map(|it| &*it.machine)
            .chain(self.custody.map(|it| &*it.machine))
            .collect();
        let is_new = self.local.needs_choice && !ran_on.contains(&self.machine);
        let last = self
            .valid_custody()
            .map(|it| &*it.machine)
            .or(ran_on.first().copied());
        let is_added_again = self.local.is_added
            && last != Some(self.machine)
            && self.against_copy() != Takeover::Replace;
        (is_new || is_added_again) && !self.accepts_stale && !ran_on.is_empty() && self.differs()
    }

    /// The files that an operator could choose in place of the service's.
    pub fn own_files(&self) -> Option<OwnFiles> {
        let takeover = self.takeover();
        let awaits_choice = takeover == Err(Wait::Choice);
        (awaits_choice || takeover == Ok(Takeover::SetAside) && self.differs()).then(|| OwnFiles {
            bytes: self.local.manifest.size(),
            modified_ms: self.local.manifest.modified_ms(),
            awaits_choice,
        })
    }

    /// Whether another machine has run the service since, and has other files. The directory remembers that, because
    /// the cluster forgets it when the service is renamed or removed.
    pub fn is_outdated(&self) -> bool {
        let ran_elsewhere = self
            .valid_custody()
            .is_some_and(|it| it.machine != self.machine);
        ran_elsewhere
            && !matches!(self.takeover(), Ok(Takeover::Keep) | Err(Wait::Choice))
            && self.differs()
    }

    /// Whether this directory has stored a copy that the cluster no longer knows, as after a take-over by time.
    pub fn has_lost_copies(&self) -> bool {
        let mut writers = self.copy.into_iter().flat_map(|(head, _)| head.writers());
        let known = writers.find(|it| it.machine == self.machine);
        self.local.stored_ns > known.map(|it| it.taken_ns)
    }

    /// Whether the service goes on without files that were stored once. Writes just before a crash do not count.
    pub fn is_left_behind(&self) -> bool {
        self.has_lost_copies() && self.takeover() == Ok(Takeover::SetAside) && self.differs()
    }

    /// Why this takeover does not bring all files of the last holder, if it does not. A drill fails for that.
    pub fn shortfall(&self) -> Option<&'static str> {
        let last = self.valid_custody().filter(|it| it.machine != self.machine);
        if !self.copy.is_some_and(|(_, copy)| copy.has_files()) {
            Some(
                "no files arrived, because the sync-dir has never held one: set it to the directory where the program keeps its files",
            )
        } else if last.is_some_and(|it| it.is_open || it.behind.is_some()) {
            Some(
                "the last changes to its files did not arrive: see the log of the machine that it came from",
            )
        } else {
            None
        }
    }

    /// Whether the next copy comes from another machine, or from files that an operator has put in. Only then does the
    /// present one become the previous copy: restarts in place must not push out the copy from before a takeover.
    pub fn changes_hands(&self) -> bool {
        self.local.is_vouched_for
            || self.custody.is_some_and(|it| it.is_unsynced)
            || self
                .copy
                .is_some_and(|(head, _)| head.writer.machine != self.machine)
    }

    /// When the copy was taken, in milliseconds since 1970.
    pub fn copied_ms(&self) -> Option<u64> {
        self.copy.map(|(head, _)| head.writer.taken_ns / 1_000_000)
    }

    /// The record to write before the program starts. The caller adds its token and its directory, and raises the generation.
    pub fn next_custody(&self) -> Custody {
        let earlier = self.own_custody().and_then(|it| it.behind.as_ref());
        let behind = Behind {
            accepted: self.accepts_stale,
            is_replaced: false,
            ..earlier.cloned().unwrap_or_else(|| {
                Behind::new(
                    "the files that it started with are still being copied",
                    self.copied_ms(),
                )
            })
        };
        Custody {
            machine: self.machine.to_owned(),
            generation: self.custody.map_or(0, |it| it.generation),
            base_ns: self.copy.map_or(0, |(head, _)| head.writer.taken_ns),
            is_open: true,
            behind: (self.takeover() == Ok(Takeover::Keep) && self.differs()).then_some(behind),
            ..Custody::default()
        }
    }

    /// The record to write for a standby whose copy fell behind while it could not tell the cluster, or that finds the
    /// record outdated.
    pub fn late_report(&self) -> Option<Custody> {
        let custody = match self.valid_custody() {
            Some(custody) if custody.behind.is_none() && self.is_unreported() => custody.clone(),
            // A machine of an earlier version has gone on with the copy, so the record must pin the service no longer.
            None if self.custody.is_some_and(|it| it.behind.is_some()) => {
                return self.custody.map(|it| Custody {
                    behind: None,
                    is_open: false,
                    ..it.clone()
                });
            }
            // An earlier version has run the service here.
            None if self.local.is_unsaved && self.against_copy() == Takeover::Keep => Custody {
                machine: self.machine.to_owned(),
                ..Custody::default()
            },
            _ => return None,
        };
        let mut behind = Behind::new("its last changes could not be stored", self.copied_ms());
        behind.accepted = self.accepts_stale;
        self.differs().then_some(Custody {
            behind: Some(behind),
            ..custody
        })
    }

    fn valid_custody(&self) -> Option<&Custody> {
        self.custody
            .filter(|it| !self.copy.is_some_and(|(head, _)| it.is_overtaken_by(head)))
    }

    fn own_custody(&self) -> Option<&Custody> {
        self.valid_custody().filter(|it| it.machine == self.machine)
    }

    /// Whether the directory itself knows that the copy is behind.
    fn is_unreported(&self) -> bool {
        self.local.is_unsaved
            && self.differs()
            && self.own_custody().is_some_and(|it| self.is_named_by(it))
    }

    /// Whether this is the record's directory, and no earlier state of it.
    fn is_named_by(&self, custody: &Custody) -> bool {
        match &self.local.proof {
            proof if custody.is_presumed && custody.directory == 0 => proof
                .as_ref()
                .is_some_and(|it| it.generation > custody.generation),
            _ if custody.directory == 0 => self.copy.is_none() || self.own_writer().is_some(),
            Some(proof) => {
                proof.directory == custody.directory && proof.generation >= custody.generation
            }
            None => custody.generation == 0 && self.local.marker_ns == Some(custody.directory),
        }
    }

    /// The last copy of this very directory.
    fn own_writer(&self) -> Option<&Writer> {
        let mut writers = self.copy?.0.writers();
        writers.find(|it| it.machine == self.machine && Some(it.marker_ns) == self.local.marker_ns)
    }

    fn prove_newest(&self, custody: &Custody) -> Result<(), Wait> {
        let local = self.local;
        if custody.machine != self.machine {
            return Err(Wait::Elsewhere(custody.machine.clone()));
        }
        let may_be_empty = custody.directory == 0 && self.copy.is_none();
        if !self.is_named_by(custody) || !(local.manifest.has_files() || may_be_empty) {
            return Err(Wait::Unproven);
        }
        if let Some(path) = local.emptied_by_power_cut() {
            return Err(Wait::Emptied(path.to_vec()));
        }
        let has_the_copy =
            local.is_unsaved || custody.is_presumed || self.against_copy() == Takeover::Keep;
        has_the_copy.ok_or(Wait::Unproven)
    }

    /// Decides where the copy is good enough.
    fn against_copy(&self) -> Takeover {
        let (local, Some((head, copy))) = (self.local, self.copy) else {
            return Takeover::Keep;
        };
        if !local.manifest.has_files() {
            return Takeover::Replace;
        }
        let has_gone_back = self.own_custody().is_some_and(|it| !self.is_named_by(it));
        let is_newer = |own| {
            !has_gone_back && local.is_ahead_of(copy, own) && local.has_lost_nothing(copy, own)
        };
        match self.own_writer() {
            _ if !copy.has_files() => Takeover::Keep,
            Some(own) if *own == head.writer && is_newer(own) => Takeover::Keep,
            Some(own) if *own != head.writer && local.was_stored(copy, own) => Takeover::Replace,
            _ if local.equals_earlier_copy(head) => Takeover::Replace,
            _ => Takeover::SetAside,
        }
    }
}

impl Local {
    /// The paths at which the copy has something else. A file that was too large to be read goes by its size and time.
    fn differences<'a>(&'a self, copy: &'a Manifest) -> impl Iterator<Item = &'a Vec<u8>> {
        let seems_same = |path: &[u8]| {
            let (own, stored) = (self.manifest.entries.get(path)?, copy.entries.get(path)?);
            let (
                Content::File { size, chunks },
                Content::File {
                    size: stored_size, ..
                },
            ) = (&own.content, &stored.content)
            else {
                return None;
            };
            Some(chunks.is_empty() && size == stored_size && own.modified_ns == stored.modified_ns)
        };
        let paths = self.manifest.entries.keys().chain(copy.entries.keys());
        paths.filter(move |path| {
            !self.manifest.agrees_with(copy, path) && seems_same(path) != Some(true)
        })
    }

    fn is_on_same_mount(&self) -> bool {
        self.proof
            .as_ref()
            .is_some_and(|proof| proof.mount == self.mount)
    }

    /// Whether no power cut can have taken anything away that the copy has.
    fn has_lost_nothing(&self, copy: &Manifest, own: &Writer) -> bool {
        let has_ended = match &self.proof {
            Some(proof) if own.digest.is_some() => proof.is_sealed,
            _ => own.unsaved_ns == 0 || self.is_unsaved,
        };
        let is_addition = |path: &Vec<u8>| {
            copy.content(path).is_none() || self.extended.contains(path) || is_rebuilt(path)
        };
        self.is_on_same_mount()
            || has_ended && self.emptied_by_power_cut().is_none()
            || self.differences(copy).all(is_addition)
    }

    /// A file that has lost its content since the last sync. SQLite empties its journals by itself.
    fn emptied_by_power_cut(&self) -> Option<&[u8]> {
        let synced_ns = self.proof.as_ref().map_or(0, |proof| proof.synced_ns);
        let is_journal = |path: &[u8]| {
            ["-wal", "-shm", "-journal"]
                .iter()
                .any(|end| path.ends_with(end.as_bytes()))
        };
        let mut emptied = self.emptied.iter().map(Vec::as_slice);
        emptied
            .find(|path| self.changed_at(path) > synced_ns && !is_journal(path))
            .filter(|_| !self.is_on_same_mount())
    }

    /// Whether every difference came about after the copy was taken. Otherwise the disk has gone back: it is an old
    /// image, or a power cut has undone writes.
    fn is_ahead_of(&self, copy: &Manifest, own: &Writer) -> bool {
        // This needs no times, which do not show the writes to a mapped file.
        if self.is_on_same_mount() && self.sent_ns.contains(&own.taken_ns) {
            return true;
        }
        let mut differences = self.differences(copy).filter(|path| !is_rebuilt(path));
        differences.all(|path| {
            // Files that came in a renamed folder keep their own times.
            let folders = upwards(path).filter(|it| !it.is_empty());
            let changed = folders.map(|it| self.changed_at(it)).max().unwrap_or(0);
            latest_change(changed) >= own.taken_ns
        })
    }

    /// Whether the directory is as it was in its last copy. For a copy of an earlier version, only times can tell.
    fn was_stored(&self, copy: &Manifest, own: &Writer) -> bool {
        if let Some(digest) = own.digest {
            return digest == self.manifest.digest();
        }
        !self.is_unsaved
            && self.manifest.entries.iter().all(|(path, entry)| {
                entry.content == Content::Folder
                    || self.manifest.agrees_with(copy, path)
                    || self.changed_at(path) <= own.taken_ns
            })
    }

    /// Whether the directory equals the last copy of any earlier writer, as a backup or a cloned disk may.
    fn equals_earlier_copy(&self, head: &Head) -> bool {
        let digest = Some(self.manifest.digest());
        head.earlier.iter().any(|it| it.digest == digest)
    }

    /// A removal shows in the time of the nearest folder that is left.
    fn changed_at(&self, path: &[u8]) -> u64 {
        upwards(path)
            .find_map(|path| self.changed_ns.get(path).copied())
            .unwrap_or(0)
    }
}

/// The latest moment at which a file with this time can have been changed.
pub fn latest_change(changed_ns: u64) -> u64 {
    changed_ns.saturating_add(match changed_ns.is_multiple_of(1_000_000) {
        true => COARSE_NS,
        // One tick of the kernel's clock, at most.
        false => COARSE_NS / 100,
    })
}

/// Whether this is the index that SQLite maps into memory beside a database, and rebuilds at its start.
fn is_rebuilt(path: &[u8]) -> bool {
    path.ends_with(b"-shm")
}

/// A path, and the folders above it.
fn upwards(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(path), |path| parent(path))
}

#[cfg(test)]
mod tests;
