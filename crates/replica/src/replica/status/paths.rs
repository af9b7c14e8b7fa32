//! A node's place in the site: its machine, its brokers, and the paths over which the other members reach it.
//!
//! A connection proves little. An access list drops messages silently, a direct path hides that, and two followers never
//! talk to each other until their leader fails. So the paths are tested, but only while somebody asks for the status:
//!
//! ```text
//! asker ── status request ──► every member ── empty handshakes, to all and to each ──► every other member
//! asker ◄── paths: none yet ──┘                                                        notes sender and link
//! asker ── status request ──► every member
//! asker ◄── paths ────────────┘
//! ```
//!
//! A pair with the broker as tiebreaker also publishes its flags again. The results are for operators only: no decision
//! of the cluster rests on them, so a copy of a frame counts without being decrypted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::channel::link::Link;
use protocol::name::Name;
use protocol::topic::Topic;
use protocol::wire::{Body, Handshake, NodeReport, Path, Paths, name};
use raft::Time;

use crate::context::Phase;
use crate::replica::Replica;
use crate::trouble::Trouble;

/// How long a test runs before a missing message counts as lost, on a fast link.
const TEST_TIME: Duration = Duration::from_secs(1);

/// How many nodes with another cluster key are remembered, apart from members.
const MAX_OTHER_KEYS: usize = 16;

/// The shortest pause between two bursts of test messages.
const SEND_GAP: Duration = Duration::from_millis(50);

/// The most members whose paths are tested. The number of messages grows with the square of this.
const MAX_MEMBERS: usize = 16;

/// When the last broadcast and the last unicast of one sender arrived, by link. An access list may allow only one kind.
type Arrivals = [[Option<Time>; 2]; Link::MAX + 1];

/// What a node knows about its surroundings.
#[derive(Default)]
pub(crate) struct Site {
    pub(crate) machine: Option<u64>,
    /// Whether each broker ran on this machine when it was last connected.
    pub(crate) is_local: [bool; Link::MAX],
    /// Why the last attempt to connect to each broker was refused.
    pub(super) refusals: [Option<String>; Link::MAX],
    /// The other members at the time of the last test.
    arrivals: BTreeMap<Name, Arrivals>,
    /// When this node's flag and its peer's last arrived.
    flags: [Option<Time>; 2],
    /// When the present test began, and when it last sent its messages.
    test: Option<(Time, Time)>,
    /// The nodes whose last status was online and signed with another cluster key, and whether it said `leader`.
    pub(crate) other_key: BTreeMap<String, bool>,
}

impl Site {
    pub(crate) fn new(machine: Option<u64>) -> Site {
        Site {
            machine,
            ..Site::default()
        }
    }

    pub(crate) fn on_frame(&mut self, over: Link, topic: &Topic, now: Time) {
        let (from, kind) = match topic {
            Topic::Broadcast { from } => (from, 0),
            Topic::Unicast { from, .. } => (from, 1),
            Topic::Roll { .. } | Topic::Status { .. } => return,
        };
        if let Some(arrivals) = self.arrivals.get_mut(from) {
            arrivals[over.place()][kind] = Some(now);
        }
    }

    /// Notes a flag that was published just now. A retained one does not show that its node may still write.
    pub(crate) fn on_flag(&mut self, is_own: bool, now: Time) {
        self.flags[usize::from(!is_own)] = Some(now);
    }
}

impl Replica {
    /// Notes whether a broker that has just accepted a connection runs on this machine.
    pub(crate) fn set_broker_local(&mut self, link: Link, is_local: bool) {
        if let Some(known) = self.site.is_local.get_mut(link.place()) {
            *known = is_local;
        }
    }

    /// Notes why a connection has failed, with the remedy. `None` means that the broker is simply away.
    pub(crate) fn set_broker_refusal(&mut self, link: Link, cause: Option<String>) {
        if let Some(known) = self.site.refusals.get_mut(link.place()) {
            *known = cause;
        }
    }

    /// The members that look offline only because they use another cluster key.
    pub fn members_with_other_key(&self) -> BTreeSet<String> {
        let members = self.cx.other_members().map(|(_, member)| member.to_owned());
        members
            .filter(|member| self.site.other_key.contains_key(member))
            .collect()
    }

    /// `role` is that of a status which is online and signed with another cluster key; `None` for any other status.
    pub(crate) fn note_other_key(&mut self, node: &Name, role: Option<String>) {
        let node = node.as_str();
        // Retained statuses come before the log is read. A leader matters under any name.
        let may_matter = self.cx.raft.is_none() || role.as_deref() == Some("leader");
        let is_wanted = may_matter && self.site.other_key.len() < MAX_OTHER_KEYS
            || self.cx.other_members().any(|(_, member)| member == node);
        let is_wanted = is_wanted && node != self.cx.endpoint.name.as_str();
        if let Some(role) = role.filter(|_| is_wanted) {
            self.site
                .other_key
                .insert(node.to_owned(), role == "leader");
        } else {
            self.site.other_key.remove(node);
        }
    }

    pub(super) fn test_time(&self) -> Duration {
        self.cx.time_limit(TEST_TIME, 3)
    }

    /// Starts a test of the paths, or keeps the present one going.
    pub(crate) fn test_paths(&mut self) {
        let now = self.cx.now;
        let running = self.site.test;
        let running = running.filter(|(_, sent_at)| now.since(*sent_at) < 2 * self.test_time());
        if running.is_some_and(|(_, sent_at)| now.since(sent_at) < SEND_GAP)
            || self.cx.phase != Phase::Running
            || !self.cx.is_member(self.cx.endpoint.key)
        {
            return;
        }
        self.site.test = Some((running.map_or(now, |(began, _)| began), now));
        let members = self
            .cx
            .other_members()
            .filter_map(|(_, member)| name(member));
        let members = members.filter(|member| *member != self.cx.endpoint.name);
        let members: BTreeSet<Name> = members.take(MAX_MEMBERS).collect();
        self.site.arrivals.retain(|it, _| members.contains(it));
        let empty = Body::Handshake(Handshake::default());
        if !members.is_empty() {
            self.cx.endpoint.broadcast_in_lobby(&empty);
        }
        for member in members {
            self.cx.endpoint.send_in_lobby(&member, &empty);
            self.site.arrivals.entry(member).or_default();
        }
        let mut shows_flag = false;
        self.with_pair(|pair, node, _| shows_flag = pair.show_flag(node));
        if !shows_flag {
            self.site.flags = [Some(now); 2];
        }
    }

    /// The result of the test, once every expected message has arrived or the time is over.
    pub(super) fn paths(&self) -> Option<Paths> {
        if !self.cx.is_member(self.cx.endpoint.key) {
            return Some(Paths::default());
        }
        let (began, _) = self.site.test?;
        let is_recent =
            |at: &Option<Time>| at.is_some_and(|at| self.cx.now.since(at) < 3 * self.test_time());
        let path = |(from, arrivals): (&Name, &Arrivals)| {
            let works = |up: Link| arrivals[up.place()].iter().all(is_recent);
            let links = || {
                self.cx
                    .live
                    .iter()
                    .map(|up| up.link)
                    .filter(|up| works(*up))
            };
            Path {
                from: from.to_string(),
                brokers: links().filter(|link| !link.is_direct()).count() as u8,
                is_direct: links().any(Link::is_direct),
            }
        };
        let paths = Paths {
            peers: self.site.arrivals.iter().map(path).collect(),
            misses_flag: !self.site.flags.iter().all(is_recent),
        };
        let is_complete = |path: &Path| {
            let mut members = self.cx.other_members();
            let is_online = members.any(|(key, it)| it == path.from && self.cx.reaches(key, it));
            let has_direct = self
                .cx
                .direct
                .peers
                .iter()
                .flatten()
                .any(|it| *it == path.from);
            !is_online || path.brokers == self.connected_brokers() && path.is_direct >= has_direct
        };
        let is_complete = !paths.misses_flag && paths.peers.iter().all(is_complete);
        (is_complete || self.cx.now.since(began) >= self.test_time()).then_some(paths)
    }

    fn connected_brokers(&self) -> u8 {
        self.cx
            .live
            .iter()
            .filter(|up| !up.link.is_direct())
            .count() as u8
    }

    pub(super) fn report(&self) -> NodeReport {
        let troubles = self.troubles();
        let problems = troubles.iter().map(Trouble::problem);
        NodeReport {
            problems: problems.chain(self.missing_vote()).collect(),
            machine: self.site.machine,
            brokers: self.board.brokers.len() as u8,
            connected: self.connected_brokers(),
            local_brokers: self.site.is_local.iter().filter(|it| **it).count() as u8,
            paths: self.paths(),
        }
    }
}
