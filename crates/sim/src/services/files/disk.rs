//! A disk that forgets unsynced data and keeps its time, goes back to an image, or is wiped.

use raft::Time;
use service::files::{ChunkId, Content, Entry, Local, Manifest, Owner, Proof};

use super::history::{History, Version};

const FILE: &[u8] = b"data";

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Data {
    #[default]
    Missing,
    Empty,
    Version(Version),
}

#[derive(Clone, Default)]
pub(super) struct DiskContent {
    data: Data,
    synced: Data,
    changed_ns: u64,
    pub(super) marker_ns: Option<u64>,
    pub(super) proof: Option<Proof>,
    pub(super) is_unsaved: bool,
    pub(super) stored_ns: Option<u64>,
}

#[derive(Default)]
pub(in crate::services) struct Disk {
    pub(super) content: DiskContent,
    image: DiskContent,
    appends: bool,
    boots: u64,
    /// It has lost more than unsynced additions since the program last wrote, so it may need an operator.
    pub(in crate::services) is_damaged: bool,
}

impl Disk {
    pub(super) fn new(appends: bool) -> Disk {
        Disk {
            appends,
            ..Disk::default()
        }
    }

    pub(in crate::services) fn take_image(&mut self) {
        self.image = self.content.clone();
    }

    pub(in crate::services) fn go_back(&mut self) {
        (self.content, self.is_damaged) = (self.image.clone(), true);
    }

    pub(in crate::services) fn vanish(&mut self) {
        (self.content, self.is_damaged) = (DiskContent::default(), true);
    }

    /// At every third cut the kernel had just written everything out.
    pub(super) fn lose_power(&mut self) {
        self.boots += 1;
        let DiskContent { data, synced, .. } = &mut self.content;
        if data != synced && !self.boots.is_multiple_of(3) {
            *data = if self.appends { *synced } else { Data::Empty };
            self.is_damaged |= !self.appends;
        }
        *synced = *data;
    }

    pub(super) fn mount(&self) -> String {
        self.boots.to_string()
    }

    pub(super) fn version(&self) -> Option<Version> {
        match self.content.data {
            Data::Version(version) => Some(version),
            Data::Missing | Data::Empty => None,
        }
    }

    pub(super) fn write(&mut self, version: Version, now: Time) {
        (self.content.data, self.content.changed_ns, self.is_damaged) =
            (Data::Version(version), wall_ns(now), false);
    }

    pub(in crate::services) fn sync(&mut self, now: Time) {
        self.content.synced = self.content.data;
        self.content
            .proof
            .iter_mut()
            .for_each(|proof| proof.synced_ns = wall_ns(now));
    }

    pub(super) fn restore(&mut self, version: Version, now: Time) {
        self.content = DiskContent::default();
        self.write(version, now);
        self.sync(now);
    }

    pub(super) fn survey(&self, history: &History) -> Local {
        let (content, copy) = (
            &self.content,
            history.copy.as_ref().map(|(_, version)| *version),
        );
        let file_if = |holds: bool| holds.then(|| FILE.to_vec()).into_iter().collect();
        Local {
            is_outdated: false,
            manifest: manifest(content.data),
            changed_ns: [(FILE.to_vec(), content.changed_ns)].into(),
            marker_ns: content.marker_ns,
            is_unsaved: content.is_unsaved,
            is_vouched_for: false,
            is_chosen: false,
            needs_choice: false,
            is_added: false,
            proof: content.proof.clone(),
            mount: self.mount(),
            sent_ns: Vec::new(),
            stored_ns: content.stored_ns,
            extended: file_if(self.appends && history.includes(self.version(), copy)),
            emptied: file_if(copy.is_some() && content.data == Data::Empty),
        }
    }
}

pub(super) fn manifest(data: Data) -> Manifest {
    let (size, chunks) = match data {
        Data::Missing => return Manifest::default(),
        Data::Empty => (0, Vec::new()),
        Data::Version(version) => (8, vec![ChunkId::of(&version.to_le_bytes())]),
    };
    let entry = Entry {
        content: Content::File { size, chunks },
        mode: 0o600,
        modified_ns: 0,
        user: Owner::default(),
        group: Owner::default(),
    };
    Manifest {
        entries: [(FILE.to_vec(), entry)].into(),
    }
}

/// Never a whole millisecond, which would pass for the time of a coarse file system.
pub(super) fn wall_ns(now: Time) -> u64 {
    now.0 * 1_000 + 1
}
