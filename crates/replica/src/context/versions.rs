//! Tracks the members' frame versions during a rolling upgrade.
//!
//! While an online member runs an older build, the leader starts nothing that the member would not understand: no change
//! of members or settings, and no transfer. An offline member blocks nothing, since it may never return. If it returns
//! with its old build, it rejects the frames that it cannot read, and logs that.

use protocol::channel::frame::{OLDEST, USUAL};
use protocol::wire::command::LEASE_TAG_VERSION;
use protocol::wire::{payload_version, snapshot_version};
use raft::{Durable, Entry, NodeKey};

use crate::context::Context;

impl Context {
    /// Explains why features beyond frame version 1 cannot be used now. Returns `None` if they can.
    pub(crate) fn older_build(&self) -> Option<String> {
        if self.endpoint.speaks() < USUAL {
            let me = &self.endpoint.name;
            return Some(format!("{me} is kept at an older frame version"));
        }
        let raft = self.raft.as_ref()?;
        let members = raft.configuration().all_members();
        let others = members.filter(|key| *key != self.endpoint.key);
        others.into_iter().find_map(|key| self.older_build_of(key))
    }

    /// Explains why this member prevents the use of newer frames. Returns `None` if it does not.
    pub(crate) fn older_build_of(&self, key: NodeKey) -> Option<String> {
        let speaks = self.endpoint.peers.speaks(key);
        if speaks >= Some(USUAL) || !self.is_responsive(key) {
            return None;
        }
        let name = self.display_name(key);
        match speaks {
            Some(_) => Some(format!("{name} runs an older build: upgrade it first")),
            None => Some(format!("{name} has not said yet which build it runs")),
        }
    }

    /// Whether an online member runs an older build. This is cheap in the usual case, because every write asks.
    pub(crate) fn is_mixed(&self) -> bool {
        self.may_be_mixed && self.older_build().is_some()
    }

    /// Whether this node and all members that are online speak this frame version.
    pub(crate) fn all_speak(&self, version: u8) -> bool {
        self.raft.is_some() && self.versions_below(version).next().is_none()
    }

    /// Like [`Context::all_speak`], but ignores a member that has never answered this process. Its status may be stale.
    pub(crate) fn all_that_answered_speak(&self, version: u8) -> bool {
        self.versions_below(version).flatten().next().is_none()
    }

    /// Whether this leader may put a random tag into the id of a new lease. No older node can follow the log past it.
    ///
    /// An untagged id delays nothing, so this waits for more than [`Context::all_speak`] does: for each older process
    /// that this one has ever admitted, and for observers that have not said yet which build they run.
    pub(crate) fn may_tag_leases(&self) -> bool {
        let peers = &self.endpoint.peers;
        let is_unknown = |key| !self.is_member(key) && peers.speaks(key).is_none();
        let all_can_follow = || {
            self.all_speak(LEASE_TAG_VERSION)
                && peers.all_speak().is_none_or(|it| it >= LEASE_TAG_VERSION)
                && !self.presence.active().any(|node| is_unknown(node.key))
        };
        self.endpoint.speaks() >= LEASE_TAG_VERSION
            && (self.store.leases().has_tagged() || all_can_follow())
    }

    /// The frame versions of this node and of online members that are below `version`, or unknown.
    fn versions_below(&self, version: u8) -> impl Iterator<Item = Option<u8>> {
        let members = self.raft.iter();
        let others = members
            .flat_map(|raft| raft.configuration().all_members())
            .filter(|key| *key != self.endpoint.key)
            .map(|key| (key, self.endpoint.peers.speaks(key)))
            .filter(move |(key, speaks)| *speaks < Some(version) && self.is_responsive(*key));
        let own = Some(self.endpoint.speaks()).filter(|speaks| *speaks < version);
        (own.into_iter().map(Some)).chain(others.map(|(_, speaks)| speaks))
    }

    /// Whether a member answers this leader, or has sent this node a message.
    pub(super) fn is_responsive(&self, key: NodeKey) -> bool {
        let follower = self.raft.as_ref().and_then(|raft| raft.follower(key));
        let name = self
            .raft
            .as_ref()
            .and_then(|raft| raft.configuration().name(key));
        follower.is_some_and(|follower| follower.is_heard) || self.presence.has_spoken(key, name)
    }

    /// Chooses a frame version for broadcasts that all members and all admitted processes can read.
    pub(crate) fn update_broadcast_version(&mut self) {
        if !std::mem::take(&mut self.outdated.versions) {
            return;
        }
        let Some(raft) = &self.raft else { return };
        let members = raft.configuration().all_members();
        let peers = &self.endpoint.peers;
        let spoken = members
            .filter(|key| *key != self.endpoint.key)
            .map(|key| peers.speaks(key).unwrap_or(OLDEST))
            .chain(peers.all_speak());
        let lowest = spoken.min().unwrap_or(USUAL);
        self.endpoint.set_broadcast_version(lowest);
        self.may_be_mixed = self.older_build().is_some();
    }
}

/// Whether a build before frame version 4 would apply these entries differently, without noticing.
///
/// A runtime has to make the directory unreadable for such a build before it stores them.
pub fn misleads_older_builds(entries: &[Entry]) -> bool {
    let mut versions = entries.iter().map(|entry| payload_version(&entry.payload));
    versions.any(|version| version >= LEASE_TAG_VERSION)
}

/// Whether the disk holds data that needs a newer frame version than `newest`.
pub(crate) fn needs_newer_version(durable: &Durable, newest: u8) -> bool {
    let snapshot = durable.snapshot.iter();
    let snapshot = snapshot.map(|snapshot| snapshot_version(&snapshot.meta));
    let entries = durable.entries.iter();
    let entries = entries.map(|entry| payload_version(&entry.payload));
    snapshot.chain(entries).any(|version| version > newest)
}
