//! Asks the leader to add this node as a learner, in a cluster that gives votes to new nodes by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::wire::{Change, MemberOperation, Operation};
use raft::{NodeKey, Raft, Time};

use crate::client::requests::Token;
use crate::context::{Context, Phase};
use crate::interface::Effect;
use crate::presence::{ActiveNode, OBSERVER};
use crate::roll_call::RollCall;
use crate::steering::{Facts, Steering};

/// The token of the requests that a node makes on its own behalf.
const OWN_REQUEST: Token = Token(u64::MAX);

/// How long a request to join may take, and the same in commits on a slow link or disk.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const JOIN_COMMITS: u32 = 4;

#[derive(Default)]
pub(super) struct Joining {
    /// When to ask for membership again.
    pub(super) ask_at: Option<Time>,
    /// How often this node has let others ask first, while there was room.
    waited: u32,
}

impl Steering {
    /// Asks the leader to add this node, while the cluster needs more members.
    pub(crate) fn ask_to_join(&mut self, cx: &mut Context, facts: Facts, roll_call: &RollCall) {
        if !wants_to_join(cx, facts) || !cx.is_led() || self.departures.own.is_some() {
            self.joining.ask_at = None;
            return;
        }
        let ask_at = *self.joining.ask_at.get_or_insert(cx.now);
        if cx.now < ask_at {
            return;
        }
        let joining = join_timeout(cx);
        self.joining.ask_at = Some(cx.now + joining);
        let room = self.free_votes(cx, facts, roll_call);
        // If many start together, only as many ask as there is room for. That number doubles while they fail to join.
        let asks = room > 0
            && self.joiners_ahead(cx, facts, roll_call)
                < room.saturating_mul(1 << self.joining.waited.min(16));
        self.joining.waited = match room {
            0 => 0,
            _ => self.joining.waited.saturating_add(1),
        };
        if asks || cx.has_voter_with_own_name() || facts.replaces_peer {
            request_membership(cx, joining);
        }
    }

    /// How many more members could get a vote than are online.
    fn free_votes(&self, cx: &Context, facts: Facts, roll_call: &RollCall) -> usize {
        let Some(raft) = &cx.raft else { return 0 };
        let there: BTreeSet<NodeKey> = roll_call
            .active_nodes(cx, facts.can_work, cx.term())
            .iter()
            .map(|node| node.key)
            .collect();
        let members = raft.configuration().all_members();
        let there = members.filter(|key| there.contains(key)).count();
        self.target_voters().saturating_sub(there)
    }

    /// How many other nodes may want to join, and come before this one by metric and name.
    fn joiners_ahead(&self, cx: &Context, facts: Facts, roll_call: &RollCall) -> usize {
        let Some(raft) = &cx.raft else { return 0 };
        let me = (self.own_rank(cx), &cx.endpoint.name);
        let nodes = roll_call.active_nodes(cx, facts.can_work, cx.term());
        let before = nodes
            .iter()
            .filter(|node| node.name != *me.1 && (self.rank_of(cx, node), &node.name) < me);
        let may_join =
            |node: &&ActiveNode| node.role != OBSERVER && !raft.configuration().is_member(node.key);
        before.filter(may_join).count()
    }
}

pub(super) fn join_timeout(cx: &Context) -> Duration {
    cx.time_limit(JOIN_TIMEOUT, JOIN_COMMITS)
}

pub(super) fn request_membership(cx: &mut Context, timeout: Duration) {
    let who = exact_name(cx, cx.endpoint.key);
    let witness = cx.witness;
    request_change(cx, vec![MemberOperation::Add { who, witness }], timeout);
}

/// Names a member in a request, also where two share a name.
pub(super) fn exact_name(cx: &Context, key: NodeKey) -> String {
    format!("{}#{:032x}", cx.display_name(key), key.0)
}

pub(super) fn request_change(cx: &mut Context, members: Vec<MemberOperation>, timeout: Duration) {
    let operation = Operation::Change(
        Change {
            members,
            settings: None,
        },
        None,
    );
    // If too many requests are under way, the caller tries again later.
    let _ = cx.requests.submit(OWN_REQUEST, operation, timeout, cx.now);
}

pub(super) fn own_request_has_ended(cx: &Context) -> bool {
    let is_own =
        |effect: &Effect| matches!(effect, Effect::Done { token, .. } if *token == OWN_REQUEST);
    cx.effects.iter().any(is_own)
}

/// Whether this node should become a member. With a fixed list of voters it stays an observer, unless it replaces
/// the second node of a pair.
pub(super) fn wants_to_join(cx: &Context, facts: Facts) -> bool {
    let me = cx.endpoint.key;
    let raft = cx.raft.as_ref();
    let is_outside = raft.is_some_and(|raft| !raft.configuration().is_member(me));
    let is_wanted = || (cx.lobby.is_auto() && cx.grows()) || facts.replaces_peer;
    // With an outdated list of members, every node of a large site would see a free place.
    let waits = cx.presence.rush.has_begun() && raft.is_some_and(Raft::is_behind);
    is_outside && !waits && is_wanted() && cx.phase == Phase::Running
}
