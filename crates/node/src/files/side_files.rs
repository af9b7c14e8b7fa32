//! The small files that a node keeps in its data directory beside the log. Their names are hidden, so that an earlier
//! release does not take them for another program's.

use std::io::Read;
use std::path::Path;

use bytes::Bytes;

use crate::boxed::unblock;

/// None of these files is longer, unless it is damaged.
const MAX_BYTES: u64 = 64 << 10;

/// A file beside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SideFile {
    /// The notes of a node of a pair.
    Pair,
    /// The last addresses of the brokers' names.
    Brokers,
    /// The back-off after failed work.
    Work,
    /// An empty marker that a node of `elect` has stored keys here. It is visible even if the log fails to open.
    HasKeys,
}

impl SideFile {
    pub(crate) fn name(self) -> &'static str {
        match self {
            SideFile::Pair => ".pair.json",
            SideFile::Brokers => ".brokers",
            SideFile::Work => ".work.json",
            SideFile::HasKeys => ".has-keys",
        }
    }

    /// `None` if there is no such file. One that cannot be read is empty.
    pub(crate) async fn read(self, data_dir: &Path) -> Option<Bytes> {
        let path = data_dir.join(self.name());
        let reading = unblock(move || {
            let mut bytes = Vec::new();
            let file = std::fs::File::open(path);
            match file.and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes)) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
                _ => Some(bytes.into()),
            }
        });
        reading.await.unwrap_or(Some(Bytes::new()))
    }
}
