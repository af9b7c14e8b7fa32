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

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use protocol::channel::link::Link;
use protocol::name::Name;
use protocol::topic::Topic;
use protocol::wire::{Body, Handshake, NodeReport, Path, Paths, Problem, name};
use raft::Time;

use crate::announcer::Announcer;
use crate::context::{Context, Phase};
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
pub(super) struct Site {
    machine: Option<u64>,
    /// Whether each broker ran on this machine when it was last connected.
    is_local: [bool; Link::MAX],
    /// Why the last attempt to connect to each broker was refused.
    refusals: [Option<String>; Link::MAX],
    /// The other members at the time of the last test.
    arrivals: LiteMap<Name, Arrivals>,
    /// When this node's flag and its peer's last arrived.
    flags: [Option<Time>; 2],
    /// When the present test began, and when it last sent its messages.
    test: Option<(Time, Time)>,
    /// The nodes whose last status was online and signed with another cluster key, and whether it said `leader`.
    other_key: LiteMap<String, bool>,
}

impl Site {
    pub(super) fn new(machine: Option<u64>) -> Site {
        Site {
            machine,
            ..Site::default()
        }
    }
}

impl Announcer {
    pub(crate) fn on_frame(&mut self, over: Link, topic: &Topic, now: Time) {
        let (from, kind) = match topic {
            Topic::Broadcast { from } => (from, 0),
            Topic::Unicast { from, .. } => (from, 1),
            Topic::Roll { .. } | Topic::Status { .. } => return,
        };
        if let Some(arrivals) = self.site.arrivals.get_mut(from) {
            arrivals[over.place()][kind] = Some(now);
        }
    }

    /// Notes a flag that was published just now. A retained one does not show that its node may still write.
    pub(crate) fn on_flag(&mut self, is_own: bool, now: Time) {
        self.site.flags[usize::from(!is_own)] = Some(now);
    }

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
    pub(crate) fn members_with_other_key(&self, cx: &Context) -> BTreeSet<String> {
        let members = cx.other_members().map(|(_, member)| member.to_owned());
        members
            .filter(|member| self.site.other_key.contains_key(member))
            .collect()
    }

    /// Records whether a node uses another cluster key. `role` comes from an online status that is signed with such a
    /// key, and is `None` for any other status.
    pub(crate) fn note_other_key(&mut self, cx: &Context, node: &Name, role: Option<String>) {
        let node = node.as_str();
        // Retained statuses come before the log is read. A leader matters under any name.
        let may_matter = cx.raft.is_none() || role.as_deref() == Some("leader");
        let is_wanted = may_matter && self.site.other_key.len() < MAX_OTHER_KEYS
            || cx.other_members().any(|(_, member)| member == node);
        let is_wanted = is_wanted && node != cx.endpoint.name.as_str();
        if let Some(role) = role.filter(|_| is_wanted) {
            self.site
                .other_key
                .insert(node.to_owned(), role == "leader");
        } else {
            self.site.other_key.remove(node);
        }
    }

    /// Starts a test of the paths, or continues the current one. Returns whether it has sent messages.
    pub(crate) fn test_paths(&mut self, cx: &mut Context) -> bool {
        let now = cx.now;
        let running = self.site.test;
        let running = running.filter(|(_, sent_at)| now.since(*sent_at) < 2 * test_time(cx));
        if running.is_some_and(|(_, sent_at)| now.since(sent_at) < SEND_GAP)
            || cx.phase != Phase::Running
            || !cx.is_member(cx.endpoint.key)
        {
            return false;
        }
        self.site.test = Some((running.map_or(now, |(began, _)| began), now));
        let members = cx.other_members().filter_map(|(_, member)| name(member));
        let members = members.filter(|member| *member != cx.endpoint.name);
        let members: BTreeSet<Name> = members.take(MAX_MEMBERS).collect();
        self.site.arrivals.retain(|it, _| members.contains(it));
        let empty = Body::Handshake(Handshake::default());
        if !members.is_empty() {
            cx.endpoint.broadcast_in_lobby(&empty);
        }
        for member in members {
            cx.endpoint.send_in_lobby(&member, &empty);
            self.site.arrivals.entry(member).or_default();
        }
        true
    }

    /// This node has no flag to publish, so the test does not wait for any.
    pub(crate) fn skip_flag_test(&mut self, now: Time) {
        self.site.flags = [Some(now); 2];
    }

    /// The result of the test, once every expected message has arrived or the time is over.
    pub(super) fn paths(&self, cx: &Context) -> Option<Paths> {
        if !cx.is_member(cx.endpoint.key) {
            return Some(Paths::default());
        }
        let (began, _) = self.site.test?;
        let is_recent =
            |at: &Option<Time>| at.is_some_and(|at| cx.now.since(at) < 3 * test_time(cx));
        let path = |(from, arrivals): (&Name, &Arrivals)| {
            let works = |up: Link| arrivals[up.place()].iter().all(is_recent);
            let links = || cx.live.iter().map(|up| up.link).filter(|up| works(*up));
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
            let mut members = cx.other_members();
            let is_online = members.any(|(key, it)| it == path.from && cx.reaches(key, it));
            let has_direct = cx.direct.peers.iter().flatten().any(|it| *it == path.from);
            !is_online || path.brokers == connected_brokers(cx) && path.is_direct >= has_direct
        };
        let is_complete = !paths.misses_flag && paths.peers.iter().all(is_complete);
        (is_complete || cx.now.since(began) >= test_time(cx)).then_some(paths)
    }

    pub(crate) fn report(&self, cx: &Context, problems: Vec<Problem>) -> NodeReport {
        NodeReport {
            problems,
            machine: self.site.machine,
            brokers: self.brokers.len() as u8,
            connected: connected_brokers(cx),
            local_brokers: self.site.is_local.iter().filter(|it| **it).count() as u8,
            paths: self.paths(cx),
            at_stake: None,
        }
    }

    /// Returns a trouble for each broker without a session. A node without any session has nobody to report to, and
    /// returns none unless it has direct paths or is in a pair.
    pub(crate) fn lost_brokers(&self, cx: &Context, is_in_pair: bool) -> Vec<Trouble> {
        let is_up = |place| cx.live.iter().any(|up| Some(up.link) == Link::new(place));
        let brokers = self.brokers.iter().enumerate();
        let mut lost: Vec<_> = brokers.filter(|(place, _)| !is_up(*place)).collect();
        // Nodes may list the brokers in different orders, and a status merges only identical texts.
        lost.sort_by_key(|(_, url)| *url);
        lost.retain(|_| !cx.live.is_empty() || cx.direct.peers.is_some() || is_in_pair);
        let all = self.brokers.len();
        let has_partner = cx.raft.as_ref().is_some_and(|it| it.partner().is_some());
        let trouble = |(place, url): &(usize, &String)| Trouble::NoBroker {
            url: (*url).clone(),
            cause: self.site.refusals.get(*place).cloned().flatten(),
            connected: all - lost.len(),
            all,
            is_pair: is_in_pair && has_partner,
        };
        lost.iter().map(trouble).collect()
    }

    /// Why a broker has refused the last connection, with the remedy.
    pub(crate) fn broker_refusal(&self) -> Option<&str> {
        self.site
            .refusals
            .iter()
            .flatten()
            .next()
            .map(String::as_str)
    }

    pub(crate) fn machine(&self) -> Option<u64> {
        self.site.machine
    }

    /// Whether the first broker runs on this machine.
    pub(crate) fn hosts_broker(&self) -> bool {
        self.site.is_local[0]
    }

    /// The online nodes with another cluster key, and whether each says that it leads.
    pub(crate) fn nodes_with_other_key(&self) -> &LiteMap<String, bool> {
        &self.site.other_key
    }
}

pub(super) fn test_time(cx: &Context) -> Duration {
    cx.time_limit(TEST_TIME, 3)
}

fn connected_brokers(cx: &Context) -> u8 {
    cx.live.iter().filter(|up| !up.link.is_direct()).count() as u8
}
