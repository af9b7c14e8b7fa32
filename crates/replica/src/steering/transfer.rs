//! Tracks a transfer of the lead, whether an operator has asked for it or the leader has decided on it.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::wire::{Answer, Transfer};
use raft::{NodeKey, Raft, Refusal, Time, TransferRefusal};

use crate::context::{Context, Requester};
use crate::interface::{Event, TransferReason};
use crate::steering::changes::find_voter_or_member;
use crate::steering::{Action, Steering};

/// The transfer that is under way.
#[derive(Default)]
pub(super) struct Transfers {
    /// The successor, and the requests that wait for the end of the transfer.
    under_way: Option<(NodeKey, Vec<Requester>)>,
    /// The start of the transfer was reported.
    is_reported: bool,
    /// How long a transfer waits for the program's work to stop.
    pub(super) relinquish_timeout: Duration,
    /// A leader that is about to stop waits until then for a voter that can take over.
    pub(super) postponed_until: Option<Time>,
}

impl Transfers {
    pub(super) fn new(relinquish_timeout: Duration) -> Transfers {
        Transfers {
            relinquish_timeout,
            ..Transfers::default()
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.under_way.is_none()
    }

    pub(super) fn successor(&self) -> Option<NodeKey> {
        self.under_way.as_ref().map(|(to, _)| *to)
    }
}

impl Steering {
    /// Starts the transfer that an operator asks for, or answers at once.
    pub(crate) fn on_transfer(
        &mut self,
        cx: &Context,
        requester: Requester,
        transfer: &Transfer,
    ) -> Option<Action> {
        let to = match self.successor_for(cx, transfer) {
            Ok(to) => to,
            Err(answer) => return Some(Action::Reply(requester, answer)),
        };
        match &mut self.transfers.under_way {
            Some((under_way, waiting)) if *under_way == to => {
                waiting.retain(|other| {
                    (other.client, other.number) != (requester.client, requester.number)
                });
                waiting.push(requester);
                None
            }
            Some(_) => {
                let why = "the lead is just being handed to another node".to_owned();
                Some(Action::Reply(requester, Answer::NotYet(why)))
            }
            None => {
                self.transfers.under_way = Some((to, vec![requester]));
                Some(Action::Transfer(to, TransferReason::Requested))
            }
        }
    }

    /// Returns the node that should get the lead, or the answer if no transfer is needed or possible.
    fn successor_for(&self, cx: &Context, transfer: &Transfer) -> Result<NodeKey, Answer> {
        let me = cx.endpoint.name.to_string();
        if transfer.from.as_ref().is_some_and(|from| *from != me) {
            return Err(Answer::Transferred(me));
        }
        let to = match transfer.to.as_deref() {
            None => self.best_successor(cx).ok_or_else(|| {
                Answer::NotYet("no other voter is there that could lead".to_owned())
            })?,
            Some(who) => find_voter_or_member(cx, who)?
                .ok_or_else(|| Answer::Refused(format!("there is no member {who}")))?,
        };
        match to == cx.endpoint.key {
            true => Err(Answer::Transferred(me)),
            false => Ok(to),
        }
    }

    /// Starts a transfer to `to`, unless one is under way.
    pub(crate) fn hand_over(&mut self, to: NodeKey, reason: TransferReason) -> Option<Action> {
        if self.transfers.under_way.is_some() {
            return None;
        }
        self.transfers.under_way = Some((to, Vec::new()));
        Some(Action::Transfer(to, reason))
    }

    pub(crate) fn is_transferring(&self) -> bool {
        !self.transfers.is_idle()
    }

    /// Returns Raft's input for an [`Action::Transfer`].
    pub(crate) fn transfer_input(&mut self, to: NodeKey, awaits_contact: bool) -> raft::Input {
        // A lease that this node could not have used yet is not released, or the successor would skip the same wait.
        let patience = match !awaits_contact {
            true => self.transfers.relinquish_timeout,
            false => Duration::ZERO,
        };
        self.transfers.is_reported = false;
        raft::Input::Transfer { to, patience }
    }

    /// Reports the start of a transfer after Raft was stepped, and asks the program to stop its work. Does nothing if
    /// Raft has refused the transfer.
    pub(crate) fn on_transfer_begun(
        &mut self,
        cx: &mut Context,
        to: NodeKey,
        reason: TransferReason,
    ) {
        self.transfers.is_reported = self.transfers.under_way.is_some();
        if self.transfers.is_reported {
            let to = cx.display_name(to);
            cx.event(Event::Transfer { to, reason });
            cx.event(Event::Relinquish);
        }
    }

    /// Reports a failed transfer, if its start was reported. Nothing has failed if both nodes were told to stop.
    pub(super) fn report_failed_transfer(&mut self, cx: &mut Context, to: NodeKey) {
        let both_stop = self.leaving.is_some() && self.was_told_to_stop(cx, to);
        if std::mem::take(&mut self.transfers.is_reported) && !both_stop {
            let to = cx.display_name(to);
            cx.event(Event::TransferFailed { to });
        }
    }

    /// The voter with the best metric among those that are caught up.
    pub(crate) fn best_successor(&self, cx: &Context) -> Option<NodeKey> {
        self.best_successor_but(cx, &BTreeSet::new())
    }

    /// The best successor that is not among `others`.
    pub(super) fn best_successor_but(
        &self,
        cx: &Context,
        others: &BTreeSet<NodeKey>,
    ) -> Option<NodeKey> {
        let raft = cx.raft.as_ref()?;
        let configuration = raft.configuration();
        let could_lead = |key: NodeKey| {
            key != cx.endpoint.key
                && !others.contains(&key)
                && !configuration.is_witness(key)
                && raft.follower(key).is_some_and(|f| f.is_caught_up)
        };
        let nodes = cx.presence.active();
        let rank = |key: NodeKey| {
            let node = nodes.clone().find(|node| node.key == key);
            node.map_or((true, None), |node| {
                (false, Some((self.rank_of(cx, node), node.name.clone())))
            })
        };
        let candidates = configuration.voters.keys().copied();
        candidates
            .filter(|key| could_lead(*key))
            .min_by_key(|key| rank(*key))
    }

    pub(crate) fn on_transfer_refused(
        &mut self,
        cx: &mut Context,
        to: NodeKey,
        refusal: TransferRefusal,
    ) {
        let Some((_, waiting)) = self
            .transfers
            .under_way
            .take_if(|(under_way, _)| *under_way == to)
        else {
            return self.hand_over_failed(cx);
        };
        // A requested transfer that never began does not delay the next automatic one.
        if self.transfers.is_reported || waiting.is_empty() {
            self.hand_over_failed(cx);
        }
        if cx.leads() {
            self.report_failed_transfer(cx, to);
        }
        let name = cx.display_name(to);
        let not_yet = |why: String| Answer::NotYet(why);
        let answer = match refusal {
            TransferRefusal::NotLeader { leader } => cx.refusal(Refusal::NotLeader { leader }),
            TransferRefusal::Leader => Answer::Transferred(name),
            TransferRefusal::NotAVoter => {
                Answer::Refused(format!("{name} is no voter that could lead"))
            }
            TransferRefusal::NotHeard => not_yet(format!("{name} is not heard")),
            TransferRefusal::InProgress => not_yet("a change is under way".to_owned()),
            TransferRefusal::TimedOut => not_yet(format!("{name} did not take over in time")),
        };
        for requester in waiting {
            cx.reply(&requester, answer.clone());
        }
    }

    /// Once there is a leader again, answers the requests that wait for a transfer.
    pub(crate) fn on_leader_changed(&mut self, cx: &mut Context) {
        let leader = cx.raft.as_ref().and_then(Raft::leader);
        self.hand_over.observe(leader, cx.endpoint.key, cx.now);
        if leader.is_none() {
            return;
        }
        let Some((to, waiting)) = self.transfers.under_way.take() else {
            return;
        };
        let name = cx.display_name(to);
        let answer = match leader {
            Some(leader) if leader == to => Answer::Transferred(name),
            // This node leads again, so the other has lost the election.
            Some(leader) if leader == cx.endpoint.key => {
                self.hand_over_failed(cx);
                self.report_failed_transfer(cx, to);
                Answer::NotYet(format!("{name} did not win the election"))
            }
            Some(_) | None => Answer::NotLeader(leader.map(|key| cx.display_name(key))),
        };
        for requester in waiting {
            cx.reply(&requester, answer.clone());
        }
    }
}
