//! The table of foreign nodes: those of other clusters, or of other histories of ours.
//!
//! A node is *suspected* from a sign until it answers, which takes two round trips. A leader lets no claim begin
//! meanwhile, but it waits only once for each node: a sign shows which node wrote it, not when, and may be a replay.
//!
//! A node is *met* once its hello has shown it to be foreign. It is asked again every few seconds, until it is gone:
//!
//! - its status says that its session ended: a hint, which an older session's will may give too,
//!   so it is asked at once and given up after [`ENDED`] without an answer;
//! - it did not answer for [`SILENT`].

use std::time::Duration;

use litemap::LiteMap;
use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::Report;
use raft::{NodeKey, Time};

use super::rank::Rank;

/// How many nodes of other clusters are remembered. A leader takes the place of one that does not lead; any other is
/// met again by its frames when those are gone.
const MAX_CONTACTS: usize = 8;

/// How often one that was met is asked whether it is still there.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// How often at the end, and before a node is known: an answer takes a handshake, two round trips.
const ASK_GAP: Duration = Duration::from_secs(1);

/// How often a frame of another cluster is opened to see whether our key sealed it.
const OPEN_GAP: Duration = Duration::from_millis(50);

/// How long one that was met counts without an answer. Longer than a broker takes to publish the
/// will of a silent session (10 s at a keepalive of 5 s, measured), so that what died is gone by
/// its will, and only what was cut off by this; and six questions, so that no lossy bridge makes
/// claims come and go.
const SILENT: Duration = Duration::from_secs(30);

/// How long after its session is said to have ended: three questions.
const ENDED: Duration = Duration::from_secs(3);

/// How long the claims of a cluster that is gone are waited for at most: a lease may last a year.
const LONGEST_CLAIM: Duration = Duration::from_mins(10);

const MAX_SUSPECTS: usize = 8;

/// How long a sign counts for a node that does not lead yet.
const SIGN_LASTS: Duration = Duration::from_secs(10);

/// How long a leader waits for an answer on a fast link. The other node's link may be slower.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// How long a node that did not answer is not waited for again.
const IGNORED_FOR: Duration = Duration::from_mins(1);

/// The nodes that are of other clusters, or seem to be.
#[derive(Default)]
pub(super) struct Others {
    nodes: LiteMap<NodeKey, Other>,
    open_at: Time,
    ask_at: Time,
    /// Until then a client may hold a claim of a cluster whose nodes are gone.
    claims_end_at: Option<Time>,
}

/// It has a suspicion, a contact, or both: a node that was met is suspected again when it has restarted.
struct Other {
    name: Name,
    suspicion: Option<(Sign, Inquiry)>,
    contact: Option<Contact>,
}

/// Why a node is suspected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sign {
    /// Its status says that it leads. That is no news if it is a member.
    Status,
    /// It sent a frame of another cluster, or of a term that is over.
    Frame,
}

/// How far a suspicion has been followed up.
#[derive(Clone, Copy)]
enum Inquiry {
    Noted { until: Time },
    Asked { again_at: Time, until: Time },
    Ignored { until: Time },
}

/// A node has said itself that it is of another cluster.
struct Contact {
    /// When it last said so.
    met_at: Time,
    ask_at: Time,
    gone_at: Time,
    /// Its process has published a farewell, which unlike a will is proof of its end.
    has_stopped: bool,
    state: ForeignClusterState,
    announced: Option<Announced>,
}

/// What a foreign node said in its last hello.
pub(crate) struct ForeignClusterState {
    /// The digest of its formation record.
    pub(super) cluster: [u8; 32],
    /// The node that founded its cluster by itself.
    pub(super) newcomer: Option<(String, NodeKey)>,
    pub(super) incarnation: Incarnation,
    /// It has our formation record, and another history.
    pub(crate) is_fork: bool,
    /// An operator has formed its cluster, or has recovered ours from it.
    pub(super) is_deliberate: bool,
    pub(super) rank: Rank,
    /// Whether the foreign node stores user keys.
    pub(super) has_keys: bool,
    pub(super) report: Report,
}

impl ForeignClusterState {
    /// Whether its cluster has a leader, and ours has to yield to it.
    pub(super) fn outranks_us(&self) -> bool {
        self.report.is_led && !self.rank.is_first()
    }
}

/// The parts of our report that a foreign node has to learn at once when they change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Announced {
    pub(super) leads: bool,
    pub(super) is_led: bool,
    pub(super) active_members: u32,
    pub(super) bid: Option<u64>,
    pub(super) echo: Option<u64>,
    pub(super) knows_founder: bool,
    pub(super) token_floor: u64,
    pub(super) may_lack_writes: bool,
    pub(super) gives_way: bool,
}

impl Others {
    // Nodes that were met.

    fn contact(&mut self, key: NodeKey) -> Option<&mut Contact> {
        self.nodes.get_mut(&key)?.contact.as_mut()
    }

    fn contacts(&mut self) -> impl Iterator<Item = &mut Contact> {
        self.nodes
            .iter_mut()
            .filter_map(|(_, other)| other.contact.as_mut())
    }

    fn entry(&mut self, name: &Name, key: NodeKey) -> &mut Other {
        let new = || Other {
            name: name.clone(),
            suspicion: None,
            contact: None,
        };
        self.nodes
            .entry(key)
            .and_modify(|other| other.name = name.clone())
            .or_insert_with(new)
    }

    fn prune(&mut self) {
        self.nodes
            .retain(|_, other| other.suspicion.is_some() || other.contact.is_some());
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&Name, NodeKey, &ForeignClusterState)> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|(key, other)| Some((&other.name, *key, &other.contact.as_ref()?.state)))
    }

    pub(super) fn state(&self, key: NodeKey) -> Option<&ForeignClusterState> {
        Some(&self.nodes.get(&key)?.contact.as_ref()?.state)
    }

    pub(super) fn met_at(&self, key: NodeKey) -> Option<Time> {
        Some(self.nodes.get(&key)?.contact.as_ref()?.met_at)
    }

    pub(super) fn is_fork(&self, key: NodeKey, incarnation: Incarnation) -> bool {
        let state = self.state(key);
        state.is_some_and(|state| state.is_fork && state.incarnation == incarnation)
    }

    /// The newest leader of a cluster, if it was met.
    pub(super) fn leader_of(&self, cluster: [u8; 32]) -> Option<(NodeKey, &ForeignClusterState)> {
        let all = self.all().map(|(_, key, state)| (key, state));
        let leaders = all.filter(|(_, state)| state.cluster == cluster && state.report.leads);
        leaders.max_by_key(|(_, state)| state.report.term)
    }

    /// The newest leader of each other cluster.
    pub(super) fn leaders(&self) -> impl Iterator<Item = (&Name, &ForeignClusterState)> {
        let is_newest = |key, state: &ForeignClusterState| {
            let newest = self.leader_of(state.cluster);
            newest.is_some_and(|(newest, _)| newest == key)
        };
        let leaders = self
            .all()
            .filter(move |(_, key, state)| is_newest(*key, state));
        leaders.map(|(name, _, state)| (name, state))
    }

    /// Whether every foreign node has echoed this bid, or follows a leader that has.
    pub(super) fn all_echo(&self, bid: u64) -> bool {
        let echoes = |state: &ForeignClusterState| state.report.echo == Some(bid);
        self.all()
            .all(|(_, _, state)| match self.leader_of(state.cluster) {
                Some((_, leader)) if state.report.is_led => echoes(leader),
                _ => echoes(state),
            })
    }

    /// Whether some foreign node has echoed this bid.
    pub(super) fn any_echoes(&self, bid: u64) -> bool {
        self.all().any(|(.., state)| state.report.echo == Some(bid))
    }

    /// Whether a foreign node has bid, or would lead without an echo.
    pub(super) fn may_go_on(&self) -> bool {
        let mut states = self.all().map(|(.., state)| state);
        states.any(|it| it.report.bid.is_some() || it.is_fork)
    }

    /// Whether every foreign node, or its leader, has said after this time that it would have to listen before it leads.
    pub(super) fn all_lack_right_after(&self, since: Time) -> bool {
        self.all().all(|(_, key, state)| {
            let leader = self
                .leader_of(state.cluster)
                .filter(|_| state.report.is_led);
            let (key, state) = leader.unwrap_or((key, state));
            !state.is_fork && state.report.may_work == Some(false) && self.met_at(key) > Some(since)
        })
    }

    /// Whether a foreign node has yet to be told this. From now on it counts as told.
    pub(super) fn is_news(&mut self, key: NodeKey, announced: Announced) -> bool {
        let contact = self.contact(key);
        contact.is_some_and(|contact| contact.announced.replace(announced) != Some(announced))
    }

    /// The first by name, while any is there.
    pub(super) fn first(&self) -> Option<&Name> {
        self.all().map(|(name, ..)| name).min()
    }

    /// Whether a sign is worth opening.
    pub(super) fn may_open_frame(&mut self, now: Time) -> bool {
        let may = now >= self.open_at;
        if may {
            self.open_at = now + OPEN_GAP;
        }
        may
    }

    /// Whether a node that gave a sign is to be asked who it is.
    pub(super) fn may_ask(&mut self, key: NodeKey, now: Time) -> bool {
        let may = now >= self.ask_at && self.state(key).is_none();
        if may {
            self.ask_at = now + ASK_GAP;
        }
        may
    }

    /// It said itself, just now, that it is of another cluster.
    pub(super) fn meet(
        &mut self,
        name: &Name,
        key: NodeKey,
        state: ForeignClusterState,
        now: Time,
    ) {
        if self.all().count() >= MAX_CONTACTS && self.state(key).is_none() {
            let follower = self.all().find(|(_, _, known)| !known.report.leads);
            match follower.filter(|_| state.report.leads) {
                Some((_, follower, _)) => {
                    self.nodes
                        .entry(follower)
                        .and_modify(|other| other.contact = None);
                    self.prune();
                }
                None => return,
            }
        }
        if state.report.leads {
            // What its followers said of claims is older.
            let followers = self
                .contacts()
                .filter(|known| known.state.cluster == state.cluster);
            followers.for_each(|known| known.state.report.longest_claim_ms = 0);
        }
        let before = self.contact(key);
        let before = before.filter(|before| before.state.incarnation == state.incarnation);
        let contact = Contact {
            met_at: now,
            ask_at: now + ASK_INTERVAL,
            gone_at: now + SILENT,
            has_stopped: false,
            announced: before.and_then(|before| before.announced),
            state,
        };
        self.entry(name, key).contact = Some(contact);
    }

    /// The node has turned out to share our history.
    pub(super) fn forget(&mut self, key: NodeKey) {
        self.nodes.remove(&key);
    }

    /// Handles a node's offline status. `stopped` names the process if the status is a farewell and not a will.
    pub(super) fn on_end(&mut self, key: NodeKey, stopped: Option<Incarnation>, now: Time) {
        self.clear_suspicion(key);
        if let Some(contact) = self.contact(key) {
            contact.ask_at = now;
            contact.gone_at = contact.gone_at.min(now + ENDED);
            contact.has_stopped |= stopped == Some(contact.state.incarnation);
        }
    }

    /// We were cut off: no answer could have arrived.
    pub(super) fn on_reconnected(&mut self, now: Time) {
        for contact in self.contacts() {
            contact.ask_at = now;
            contact.gone_at = now + if contact.has_stopped { ENDED } else { SILENT };
        }
    }

    /// Forgets nodes that are gone. Whether none is left.
    pub(super) fn expire(&mut self, now: Time) -> bool {
        self.claims_end_at.take_if(|at| now >= *at);
        let take_gone = |other: &mut Other| other.contact.take_if(|contact| now >= contact.gone_at);
        for gone in self.nodes.iter_mut().filter_map(|(_, it)| take_gone(it)) {
            let claim = Duration::from_millis(gone.state.report.longest_claim_ms);
            let ends_at = (!claim.is_zero()).then(|| now + claim.min(LONGEST_CLAIM));
            self.claims_end_at = self.claims_end_at.max(ends_at);
        }
        self.prune();
        self.first().is_none()
    }

    pub(super) fn may_have_left_claims(&self) -> bool {
        self.claims_end_at.is_some()
    }

    /// The nodes to ask now whether they are still there.
    pub(super) fn due(&mut self, now: Time) -> Vec<(Name, NodeKey)> {
        let mut due = Vec::new();
        for (key, other) in &mut self.nodes {
            let Some(contact) = other
                .contact
                .as_mut()
                .filter(|contact| now >= contact.ask_at)
            else {
                continue;
            };
            let hurry = contact.gone_at.since(now) <= ENDED;
            contact.ask_at = now + if hurry { ASK_GAP } else { ASK_INTERVAL };
            due.push((other.name.clone(), *key));
        }
        due
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let next = |contact: &Contact| contact.ask_at.min(contact.gone_at);
        let contacts = self
            .nodes
            .values()
            .filter_map(|other| other.contact.as_ref());
        contacts.map(next).chain(self.claims_end_at).min()
    }

    // Nodes that are suspected.

    fn suspicions(&self) -> impl Iterator<Item = (NodeKey, (Sign, Inquiry))> {
        self.nodes
            .iter()
            .filter_map(|(key, other)| Some((*key, other.suspicion?)))
    }

    pub(super) fn suspect(&mut self, name: &Name, key: NodeKey, sign: Sign, now: Time) {
        let is_new = match self.nodes.get(&key).and_then(|other| other.suspicion) {
            Some((_, inquiry)) => matches!(inquiry, Inquiry::Noted { .. }),
            None => self.suspicions().count() < MAX_SUSPECTS,
        };
        if is_new {
            let until = now + SIGN_LASTS;
            self.entry(name, key).suspicion = Some((sign, Inquiry::Noted { until }));
        }
    }

    /// The node has answered, or its session has ended.
    pub(super) fn clear_suspicion(&mut self, key: NodeKey) {
        self.nodes
            .entry(key)
            .and_modify(|other| other.suspicion = None);
        self.prune();
    }

    /// A member is heard under this name. So the status of a leader with that name and another node id is one that the
    /// broker has kept from an earlier disk of the machine. If that leader lived, its frames would raise a suspicion.
    pub(super) fn on_member_heard(&mut self, name: &Name) {
        for (_, other) in self
            .nodes
            .iter_mut()
            .filter(|(_, other)| other.name == *name)
        {
            other.suspicion.take_if(|(sign, _)| *sign == Sign::Status);
        }
        self.prune();
    }

    /// Whether an answer is still waited for.
    pub(super) fn has_suspects(&self, is_member: impl Fn(NodeKey) -> bool) -> bool {
        self.suspicions().any(|(key, (sign, inquiry))| {
            let is_ignored = matches!(inquiry, Inquiry::Ignored { .. });
            !is_ignored && (sign == Sign::Frame || !is_member(key))
        })
    }

    /// Returns a suspect that is no member, and is still waited for.
    pub(super) fn suspected_stranger(&self, is_member: impl Fn(NodeKey) -> bool) -> Option<&Name> {
        let (key, _) = self.suspicions().find(|(key, (_, inquiry))| {
            !matches!(inquiry, Inquiry::Ignored { .. }) && !is_member(*key)
        })?;
        Some(&self.nodes.get(&key)?.name)
    }

    pub(super) fn expire_suspicions(&mut self, now: Time) {
        for (_, other) in &mut self.nodes {
            other.suspicion = match other.suspicion {
                Some((sign, Inquiry::Asked { until, .. })) if now >= until => {
                    let until = now + IGNORED_FOR;
                    Some((sign, Inquiry::Ignored { until }))
                }
                Some((_, Inquiry::Noted { until } | Inquiry::Ignored { until }))
                    if now >= until =>
                {
                    None
                }
                unchanged => unchanged,
            };
        }
        self.prune();
    }

    /// The suspects that a leader asks now.
    pub(super) fn due_suspects(
        &mut self,
        is_member: impl Fn(NodeKey) -> bool,
        answer_time: Duration,
        now: Time,
    ) -> Vec<(Name, NodeKey)> {
        let mut due = Vec::new();
        for (key, other) in &mut self.nodes {
            other
                .suspicion
                .take_if(|(sign, _)| *sign == Sign::Status && is_member(*key));
            let Some((_, inquiry)) = &mut other.suspicion else {
                continue;
            };
            let until = match *inquiry {
                Inquiry::Noted { .. } => now + answer_time,
                Inquiry::Asked { again_at, until } if now >= again_at => until,
                Inquiry::Asked { .. } | Inquiry::Ignored { .. } => continue,
            };
            let again_at = now + ASK_GAP;
            *inquiry = Inquiry::Asked { again_at, until };
            due.push((other.name.clone(), *key));
        }
        self.prune();
        due
    }

    /// When a leader has to ask a suspect again, or stops waiting for it.
    pub(super) fn suspects_deadline(&self) -> Option<Time> {
        let next = |(_, (_, inquiry))| match inquiry {
            Inquiry::Asked { again_at, until } => Some(again_at.min(until)),
            Inquiry::Noted { .. } | Inquiry::Ignored { .. } => None,
        };
        self.suspicions().filter_map(next).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One foreign leader, with node id 3 and incarnation 2, that has echoed bid 7.
    fn with_leader() -> Others {
        let state = ForeignClusterState {
            has_keys: false,
            cluster: [1; 32],
            newcomer: None,
            incarnation: Incarnation([2; 16]),
            is_fork: false,
            is_deliberate: false,
            rank: Rank::FIRST_BY_NAME,
            report: Report {
                leads: true,
                is_led: true,
                echo: Some(7),
                ..Report::default()
            },
        };
        let mut others = Others::default();
        others.meet(&Name::new("x").unwrap(), NodeKey(3), state, Time(0));
        others
    }

    /// Since an earlier bid this cluster may have yielded, and the other one have made claims.
    #[test]
    fn only_the_echo_of_the_present_bid_counts() {
        let others = with_leader();
        assert!(others.all_echo(7) && !others.all_echo(8));
    }

    /// A broker that shuts down publishes the wills of nodes that are alive.
    #[test]
    fn after_a_reconnect_only_its_own_farewell_shortens_the_wait_for_a_process() {
        for (stopped, is_gone) in [(None, false), (Some(1), false), (Some(2), true)] {
            let mut others = with_leader();
            let stopped = stopped.map(|byte| Incarnation([byte; 16]));
            others.on_end(NodeKey(3), stopped, Time(0));
            others.on_reconnected(Time(0));
            assert_eq!(others.expire(Time(0) + ENDED), is_gone);
        }
    }
}
