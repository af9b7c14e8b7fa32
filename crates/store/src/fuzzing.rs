//! For the fuzz targets: the names of the store's files, and segments whose frames have right checksums around any
//! payload.

use raft::{LogPosition, NodeKey};

use crate::crash::{CrashDisk, CrashFile};
use crate::disk::DiskFile;
use crate::segment::{Active, Preparation};
use crate::{files, frame};

/// The name of the file with the node's identity.
pub const IDENTITY: &str = files::IDENTITY;

/// The name of a segment that is being prepared.
pub const SEGMENT_TMP: &str = files::SEGMENT_TMP;

/// The name of the segment with this number.
pub fn segment_name(sequence: u64) -> String {
    files::segment(sequence)
}

/// The name of the snapshot of the log up to `last`.
pub fn snapshot_name(last: LogPosition) -> String {
    files::snapshot(last)
}

/// A segment that takes any payload.
pub struct Segment(Active<CrashFile>);

impl Segment {
    /// An empty segment of the smallest size, on a disk without faults.
    pub fn create(disk: &CrashDisk, key: NodeKey, sequence: u64) -> Segment {
        let mut prepared = Preparation::begin(disk, key, sequence, 4_096).expect("no fault");
        while !prepared.is_zeroed() {
            prepared.step().expect("no fault");
        }
        Segment(prepared.finish(disk).expect("no fault"))
    }

    /// Appends a frame that claims to hold so many records. False if the store never writes such a frame, or it does
    /// not fit.
    pub fn append(&mut self, batch: u64, records: u32, payload: &[u8]) -> bool {
        let (active, mut bytes) = (&mut self.0, Vec::new());
        frame::begin(&mut bytes);
        bytes.extend_from_slice(payload);
        let fits = active.has_room_for(frame::finished_size(&bytes));
        if records == 0 || payload.is_empty() || batch == 0 || !fits {
            return false;
        }
        frame::finish(&mut bytes, active.place, active.end, batch, records);
        let written = active.file.write_all_at(&bytes, active.end as u64);
        written.expect("no fault");
        active.end += bytes.len();
        true
    }
}
