//! Every version that a program has written, and the judgement of the rule. It reads none of the service's records.

use raft::Time;
use service::files::Head;

use super::AGE;

/// An index into the history.
pub(super) type Version = usize;

#[derive(Default)]
pub(in crate::services) struct History {
    /// The version from which each was made.
    parents: Vec<Option<Version>>,
    pub(super) copy: Option<(Head, Version)>,
    /// When a copy was last stored, or a program started.
    current_at: Time,
    last_machine: String,
    /// The newest version that the cluster could know of while the copy was too old, or at an orderly end.
    known: Option<Version>,
    pub(super) is_accepted: bool,
}

impl History {
    pub(in crate::services) fn lacks_copy(&self) -> bool {
        self.copy.is_none()
    }

    pub(in crate::services) fn stored(&self) -> Option<(Head, Version)> {
        self.copy.clone()
    }

    /// The cluster forgets all copies after this one, as in a take-over by time.
    pub(in crate::services) fn go_back_to(&mut self, copy: Option<(Head, Version)>) {
        (self.copy, self.known) = (copy, None);
    }

    pub(super) fn version_after(&mut self, parent: Option<Version>) -> Version {
        self.parents.push(parent);
        self.parents.len() - 1
    }

    /// Whether `later` has every write of `earlier`.
    pub(super) fn includes(&self, later: Option<Version>, earlier: Option<Version>) -> bool {
        let mut line = std::iter::successors(later, |version| self.parents[*version]);
        earlier.is_none_or(|earlier| line.find(|version| *version <= earlier) == Some(earlier))
    }

    pub(super) fn store(&mut self, head: Head, version: Version, now: Time) {
        assert!(
            self.includes(Some(version), self.copied()),
            "files: {} sets the copy back",
            head.writer.machine
        );
        self.is_accepted &= self.copied() == Some(version);
        (self.copy, self.current_at) = (Some((head, version)), now);
    }

    /// The holder has this version, and reaches the cluster.
    pub(super) fn note_contact(&mut self, version: Option<Version>, has_ended: bool, now: Time) {
        if has_ended || now > self.current_at + AGE {
            self.known = version;
        }
    }

    pub(super) fn judge_start(&mut self, machine: &str, version: Option<Version>, now: Time) {
        assert!(
            self.includes(version, self.copied()),
            "files: {machine} starts on {version:?}, which lacks writes of the copy"
        );
        // Without a copy, a file that a power cut has emptied is all that is left, as on one machine.
        let is_lost = self.copy.is_none() && version.is_none() && self.last_machine == machine;
        if std::mem::take(&mut self.is_accepted) || is_lost {
            self.known = None;
        }
        assert!(
            self.includes(version, self.known),
            "files: {machine} starts on {version:?}, and {:?} is known",
            self.known
        );
        (self.current_at, self.last_machine) = (now, machine.to_owned());
    }

    /// A machine's files are not kept for good.
    pub(super) fn judge_removal(&self, machine: &str, version: Option<Version>) {
        assert!(
            self.includes(self.copied(), version),
            "files: {machine} destroys the last copy of {version:?}"
        );
    }

    fn copied(&self) -> Option<Version> {
        self.copy.as_ref().map(|(_, version)| *version)
    }
}
