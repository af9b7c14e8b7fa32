//! Maintains the agreed list of online nodes.
//!
//! The leader checks that nodes are alive, and commits their arrivals and departures as keys. Every node therefore sees
//! the same list at the same revision.
//!
//! ```text
//! status ──► presence ── proved? ──► writer ── Write::Own ──► log ──► _/node/<name> on every node
//!              ▲   │ not yet
//!              │   └─► RollCall { challenge, window } ──► one node, or all
//!              └────── RollAnswer { echo, status } ◄── each at a random time in the window
//! ```
//!
//! The leader watches all nodes, and so do a witness and a voter that has no list yet. Other nodes watch only the voters,
//! since one of those is the next candidate, and observers fetch from them.
//!
//! `challenges.rs` asks and answers, and `writer.rs` proposes the records.

mod challenges;
mod metric_updates;
mod writer;

use std::collections::VecDeque;

use protocol::name::Name;
use raft::{Raft, Role, Term, Time};

use crate::context::{Context, Phase, VOTER_ROLES};
use crate::interface::Event;
use crate::presence::agreed::{Agreed, AgreedNode};
use crate::presence::{ActiveNode, PresenceEvent};
use writer::ListWriter;

/// Up to this many nodes, those without a vote also answer a challenge to all.
const SMALL_CLUSTER: usize = 64;

/// The agreed list of nodes, and the challenges that keep it current.
#[derive(Default)]
pub(crate) struct RollCall {
    agreed: Agreed,
    /// While this node leads, and has applied an entry of its own term.
    writer: Option<ListWriter>,
    /// This node watches all others, and asks them whether they live.
    watches_all: bool,
    /// The time, the receiver and the challenge of each pending answer.
    answers: Vec<(Time, Name, u64)>,
    /// A challenge arrives through every shared broker, and is answered once.
    recent_challenges: VecDeque<(Name, u64)>,
    /// When to stop waiting for the retained statuses of voters.
    unheard_at: Option<Time>,
    /// Whether a broker has delivered a retained status since this node was last cut off.
    has_retained_statuses: bool,
}

/// Selects the nodes that this one checks by itself.
#[derive(Clone, Copy)]
struct Watching<'a> {
    all: bool,
    raft: Option<&'a Raft>,
}

impl Watching<'_> {
    fn watches(self, node: &ActiveNode) -> bool {
        let configuration = self.raft.map(Raft::configuration);
        self.all
            || configuration.is_some_and(|configuration| configuration.is_voter(node.key))
            || VOTER_ROLES.contains(&node.role.as_str())
    }
}

impl RollCall {
    /// Counts the listed nodes as online until they fail a challenge.
    fn adopt_agreed(&self, cx: &mut Context) {
        for node in self.agreed.nodes() {
            if node.name != cx.endpoint.name {
                cx.presence.adopt(node, cx.now);
            }
        }
    }

    /// Decides which nodes this one watches, and which challenges it answers.
    pub(crate) fn update_watching(
        &mut self,
        cx: &mut Context,
        has_lost_quorum: bool,
        hears_other_cluster: bool,
    ) {
        // Without a majority the list cannot change, so each node of a small cluster checks it for itself.
        let is_list_stuck = has_lost_quorum && self.agreed.len() <= SMALL_CLUSTER;
        let has_no_list = cx.is_voter(cx.endpoint.key) && self.agreed.is_empty();
        let all = cx.role() == Some(Role::Leader) || cx.witness || has_no_list || is_list_stuck;
        if std::mem::replace(&mut self.watches_all, all) != all {
            let watching = self.watching(cx.raft.as_ref());
            cx.presence.watch(|node| watching.watches(node), cx.now);
            if is_list_stuck {
                self.adopt_agreed(cx);
            }
        }
        let has_no_vote = match cx.raft {
            None => cx.lobby.observes(),
            Some(_) => !cx.is_voter(cx.endpoint.key),
        };
        // A learner without a leader may be the last node that can tell an empty node about this cluster. Without its
        // answer, that node would create a second cluster. If another cluster already exists, such as a recovered one,
        // new nodes belong there.
        let is_member = cx.is_member(cx.endpoint.key) || cx.lobby.is_auto();
        let leader = cx.raft.as_ref().and_then(raft::Raft::leader);
        let has_leader = leader.is_some_and(|key| cx.reaches(key, &cx.display_name(key)));
        let must_answer = is_member && !has_leader && !hears_other_cluster;
        cx.endpoint.observes = has_no_vote && !must_answer;
        // Ten thousand answers to one challenge would be too many.
        cx.endpoint.deaf_to_lobby = has_no_vote && self.agreed.len() > SMALL_CLUSTER;
    }

    /// Follows the state, and reports changes of nodes that this one does not watch itself.
    pub(crate) fn follow_agreed(&mut self, cx: &mut Context) {
        if cx.witness {
            return;
        }
        self.agreed.follow(&cx.store);
        let changes = self.agreed.take_changes();
        if changes.is_empty() {
            return;
        }
        for (name, before) in changes {
            let after = self.agreed.get(&name);
            let Some(node) = after.or(before.as_ref()).map(|node| to_active(cx, node)) else {
                continue;
            };
            if let Some(after) = after {
                cx.presence.forget_end(after, self.writer.is_some());
            }
            if name == cx.endpoint.name || self.watches(cx, &node) {
                continue;
            }
            if let (Some(before), None) = (&before, after) {
                cx.presence.agreed_gone(before);
            }
            let event = match (before.is_some(), after.is_some()) {
                (false, _) => PresenceEvent::Arrived(node),
                (true, true) => PresenceEvent::Changed(node),
                (true, false) => PresenceEvent::Departed(node),
            };
            cx.event(Event::Presence(event));
        }
        cx.event(Event::Agreed);
    }

    /// The other online nodes: the listed ones that are not known to be gone, and the unlisted ones that this node
    /// watches.
    pub(crate) fn other_nodes(&self, cx: &Context) -> Vec<ActiveNode> {
        let watching = self.watching(cx.raft.as_ref());
        let agreed = self.agreed.nodes();
        let agreed = agreed.filter(|node| node.name != cx.endpoint.name);
        let agreed = agreed.filter(|node| !cx.presence.reports_gone(node));
        let agreed = agreed.map(|node| to_active(cx, node));
        // Without a list, only the nodes' own statuses are known.
        let unknown = self.agreed.is_empty();
        let seen = cx.presence.active().filter(|node| {
            let counts = unknown || watching.watches(node);
            counts && self.agreed.get(&node.name).is_none()
        });
        agreed.chain(seen.cloned()).collect()
    }

    /// Whether this node checks by itself that another one is alive.
    pub(crate) fn watches(&self, cx: &Context, node: &ActiveNode) -> bool {
        self.watching(cx.raft.as_ref()).watches(node)
    }

    pub(crate) fn agreed(&self) -> &Agreed {
        &self.agreed
    }

    fn watching<'a>(&self, raft: Option<&'a Raft>) -> Watching<'a> {
        let all = self.watches_all;
        Watching { all, raft }
    }

    /// All online nodes by name. This node is among them, with `own_term`, while it runs and `can_work`.
    pub(crate) fn active_nodes(
        &self,
        cx: &Context,
        can_work: bool,
        own_term: Term,
    ) -> Vec<ActiveNode> {
        let mut nodes = self.other_nodes(cx);
        if cx.phase == Phase::Running && can_work {
            nodes.push(ActiveNode {
                name: cx.endpoint.name.clone(),
                key: cx.endpoint.key,
                role: cx.role_name().to_owned(),
                term: own_term.0,
                metric: cx.metric,
                tags: cx.tags.clone(),
            });
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }
}

/// Describes a listed node by its own last status, if this node has that.
fn to_active(cx: &Context, agreed: &AgreedNode) -> ActiveNode {
    let seen = cx.presence.get(&agreed.name);
    match seen.filter(|seen| seen.key == agreed.key) {
        Some(seen) => seen.clone(),
        None => agreed.as_active(),
    }
}
