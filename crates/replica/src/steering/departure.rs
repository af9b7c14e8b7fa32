//! Passes a node's vote on before it stops, in a cluster that grows and in a pair.
//!
//! A node passes its vote on if a learner can take it, or if the other voters could not decide without it. Of two nodes
//! that are left, only one then votes. Machines of `mqraft` that stop within seconds of each other keep their votes,
//! since the last one is about to stop too. Nodes of `elect` without `replicas` always give their votes up.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use protocol::wire::MemberOperation;
use raft::{MemberChange, NodeKey, Raft, Time};

use crate::context::{Context, Origin, Requester};
use crate::interface::TransferReason;
use crate::presence::PresenceEvent;
use crate::roll_call::RollCall;
use crate::steering::growth::{Votes, could_take_vote};
use crate::steering::joining::{exact_name, own_request_has_ended, request_change};
use crate::steering::preference::is_shutting_down;
use crate::steering::{Action, Facts, Steering, reconfigure};

/// Voters that stop within this time of each other are being shut down together, as by a UPS.
const TOGETHER: Duration = Duration::from_secs(10);

/// How long a voter that stops listens for others that stop with it, before it decides to keep its vote.
const SCALE_DOWN_WAIT: Duration = Duration::from_millis(250);

/// How long a node that stops tries to pass its vote on. A service manager may kill it soon after.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The same in commits, on a slow link or disk. A change of voters takes two, and may have to wait for an election.
const LEAVE_COMMITS: u32 = 10;

/// The nodes that are stopping.
#[derive(Default)]
pub(super) struct Departures {
    /// Set while this node passes its vote on.
    pub(super) own: Option<Departure>,
    /// When other voters have recently asked to lose their own votes.
    stopping: LiteMap<NodeKey, Time>,
    /// When another voter was last seen to go.
    voter_stopped_at: Option<Time>,
    /// The whole machine is shutting down, as all do under a UPS.
    is_system_stopping: bool,
}

pub(super) struct Departure {
    since: Time,
    /// The departure began while this node led.
    leads: bool,
    /// The leader was asked to take the vote.
    is_asked: bool,
}

/// How far a node has come in passing its vote on.
#[expect(clippy::large_enum_variant, reason = "it is only returned")]
pub(super) enum VotePassing {
    /// There is nothing left to wait for.
    Done,
    Waiting(Option<Action>),
}

impl VotePassing {
    fn waiting_if(waits: bool) -> VotePassing {
        match waits {
            true => VotePassing::Waiting(None),
            false => VotePassing::Done,
        }
    }

    pub(super) fn or_shut_down(self) -> Option<Action> {
        match self {
            VotePassing::Done => Some(Action::ShutDown),
            VotePassing::Waiting(action) => action,
        }
    }
}

impl Steering {
    /// Takes the next step in passing this node's vote on.
    pub(super) fn pass_vote_on(
        &mut self,
        cx: &mut Context,
        facts: Facts,
        roll_call: &RollCall,
    ) -> VotePassing {
        let is_voter = cx.is_voter(cx.endpoint.key);
        let is_heard = !cx.live.is_empty() && cx.is_led();
        if !(cx.grows() || facts.is_in_pair) || !is_voter || !is_heard {
            return VotePassing::Done;
        }
        let answered = own_request_has_ended(cx);
        let begun = Departure {
            since: cx.now,
            leads: cx.leads(),
            is_asked: false,
        };
        // The timeout starts again after the transfer, because the program's work may have taken long to stop.
        let is_over = |departure: &Departure| departure.leads && !begun.leads;
        if self.departures.own.as_ref().is_none_or(is_over) {
            self.departures.own = Some(begun);
        }
        let departure = self.departures.own.as_ref();
        let is_asked = departure.is_some_and(|departure| departure.is_asked);
        let is_late = self.departure_deadline(cx).is_none_or(|at| cx.now >= at);
        if is_late || (is_asked && answered) {
            return VotePassing::Done;
        }
        if cx.leads() {
            return self.promote_successor(cx, facts);
        }
        if is_asked {
            return VotePassing::Waiting(None);
        }
        let changes = self.changes_before_stop(cx, facts, roll_call);
        if changes.is_empty() {
            let until = departure.map_or(cx.now, |it| it.since) + cx.time_limit(SCALE_DOWN_WAIT, 2);
            let waits = self.scales_down && cx.grows() && cx.now < until;
            if waits {
                self.leaving = Some(until);
            }
            return VotePassing::waiting_if(waits);
        }
        // The request gets the full timeout, since a former leader has spent time on finding its successor.
        self.departures.own = Some(Departure {
            since: cx.now,
            leads: false,
            is_asked: true,
        });
        let leaving = leave_timeout(cx);
        self.leaving = Some(cx.now + leaving);
        request_change(cx, changes, leaving);
        VotePassing::Waiting(Some(Action::SendRequests))
    }

    /// When the node gives up passing its vote on.
    pub(super) fn departure_deadline(&self, cx: &Context) -> Option<Time> {
        let departure = self.departures.own.as_ref()?;
        // A transfer that times out can cost a leader its term. It then needs an election and a second transfer.
        let retry = match departure.leads && has_online_partner(cx) {
            true => 2 * cx.campaign_timeout(),
            false => Duration::ZERO,
        };
        Some(departure.since + leave_timeout(cx) + retry)
    }

    /// The voter that gave this node the lead and is about to stop. In a cluster that grows there are two voters
    /// only while one of them passes its vote on, unless they have a tiebreaker.
    pub(super) fn predecessor_that_stops(&self, cx: &Context) -> Option<NodeKey> {
        let raft = cx.raft.as_ref()?;
        let voters = &raft.configuration().voters;
        let predecessor = self.hand_over.predecessor()?;
        let are_two = cx.grows() && cx.leads() && voters.len() == 2;
        let stops =
            are_two && voters.contains_key(&predecessor) && !cx.shares_tiebreaker(predecessor);
        stops.then_some(predecessor)
    }

    /// A node that asks to lose its own vote is stopping.
    pub(super) fn note_stopping(
        &mut self,
        cx: &Context,
        requester: &Requester,
        leave: &BTreeSet<NodeKey>,
    ) {
        let Origin::Remote(from) = &requester.origin else {
            return;
        };
        let mut leave = leave.iter();
        let own = leave.find(|key| cx.name_of(**key).as_ref() == Some(from));
        if let Some(key) = own {
            let (now, recent) = (cx.now, 2 * leave_timeout(cx));
            self.departures
                .stopping
                .retain(|_, at| now.since(*at) < recent);
            self.departures.stopping.insert(*key, now);
        }
    }

    /// Whether a node is about to stop, as far as this one knows.
    pub(super) fn is_stopping(&self, cx: &Context, key: NodeKey) -> bool {
        let farewell = self.departures.stopping.get(&key);
        farewell.is_some_and(|at| cx.now.since(*at) < 2 * leave_timeout(cx))
    }

    /// The voter that takes over from a leader that is about to stop.
    pub(crate) fn successor_at_stop(&self, cx: &Context) -> Option<NodeKey> {
        let mut but: BTreeSet<NodeKey> = self.predecessor_that_stops(cx).into_iter().collect();
        if self.shrinks_with_nodes(cx) {
            but.extend(
                self.departures
                    .stopping
                    .keys()
                    .filter(|key| self.is_stopping(cx, **key)),
            );
        }
        self.best_successor_but(cx, &but)
    }

    /// A leader without another voter that could lead first promotes a learner. If all nodes stop together, it demotes
    /// the one that stopped before it, so that it can decide alone when it is back.
    fn promote_successor(&mut self, cx: &Context, facts: Facts) -> VotePassing {
        if !self.transfers.is_idle() {
            return VotePassing::Waiting(None);
        }
        if let Some(to) = self.successor_at_stop(cx) {
            return VotePassing::Waiting(self.hand_over(to, TransferReason::ShutDown));
        }
        let Some(raft) = &cx.raft else {
            return VotePassing::Done;
        };
        let configuration = raft.configuration();
        if configuration.is_joint() || raft.commit_index() < raft.configuration_index() {
            return VotePassing::Waiting(None);
        }
        let could_lead = |key: &NodeKey| {
            let stays = !configuration.is_witness(*key) && !self.is_stopping(cx, *key);
            let may_vote = cx.grows() || cx.shares_tiebreaker(*key);
            stays && may_vote && could_take_vote(cx, raft, *key)
        };
        let learners = configuration.learners.keys().copied();
        let spares = self.rank_learners(
            cx,
            configuration,
            learners.filter(could_lead).collect(),
            &[],
        );
        let stops = self.predecessor_that_stops(cx);
        let stops = stops.filter(|key| could_take_vote(cx, raft, *key));
        let change = match (spares.first(), stops) {
            (Some(successor), _) => MemberChange::Promote(*successor),
            (None, Some(stops)) => MemberChange::Demote(stops),
            (None, None) => {
                // A leader that has only just won has not heard all voters yet.
                let stays = |(key, name): (&NodeKey, &String)| {
                    *key != cx.endpoint.key
                        && cx.reaches(*key, name)
                        && !self.was_told_to_stop(cx, *key)
                };
                let awaits_voter = cx.mode.is_elect() && configuration.voters.iter().any(stays);
                return VotePassing::waiting_if(
                    awaits_voter || has_online_partner(cx) || self.is_scaling_down(cx, facts),
                );
            }
        };
        VotePassing::Waiting(Some(Action::Consensus(reconfigure(vec![change]))))
    }

    /// The changes that let the other voters decide without this node. There are none if they can anyway.
    fn changes_before_stop(
        &self,
        cx: &Context,
        facts: Facts,
        roll_call: &RollCall,
    ) -> Vec<MemberOperation> {
        let Some(raft) = &cx.raft else {
            return Vec::new();
        };
        let configuration = raft.configuration();
        let me = cx.endpoint.key;
        let nodes = roll_call.active_nodes(cx, facts.can_work, cx.term());
        let is_there = |key: &NodeKey| *key != me && nodes.iter().any(|node| node.key == *key);
        if self.shrinks_with_nodes(cx) && !self.departures.is_system_stopping {
            // Only demotions, so that the requests of nodes that stop at the same time add up.
            let gone = configuration.all_voters().filter(|key| !is_there(key));
            return gone
                .map(|key| MemberOperation::Demote(exact_name(cx, key)))
                .collect();
        }
        let stops = |key: &NodeKey| {
            self.scales_down && !facts.is_in_pair && is_shutting_down(cx, &cx.display_name(*key))
        };
        let is_there = |key: &NodeKey| is_there(key) && !stops(key);
        if self.scales_down && !configuration.all_members().any(|key| is_there(&key)) {
            return Vec::new();
        }
        let learners = configuration.learners.keys().copied();
        let spares =
            self.rank_learners(cx, configuration, learners.filter(is_there).collect(), &[]);
        let others = || {
            configuration
                .voters
                .keys()
                .copied()
                .filter(|key| *key != me)
        };
        let votes = Votes {
            stay: others().collect(),
            leave: vec![me],
            spares: spares.clone(),
        };
        let size = configuration.voters.len();
        let mut next = votes.next(size);
        if 2 * next.iter().filter(|key| is_there(key)).count() <= next.len() {
            // A replica that is only cut off can form a majority with this node, once this node is back with its disk.
            let may_return = |key| {
                !is_there(&key)
                    && !stops(&key)
                    && !cx.presence.was_stopped(&cx.display_name(key), key)
            };
            let keeps_vote =
                self.has_replicas && !cx.storage.is_ephemeral() && others().any(may_return);
            if keeps_vote || self.is_shut_down_with_others(cx) {
                return Vec::new();
            }
            // Voters that are gone already may not come back before they are needed.
            let (stay, gone): (Vec<NodeKey>, Vec<NodeKey>) = others().partition(is_there);
            let leave = std::iter::once(me).chain(gone).collect();
            next = Votes {
                stay,
                leave,
                spares,
            }
            .next(size);
        }
        if next.iter().eq(configuration.voters.keys()) {
            return Vec::new();
        }
        // Every member is named: another voter's request may come first, and the two differences together could
        // leave too few voters.
        let operation = |key: NodeKey| match next.contains(&key) {
            true => MemberOperation::Promote(exact_name(cx, key)),
            false => MemberOperation::Demote(exact_name(cx, key)),
        };
        configuration.all_members().map(operation).collect()
    }

    /// Whether this voter has to pass its vote on to members that keep running, even if that means waiting for an election.
    pub(super) fn is_scaling_down(&self, cx: &Context, facts: Facts) -> bool {
        let me = cx.endpoint.key;
        let stays =
            |key| key != me && !self.is_stopping(cx, key) && cx.reaches(key, &cx.display_name(key));
        self.shrinks_with_nodes(cx)
            && cx.is_voter(me)
            && !cx.live.is_empty()
            && !facts.lacks_quorum
            && cx
                .raft
                .as_ref()
                .is_some_and(|raft| raft.configuration().all_members().any(stays))
    }

    /// Tracks which voters have stopped, and which have started again.
    pub(crate) fn track_stops(&mut self, cx: &Context, event: &PresenceEvent) {
        match event {
            // A voter's will may overtake its farewell, or its network go down before it stops, so any end counts.
            PresenceEvent::Departed(node) if cx.is_voter(node.key) => {
                self.departures.voter_stopped_at = Some(cx.now);
            }
            PresenceEvent::Arrived(node) => drop(self.departures.stopping.remove(&node.key)),
            PresenceEvent::Departed(_) | PresenceEvent::Changed(_) => {}
        }
    }

    fn is_shut_down_with_others(&self, cx: &Context) -> bool {
        let stopped_at = self
            .departures
            .voter_stopped_at
            .filter(|_| !self.scales_down);
        self.departures.is_system_stopping
            || stopped_at.is_some_and(|at| cx.now.since(at) < TOGETHER)
    }

    /// Whether [`Steering::on_system_stopping`] would change how this node passes its vote on. In a cluster that grows,
    /// an ordinary stop may leave fewer voters, for example if one is already offline.
    pub(crate) fn heeds_system_state(&self, cx: &Context) -> bool {
        let voters = cx.voters();
        let misses_voter = voters.iter().any(|(key, name)| !cx.reaches(*key, name));
        cx.grows() && (misses_voter || self.scales_down || self.shrinks_with_nodes(cx))
    }

    /// The machine is shutting down. The node still gives its vote to a learner, but does not leave a last voter to
    /// decide alone, because that one may be next.
    pub(crate) fn on_system_stopping(&mut self) {
        self.departures.is_system_stopping = true;
    }
}

fn leave_timeout(cx: &Context) -> Duration {
    cx.time_limit(LEAVE_TIMEOUT, LEAVE_COMMITS)
}

/// Whether this node is in a pair whose other voter is online.
///
/// A node that stops waits for such a voter even if it does not answer at the moment. If the node stopped with its
/// vote, the other would have to use the tiebreaker, and a fence would switch this machine off.
pub(super) fn has_online_partner(cx: &Context) -> bool {
    let is_online = |key| cx.shares_tiebreaker(key) && cx.reaches(key, &cx.display_name(key));
    let partner = cx.raft.as_ref().and_then(Raft::partner);
    !cx.live.is_empty() && partner.is_some_and(is_online)
}
