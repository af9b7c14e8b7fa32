//! Records a checksum of everything that the nodes of a test do, for scripts/fingerprints.sh.

use std::fmt::Debug;
use std::fs::File;
use std::io::Write;

use bytes::Bytes;

use crate::{Effect, Publish, Replica};

/// Appends a line to the file that `MQRAFT_FINGERPRINTS` names when it is dropped. Does nothing without the variable.
pub(super) struct Fingerprint {
    file: Option<File>,
    hasher: crc32fast::Hasher,
}

impl Fingerprint {
    pub(super) fn new() -> Fingerprint {
        let open = |path| File::options().create(true).append(true).open(path);
        Fingerprint {
            file: std::env::var_os("MQRAFT_FINGERPRINTS").map(|path| open(path).unwrap()),
            hasher: crc32fast::Hasher::new(),
        }
    }

    pub(super) fn mix_step(&mut self, node: &Replica, effects: &[Effect]) {
        if self.file.is_none() {
            return;
        }
        for effect in effects {
            match effect {
                // Most effects are frames, and formatting their bytes is slow.
                Effect::Publish(publish) => {
                    self.hasher.update(&publish.payload);
                    self.mix(Publish {
                        payload: Bytes::new(),
                        ..publish.clone()
                    });
                }
                other => self.mix(other),
            }
        }
        // After an event, a runtime asks the node what has changed.
        if effects.iter().any(|it| matches!(it, Effect::Event(_))) {
            self.mix((node.facts(), node.consumers()));
        }
        let leases = (node.lease(), node.finishing_lease(), node.held_epoch());
        self.mix((node.next_deadline(), leases, node.read_pause()));
    }

    fn mix(&mut self, value: impl Debug) {
        self.hasher.update(format!("{value:?}").as_bytes());
    }
}

impl Drop for Fingerprint {
    fn drop(&mut self) {
        let Some(file) = &mut self.file else { return };
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("unnamed");
        let line = format!("{test} {:08x}\n", self.hasher.clone().finalize());
        file.write_all(line.as_bytes()).unwrap();
    }
}
