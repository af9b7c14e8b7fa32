//! Decides which nodes should vote, and which one should lead.
//!
//! Raft runs elections, transfers and changes of members, and this module supplies the policy. Votes and the lead are
//! one part, because a node needs a vote before it can get the lead, and passes the lead on before its vote.
//!
//! | subject | files |
//! |---|---|
//! | How fit is each node to lead? | `preference.rs`, `rank.rs` |
//! | When does the lead move? | `hand_over.rs`, `advantage.rs`, `clear_change.rs`, `transfer.rs` |
//! | Who gets a vote? | `joining.rs`, `growth.rs`, `metric_votes.rs`, `autopilot.rs` |
//! | What does a node do before it stops? | `leaving.rs`, `departure.rs` |
//! | What does an operator ask for? | `changes.rs`, `transfer.rs` |

mod advantage;
mod autopilot;
mod changes;
mod clear_change;
mod departure;
mod growth;
mod hand_over;
mod joining;
mod leaving;
mod metric_votes;
mod preference;
mod rank;
mod transfer;

use protocol::wire::Answer;
use raft::{ChangeId, MemberChange, NodeKey, Time};

use crate::context::{Context, Requester};
use crate::interface::{Config, TransferReason};
use autopilot::AutopilotState;
use changes::Membership;
use departure::Departures;
use hand_over::HandOverState;
use joining::Joining;
use metric_votes::MetricVotes;
use preference::Preference;
use transfer::Transfers;

/// The state of this node's decisions on votes and on the lead.
pub(crate) struct Steering {
    /// See [`Config::scales_down`].
    scales_down: bool,
    /// Whether [`Config::replicas`] is set.
    has_replicas: bool,
    preference: Preference,
    hand_over: HandOverState,
    transfers: Transfers,
    membership: Membership,
    joining: Joining,
    metric_votes: MetricVotes,
    autopilot: AutopilotState,
    /// The deadline of a node that is about to stop.
    leaving: Option<Time>,
    departures: Departures,
}

/// What steering needs to know of the other parts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Facts {
    /// The node has a session, or works without one.
    pub(crate) can_work: bool,
    /// The majority of the voters has been missing for more than a moment.
    pub(crate) lacks_quorum: bool,
    pub(crate) is_in_pair: bool,
    /// This node is no member, and has the name of a pair's second node.
    pub(crate) replaces_peer: bool,
    /// The program's work stops when the lease ends.
    pub(crate) depends_on_lease: bool,
    /// The leader of another cluster may still hold a lease.
    pub(crate) awaits_contact: bool,
    /// This leader has yet to raise its fencing tokens above those of a cluster that new voters may never hear.
    pub(crate) owes_token_floor: bool,
}

/// What the node must do at once, before it calls [`Steering`] again.
#[derive(Debug)]
#[must_use]
pub(crate) enum Action {
    Consensus(raft::Input),
    /// Step Raft with [`Steering::transfer_input`], and then call [`Steering::on_transfer_begun`].
    Transfer(NodeKey, TransferReason),
    /// Propose these changes. If Raft accepts them, report the reason and call [`Steering::on_vote_moved`].
    MoveVote(Vec<MemberChange>, String),
    Reply(Requester, Answer),
    /// Send the request that this node has just submitted, without waiting for the next step.
    SendRequests,
    ShutDown,
}

impl Steering {
    pub(crate) fn new(config: &Config) -> Steering {
        Steering {
            scales_down: config.scales_down,
            has_replicas: config.replicas.is_some(),
            preference: Preference::new(config.metric, config.has_leader_work),
            hand_over: HandOverState::new(config.hand_over, config.follows_clear_changes),
            transfers: Transfers::new(config.relinquish_timeout),
            membership: Membership::default(),
            joining: Joining::default(),
            metric_votes: MetricVotes::new(config.hand_over.unwrap_or_default().hold),
            autopilot: AutopilotState::new(config.autopilot),
            leaving: None,
            departures: Departures::default(),
        }
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Time> {
        let deadlines = [
            self.hand_over.deadline,
            self.autopilot_deadline(cx),
            self.leaving_deadline(cx),
            self.joining.ask_at,
        ];
        deadlines.into_iter().flatten().min()
    }
}

/// Raft's input for a change of members that no request waits for.
pub(crate) fn reconfigure(members: Vec<MemberChange>) -> raft::Input {
    raft::Input::Reconfigure {
        id: ChangeId(0),
        members,
        settings: None,
    }
}
