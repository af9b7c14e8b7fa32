//! The rule that keeps a new cluster from displacing one that has data.
//!
//! A node without the data neither creates a cluster nor gives up its own while there is evidence that the data exists:
//!
//! | source | shows | until |
//! |---|---|---|
//! | the retained topic `leader` | the members that store user keys | an operator gives them up, or they are ephemeral and back with empty disks |
//! | the same, and retained statuses | a stopped cluster, which may have services | all its nodes are back with empty disks |
//! | an empty node's hello | what that node has read on the topic `leader` | it no longer says so, or an operator gives them up |
//! | a peer's hello | that the peer stores user keys | this node has a leader's log |
//! | the same, if the peer has since returned without state | that the keys may be in another directory | this node has a leader's log, or an operator gives them up |
//! | a peer's hello that reports such a return | the same | it no longer does |
//! | another data directory of this machine | that it holds user keys | this node has a leader's log |
//!
//! Nodes that may replace their cluster (`split_brain/refound.rs`) ignore the second row. An operator can overrule all.
//!
//! Evidence counts whichever cluster key signed it, because a rebuilt machine has a new key. It only ever makes a node
//! wait, so a forgery costs availability and no data. `--auto`, `elect` and `mqraft setup` all ask
//! [`Evidence::obstacle`]. `pair/other_key.rs` applies the same rule to a node that is about to continue alone.

use std::collections::BTreeSet;

use protocol::channel::keys::ClusterId;
use protocol::leader_record::LeaderRecord;
use protocol::name::Name;
use protocol::wire::{Hello, Holds};

use crate::presence::MAX_NODES;
use crate::trouble::Trouble;

/// The data directory of another node on this machine that holds user keys.
#[derive(Clone, Debug)]
pub struct KeysOnDisk {
    /// The directory, for messages.
    pub path: String,
    /// The cluster that the keys belong to.
    pub cluster: ClusterId,
}

/// The evidence that a process has collected.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// The topic `leader`, and its last message.
    hint: Option<(String, LeaderRecord)>,
    /// An operator has given up the cluster since the last hint.
    is_given_up: bool,
    /// Other nodes that have been in a cluster, according to their statuses.
    members: BTreeSet<Name>,
    /// Nodes of this node's cluster that have said that they store keys.
    peers_with_keys: BTreeSet<Name>,
    /// The nodes that had reported keys, and have since restarted with an empty data directory.
    emptied: BTreeSet<Name>,
    /// A member that knows of such peers, and their names.
    reported: Option<(Name, Vec<String>)>,
    pub(crate) on_disk: Option<KeysOnDisk>,
    /// This node's directory ends with its process, and presumably so did those of the others.
    pub(crate) is_ephemeral: bool,
}

impl Evidence {
    /// Takes a message on the topic `leader`. An empty one is an operator's word that the cluster is gone.
    pub(crate) fn on_hint(&mut self, topic: &str, record: Option<LeaderRecord>) {
        self.is_given_up = record.is_none();
        if self.is_given_up {
            self.forget_emptied();
        }
        self.hint = record.map(|record| (topic.to_owned(), record));
    }

    /// A status shows that another node has been in a cluster, or that it has just started with an empty disk.
    pub(crate) fn on_status(&mut self, node: &Name, is_member: bool) {
        set(&mut self.members, node, is_member);
    }

    pub(crate) fn on_hello(&mut self, node: &Name, hello: &Hello, is_foreign: bool) {
        let is_empty = hello.holds == Holds::Nothing;
        if is_empty && !self.is_ephemeral && self.peers_with_keys.contains(node) {
            set(&mut self.emptied, node, true);
        }
        let has_keys = hello.standing.is_some_and(|it| !it.is_free_of_keys);
        set(&mut self.peers_with_keys, node, has_keys && !is_foreign);
        self.reported.take_if(|(reporter, _)| reporter == node);
        if !(is_empty || is_foreign || hello.keys_on.is_empty() || self.is_given_up) {
            self.reported = Some((node.clone(), hello.keys_on.clone()));
        }
        // Waiting beside a cluster that has a leader would only keep this node out of it.
        if is_foreign && hello.standing.is_some_and(|it| it.is_led) {
            self.forget_emptied();
        }
    }

    fn forget_emptied(&mut self) {
        self.emptied.clear();
        self.reported = None;
    }

    /// This node has the log of its cluster's leader, which replaces older evidence.
    pub(crate) fn on_leaders_log(&mut self) {
        self.peers_with_keys.clear();
        self.forget_emptied();
        self.on_disk = None;
    }

    /// An operator has given up the keys.
    pub(crate) fn clear(&mut self) {
        *self = Evidence {
            is_ephemeral: self.is_ephemeral,
            is_given_up: true,
            ..Evidence::default()
        };
    }

    pub(crate) fn retain_peers(&mut self, is_kept: impl FnMut(&Name) -> bool) {
        self.peers_with_keys.retain(is_kept);
    }

    pub(crate) fn peers_with_keys(&self) -> impl Iterator<Item = &Name> {
        self.peers_with_keys.iter()
    }

    /// All nodes that are said to store keys.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &Name> {
        self.hint
            .iter()
            .flat_map(|(_, hint)| &hint.keys_on)
            .chain(&self.peers_with_keys)
            .chain(&self.emptied)
    }

    /// The nodes that this one tells the others to wait for.
    pub(super) fn holders_to_announce(&self, is_empty: bool) -> Vec<String> {
        let hint = self.hint.iter().filter(|_| is_empty && !self.is_ephemeral);
        hint.flat_map(|(_, hint)| &hint.keys_on)
            .chain(&self.emptied)
            .map(Name::to_string)
            .collect()
    }

    /// Whether what other nodes have read on the topic `leader` is void. Their hellos may be older than its deletion.
    pub(super) fn is_given_up(&self) -> bool {
        self.is_given_up
    }

    pub(super) fn has_hint(&self) -> bool {
        self.hint.is_some()
    }

    /// Whether this node's cluster stores keys, even if its own log lacks them.
    pub(crate) fn shows_keys_in(&self, own: ClusterId) -> bool {
        !(self.peers_with_keys.is_empty() && self.emptied.is_empty())
            || self.reported.is_some()
            || self.key_owners(own).any(|is_own| is_own)
    }

    /// Whether another cluster stores keys.
    pub(crate) fn shows_keys_outside(&self, own: ClusterId) -> bool {
        self.key_owners(own).any(|is_own| !is_own)
    }

    /// For the broker and the disk, if they show keys: whether those belong to `cluster`.
    fn key_owners(&self, cluster: ClusterId) -> impl Iterator<Item = bool> {
        let hint = self.hint.as_ref().filter(|(_, hint)| hint.has_keys());
        let on_disk = self.on_disk.as_ref().map(|keys| keys.cluster == cluster);
        hint.and_then(|(_, hint)| hint.is_of(cluster))
            .into_iter()
            .chain(on_disk)
    }

    /// Why no cluster may be created now. `is_empty` tells whether a node is known to have an empty disk.
    ///
    /// An empty disk does not show that the node's keys are gone, since it may have been started in another directory.
    pub(crate) fn obstacle(
        &self,
        awaits: Awaits,
        is_empty: impl Fn(&Name) -> bool,
    ) -> Option<Trouble> {
        if let Some(KeysOnDisk { path, .. }) = &self.on_disk {
            return Some(Trouble::KeysOnDisk { path: path.clone() });
        }
        if let Some((_, nodes)) = self.reported.clone() {
            return Some(Trouble::KeysOffline { nodes });
        }
        let (topic, hint) = self.hint.as_ref()?;
        let nodes: Vec<String> = hint
            .keys_on
            .iter()
            .filter(|node| !(self.is_ephemeral && is_empty(node)))
            .map(Name::to_string)
            .collect();
        let stopped = Trouble::Stopped {
            leader: hint
                .leader
                .as_ref()
                .map_or("a node".to_owned(), Name::to_string),
            topic: topic.clone(),
        };
        let may_return = !hint.leader.as_ref().is_some_and(&is_empty) || !self.members.is_empty();
        match awaits {
            Awaits::AnyCluster => (may_return || !nodes.is_empty()).then_some(stopped),
            Awaits::Keys => (!nodes.is_empty()).then_some(Trouble::KeysOffline { nodes }),
        }
    }
}

/// The stopped clusters that an empty node waits for.
#[derive(Clone, Copy)]
pub(crate) enum Awaits {
    AnyCluster,
    Keys,
}

fn set(nodes: &mut BTreeSet<Name>, node: &Name, is_in: bool) {
    if !is_in {
        nodes.remove(node);
    } else if nodes.len() < MAX_NODES {
        nodes.insert(node.clone());
    }
}
