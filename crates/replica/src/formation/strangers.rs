//! Nodes of another cluster under our name and key: noticed when they speak, asked whether they are
//! still there.
//!
//! Two clusters come to meet when brokers are bridged on which each was formed, or when a cluster
//! was formed anew and a node of the old one comes back. Each is sound by itself, but "the only
//! leader" of one means nothing to clients that use both. Which of them may make claims is settled in
//! `replica/identity/precedence.rs`.
//!
//! ```text
//! a (ours)                                     x (theirs)
//!   │ ◄──── frame of another cluster id ─────────│  a sign: shows which node wrote it, not when
//!   │ ───── Hello { question, our record } ─────►│  after a handshake x knows of us, and that we live
//!   │ ◄──── Hello { their record } ──────────────│  and a of x
//! ```
//!
//! Nothing is sent before there is a sign. All nodes hear a leader several times a lease, so all get the sign
//! of a cluster that has a leader, and one without makes no claims. A node that was met is asked again every
//! few seconds, until it is gone:
//!
//! - its status says that its session ended: a hint, which an older session's will may give too,
//!   so it is asked at once and given up after [`ENDED`] without an answer;
//! - it did not answer for [`SILENT`].

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use raft::{NodeKey, Time};

use crate::channel::keys::Incarnation;
use crate::name::Name;
use crate::wire::Report;

/// How many nodes of other clusters are remembered. A leader takes the place of one that does not lead; any other is
/// met again by its frames when those are gone.
const MAX_STRANGERS: usize = 8;

/// How often one that was met is asked whether it is still there.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// How often at the end, and before a node is known: an answer takes a handshake, two round trips.
const ASK_GAP: Duration = Duration::from_secs(1);

/// How often a frame of another cluster is opened to see whether our key sealed it.
const LOOK_GAP: Duration = Duration::from_millis(50);

/// How long one that was met counts without an answer. Longer than a broker takes to publish the
/// will of a silent session (10 s at a keepalive of 5 s, measured), so that what died is gone by
/// its will, and only what was cut off by this; and six questions, so that no lossy bridge makes
/// claims come and go.
const SILENT: Duration = Duration::from_secs(30);

/// How long after its session is said to have ended: three questions.
const ENDED: Duration = Duration::from_secs(3);

/// How long the claims of a cluster that is gone are waited for at most: a lease may last a year.
const LONGEST_CLAIM: Duration = Duration::from_secs(600);

/// The nodes of other clusters that are there.
#[derive(Default)]
pub(crate) struct Strangers {
    met: BTreeMap<NodeKey, Stranger>,
    look_at: Time,
    ask_at: Time,
    /// Until then a client may hold a claim of a cluster whose nodes are gone.
    claims_end_at: Option<Time>,
}

struct Stranger {
    name: Name,
    ask_at: Time,
    gone_at: Time,
    said: Said,
    told: Option<Announced>,
}

/// What a stranger said in its last hello.
pub(crate) struct Said {
    /// The digest of its formation record.
    pub(crate) cluster: [u8; 32],
    /// The node that founded its cluster by itself.
    pub(crate) newcomer: Option<(String, NodeKey)>,
    pub(crate) incarnation: Incarnation,
    /// It has our formation record, and another history.
    pub(crate) is_fork: bool,
    /// An operator has formed its cluster, or has recovered ours from it.
    pub(crate) is_deliberate: bool,
    pub(crate) rank: Rank,
    /// For two histories of a pair: whether an operator has chosen ours, neither, or the stranger's.
    pub(crate) in_pair: Option<Ordering>,
    pub(crate) needs_no_echo: bool,
    pub(crate) report: Report,
}

/// The place of our cluster beside a stranger's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank {
    First,
    /// Nothing but the names of the founders tells them apart.
    FirstByName,
    Second,
    /// The stranger's cluster has no leader.
    Unled,
}

/// The parts of our report that a stranger has to learn at once when they change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Announced {
    pub(crate) leads: bool,
    pub(crate) active_members: u32,
    pub(crate) bid: Option<u64>,
    pub(crate) echo: Option<u64>,
    pub(crate) knows_founder: bool,
    pub(crate) token_floor: u64,
}

impl Strangers {
    pub(crate) fn all(&self) -> impl Iterator<Item = (&Name, NodeKey, &Said)> {
        let met = self.met.iter();
        met.map(|(key, stranger)| (&stranger.name, *key, &stranger.said))
    }

    pub(crate) fn said(&self, key: NodeKey) -> Option<&Said> {
        self.met.get(&key).map(|stranger| &stranger.said)
    }

    pub(crate) fn is_fork(&self, key: NodeKey, incarnation: Incarnation) -> bool {
        let said = self.said(key);
        said.is_some_and(|said| said.is_fork && said.incarnation == incarnation)
    }

    /// The newest leader of a cluster, if it was met.
    pub(crate) fn leader_of(&self, cluster: [u8; 32]) -> Option<(NodeKey, &Said)> {
        let all = self.all().map(|(_, key, said)| (key, said));
        let leaders = all.filter(|(_, said)| said.cluster == cluster && said.report.leads);
        leaders.max_by_key(|(_, said)| said.report.term)
    }

    /// The newest leader of each other cluster.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = (&Name, &Said)> {
        let is_newest = |key, said: &Said| {
            let newest = self.leader_of(said.cluster);
            newest.is_some_and(|(newest, _)| newest == key)
        };
        let leaders = self
            .all()
            .filter(move |(_, key, said)| is_newest(*key, said));
        leaders.map(|(name, _, said)| (name, said))
    }

    /// Whether every stranger has echoed this bid, or follows a leader that has.
    pub(crate) fn all_echo(&self, bid: u64) -> bool {
        let echoes = |said: &Said| said.needs_no_echo || said.report.echo == Some(bid);
        self.all()
            .all(|(_, _, said)| match self.leader_of(said.cluster) {
                Some((_, leader)) if said.report.is_led => echoes(leader),
                _ => echoes(said),
            })
    }

    /// Whether a stranger has yet to be told this. From now on it counts as told.
    pub(crate) fn is_news(&mut self, key: NodeKey, told: Announced) -> bool {
        let stranger = self.met.get_mut(&key);
        stranger.is_some_and(|stranger| stranger.told.replace(told) != Some(told))
    }

    /// The first by name, while any is there.
    pub(crate) fn first(&self) -> Option<&Name> {
        self.met.values().map(|stranger| &stranger.name).min()
    }

    /// Whether a sign is worth opening.
    pub(crate) fn may_look(&mut self, now: Time) -> bool {
        let may = now >= self.look_at;
        if may {
            self.look_at = now + LOOK_GAP;
        }
        may
    }

    /// Whether a node that gave a sign is to be asked who it is.
    pub(crate) fn may_ask(&mut self, key: NodeKey, now: Time) -> bool {
        let may = now >= self.ask_at && !self.met.contains_key(&key);
        if may {
            self.ask_at = now + ASK_GAP;
        }
        may
    }

    /// It said itself, just now, that it is of another cluster.
    pub(crate) fn meet(&mut self, name: &Name, key: NodeKey, said: Said, now: Time) {
        if self.met.len() >= MAX_STRANGERS && !self.met.contains_key(&key) {
            let follower = self.all().find(|(_, _, known)| !known.report.leads);
            match follower.filter(|_| said.report.leads) {
                Some((_, follower, _)) => drop(self.met.remove(&follower)),
                None => return,
            }
        }
        if said.report.leads {
            // What its followers said of claims is older.
            let followers = self
                .met
                .values_mut()
                .filter(|known| known.said.cluster == said.cluster);
            followers.for_each(|known| known.said.report.longest_claim_ms = 0);
        }
        let before = self.met.get(&key);
        let before = before.filter(|before| before.said.incarnation == said.incarnation);
        let stranger = Stranger {
            name: name.clone(),
            ask_at: now + ASK_INTERVAL,
            gone_at: now + SILENT,
            told: before.and_then(|before| before.told),
            said,
        };
        self.met.insert(key, stranger);
    }

    /// Its session is said to have ended.
    pub(crate) fn on_end(&mut self, key: NodeKey, now: Time) {
        if let Some(stranger) = self.met.get_mut(&key) {
            stranger.ask_at = now;
            stranger.gone_at = stranger.gone_at.min(now + ENDED);
        }
    }

    /// We were cut off: no answer could have arrived.
    pub(crate) fn on_reconnected(&mut self, now: Time) {
        for stranger in self.met.values_mut() {
            stranger.ask_at = now;
            stranger.gone_at = now + SILENT;
        }
    }

    /// Forgets nodes that are gone. Whether none is left.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        self.claims_end_at.take_if(|at| now >= *at);
        for (_, gone) in self
            .met
            .extract_if(.., |_, stranger| now >= stranger.gone_at)
        {
            let claim = Duration::from_millis(gone.said.report.longest_claim_ms);
            let ends_at = (!claim.is_zero()).then(|| now + claim.min(LONGEST_CLAIM));
            self.claims_end_at = self.claims_end_at.max(ends_at);
        }
        self.met.is_empty()
    }

    pub(crate) fn may_have_left_claims(&self) -> bool {
        self.claims_end_at.is_some()
    }

    /// The nodes to ask now whether they are still there.
    pub(crate) fn due(&mut self, now: Time) -> Vec<(Name, NodeKey)> {
        let mut due = Vec::new();
        for (key, stranger) in self.met.iter_mut().filter(|(_, s)| now >= s.ask_at) {
            let hurry = stranger.gone_at.since(now) <= ENDED;
            stranger.ask_at = now + if hurry { ASK_GAP } else { ASK_INTERVAL };
            due.push((stranger.name.clone(), *key));
        }
        due
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let next = |stranger: &Stranger| stranger.ask_at.min(stranger.gone_at);
        self.met.values().map(next).chain(self.claims_end_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Since an earlier bid this cluster may have yielded, and the other one have made claims.
    #[test]
    fn only_the_echo_of_the_present_bid_counts() {
        let said = Said {
            cluster: [1; 32],
            newcomer: None,
            incarnation: Incarnation([2; 16]),
            is_fork: false,
            is_deliberate: false,
            rank: Rank::First,
            in_pair: None,
            needs_no_echo: false,
            report: Report {
                leads: true,
                is_led: true,
                echo: Some(7),
                ..Report::default()
            },
        };
        let mut strangers = Strangers::default();
        strangers.meet(&Name::new("x").unwrap(), NodeKey(3), said, Time(0));
        assert!(strangers.all_echo(7) && !strangers.all_echo(8));
    }
}
