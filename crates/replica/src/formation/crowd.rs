//! Keeps empty nodes from all greeting each other when many start together.
//!
//! A broadcast hello costs a handshake with every empty node that hears it. So in a *crowd*, one node broadcasts, and the
//! others send their hellos to that node alone, or to the leader once there is one:
//!
//! ```text
//! a   ── status ── waits 1 s ── hello to all ── listens ── founds
//! b   ── status ── waits 2 s ──────└─► hello to a ───────────└─► joins
//! z   ── status ── waits 6 s ──────└─► hello to a ───────────└─► joins
//! ```
//!
//! The statuses tell a node how many are starting, and how many of those have smaller names. They may be stale, so they
//! only set a timer, after which the node broadcasts after all. The node that broadcasts still hears every other, and
//! only a node that has broadcast may found. A crowd therefore delays a founding, and relaxes none of its rules.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{Hello, Holds};
use raft::Time;

use super::{HELLO_INTERVAL, Lobby};
use crate::presence::MAX_NODES;
use crate::presence::rush::{CROWD, is_rush};

/// The wait of the smallest name. With each further turn, twice as many nodes would broadcast.
const TURN: Duration = HELLO_INTERVAL.saturating_mul(2);

/// The time that each starting node adds to a turn, since the node that broadcasts has to answer them all.
const HANDSHAKE_TIME: Duration = Duration::from_millis(10);

/// How often the pause between two hellos to a formed cluster doubles.
const MAX_DOUBLINGS: u32 = 3;

#[derive(Default)]
pub(super) struct Crowd {
    /// The other nodes whose status says `starting`.
    starting: BTreeSet<Name>,
    /// How many of them have a smaller name than this node.
    ahead: usize,
    /// When this node last published a birth.
    born_at: Time,
    /// When the last of a rush arrived.
    arrival_at: Time,
    /// This node broadcasts no hello before then.
    pub(super) silent_until: Time,
    /// The node that gets its hellos meanwhile.
    contact: Option<Name>,
    /// Until then, the contact is a node of a formed cluster.
    joins_until: Time,
    /// The number of unanswered hellos to a formed cluster.
    unanswered: u32,
}

impl Crowd {
    fn is_large(&self) -> bool {
        self.starting.len() >= CROWD
    }

    /// How long a node waits before it broadcasts, if `ahead` nodes have smaller names.
    fn turn(&self, ahead: usize) -> Duration {
        let later = TURN + HANDSHAKE_TIME * self.starting.len() as u32;
        TURN + later * (ahead + 1).ilog2()
    }

    fn wait(&mut self, now: Time) {
        self.silent_until = match self.is_large() {
            true => now + self.turn(self.ahead),
            false => now + HELLO_INTERVAL,
        };
    }
}

impl Lobby {
    /// Voters that form a cluster together have to hear each other, and all have to hear of a decision to found.
    fn may_keep_silent(&self) -> bool {
        (self.is_auto() || self.observes()) && self.told_holds() == Holds::Nothing
    }

    /// How many other nodes are starting, if they are a crowd.
    pub(crate) fn crowd_size(&self) -> Option<usize> {
        self.crowd.is_large().then_some(self.crowd.starting.len())
    }

    /// Holds the next hello back until this node's status returns, and with it those of all nodes that started earlier.
    pub(crate) fn await_own_status(&mut self, now: Time) {
        self.crowd.born_at = now;
        self.crowd.wait(now);
    }

    pub(crate) fn on_own_status(&mut self, now: Time) {
        if self.is_silent(now) && !self.crowd.is_large() {
            (self.crowd.silent_until, self.hello_at) = (now, now);
        }
    }

    /// Takes the status of another node, whose tag verified.
    pub(crate) fn on_status(&mut self, node: &Name, is_starting: bool, now: Time) {
        if !self.may_keep_silent() {
            return;
        }
        let (crowd, ahead) = (&mut self.crowd, usize::from(*node < self.me));
        if !is_starting {
            crowd.ahead -= ahead * usize::from(crowd.starting.remove(node));
        } else if crowd.starting.len() < MAX_NODES && crowd.starting.insert(node.clone()) {
            crowd.ahead += ahead;
            let awaits_own = now < crowd.silent_until && !crowd.is_large();
            if is_rush(crowd.starting.len(), now.since(crowd.born_at)) || awaits_own {
                crowd.arrival_at = now;
                crowd.wait(now);
            }
        }
    }

    /// Leaves the broadcasts to an empty node that would found before this one.
    pub(super) fn defer_to_founder(&mut self, from: &Name, hello: &Hello, now: Time) {
        let is_listed = !hello.voters.is_empty() || hello.expect.is_some();
        let own = (self.witness, !self.may_found(), &self.me);
        // A client's hello looks like that of `--join`, but a client has no status.
        let is_node = hello.auto || self.crowd.starting.contains(from);
        let is_first = is_node && !is_listed && (hello.witness, !hello.auto, from) < own;
        if hello.question && is_first && !self.is_joining(now) {
            self.defer_to(from, now);
        }
    }

    /// A node of a formed cluster has sent a broadcast. A cluster that this node does not join may have to be replaced.
    pub(crate) fn defer_to_cluster(&mut self, from: &Name, now: Time) {
        if !self.awaits_voters() {
            self.defer_to(from, now);
            self.crowd.joins_until = self.crowd.silent_until;
        }
    }

    /// A node that is not admitted yet has sent a broadcast. On a busy broker, its handshake can take many turns.
    pub(crate) fn await_handshake(&mut self, from: &Name, now: Time) {
        if self.crowd.is_large() && *from < self.me && self.crowd.starting.contains(from) {
            self.crowd.wait(now);
        }
    }

    fn defer_to(&mut self, node: &Name, now: Time) {
        if self.crowd.is_large() {
            self.crowd.wait(now);
            if self.crowd.contact.replace(node.clone()).is_none() {
                self.news(now);
            }
        }
    }

    /// Whether at least [`CROWD`] nodes would found first, so that this one need not prepare to lead.
    pub(crate) fn stands_by(&self, now: Time) -> bool {
        self.crowd.ahead >= CROWD && self.is_silent(now)
    }

    /// Whether an empty node's broadcast is worth no handshake, because that node is about to fall silent.
    pub(crate) fn ignores_hello(&self, from: &Name, is_probing: bool, now: Time) -> bool {
        let crowd = &self.crowd;
        if !self.is_silent(now) {
            return is_probing && self.may_keep_silent();
        }
        let is_early = || {
            let ahead = crowd.starting.range::<Name, _>(..from).count();
            now + HELLO_INTERVAL < crowd.arrival_at + crowd.turn(ahead)
        };
        is_probing || self.is_joining(now) || !crowd.is_large() || is_early()
    }

    fn is_joining(&self, now: Time) -> bool {
        now < self.crowd.joins_until && !self.awaits_voters()
    }

    fn is_silent(&self, now: Time) -> bool {
        now < self.crowd.silent_until && self.may_keep_silent()
    }

    /// The hello to send now, if one is due, and its receiver unless it is for all.
    pub(crate) fn due(&mut self, now: Time) -> Option<(Option<Name>, Hello)> {
        if self.formation().is_some() || now < self.hello_at {
            return None;
        }
        let to = if self.is_silent(now) {
            self.hello_at = self.crowd.silent_until;
            let contact = self.crowd.contact.clone()?;
            // A founder forgets a silent node, but a cluster needs only one hello.
            self.crowd.unanswered = match self.is_joining(now) {
                true => MAX_DOUBLINGS.min(self.crowd.unanswered + 1),
                false => 0,
            };
            self.hello_at = self.hello_at.min(now + TURN * (1 << self.crowd.unanswered));
            Some(contact)
        } else {
            (self.hello_at, self.crowd.contact) = (now + HELLO_INTERVAL, None);
            // Observers ignore each other's hellos, so none of them speaks for the others.
            if self.observes() && self.crowd.is_large() {
                self.crowd.wait(now);
            }
            None
        };
        self.last_hello = Some(now);
        Some((to, self.hello(true)))
    }

    /// The node that this one expects to found the cluster, or to let it in.
    pub(crate) fn awaited_node(&self) -> Option<Name> {
        let founder = || self.rivals().into_iter().find(|name| *name < self.me);
        self.crowd.contact.clone().or_else(founder)
    }
}
