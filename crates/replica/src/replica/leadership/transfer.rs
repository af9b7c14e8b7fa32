//! Transfers of leadership to another node, as operators ask for them or the leader decides.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::wire::{Answer, Transfer};
use raft::{NodeKey, Raft, Refusal, Time, TransferRefusal};

use crate::context::Requester;
use crate::interface::{Event, TransferReason};
use crate::replica::Replica;
use crate::work::Availability;

/// The transfer that is under way.
#[derive(Default)]
pub(crate) struct Transfers {
    /// The successor, and the requests that wait for the end of the transfer.
    under_way: Option<(NodeKey, Vec<Requester>)>,
    /// The start of the transfer was reported.
    is_reported: bool,
    /// How long a transfer waits for the code that acts on the lead.
    pub(super) relinquish_timeout: Duration,
    /// A leader that is about to stop waits until then for a voter that can take over.
    pub(super) postponed_until: Option<Time>,
}

impl Transfers {
    pub(crate) fn new(relinquish_timeout: Duration) -> Transfers {
        Transfers {
            relinquish_timeout,
            ..Transfers::default()
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.under_way.is_none()
    }

    pub(super) fn successor(&self) -> Option<NodeKey> {
        self.under_way.as_ref().map(|(to, _)| *to)
    }
}

impl Replica {
    pub(crate) fn on_transfer(&mut self, requester: Requester, transfer: &Transfer) {
        let me = self.cx.endpoint.name.to_string();
        if transfer.from.as_ref().is_some_and(|from| *from != me) {
            return self.cx.reply(&requester, Answer::Transferred(me));
        }
        if let Some(why) = self.cx.older_build() {
            return self.cx.reply(&requester, Answer::NotYet(why));
        }
        let to = match transfer.to.as_deref() {
            None => match self.best_successor() {
                Some(key) => key,
                None => {
                    let why = "no other voter is there that could lead".to_owned();
                    return self.cx.reply(&requester, Answer::NotYet(why));
                }
            },
            Some(who) => match self.voter_or_member(who) {
                Ok(Some(key)) => key,
                Ok(None) => {
                    let why = format!("there is no member {who}");
                    return self.cx.reply(&requester, Answer::Refused(why));
                }
                Err(why) => return self.cx.reply(&requester, Answer::Refused(why)),
            },
        };
        if to == self.cx.endpoint.key {
            return self.cx.reply(&requester, Answer::Transferred(me));
        }
        match &mut self.transfers.under_way {
            Some((under_way, waiting)) if *under_way == to => {
                waiting.retain(|other| {
                    (other.client, other.number) != (requester.client, requester.number)
                });
                waiting.push(requester);
            }
            Some(_) => {
                let why = "the lead is just being handed to another node".to_owned();
                self.cx.reply(&requester, Answer::NotYet(why));
            }
            None => {
                self.transfers.under_way = Some((to, vec![requester]));
                self.begin_transfer(to, TransferReason::Requested);
            }
        }
    }

    /// Hands the lead to `to`, unless that is not possible: then nothing happens.
    pub(crate) fn hand_over(&mut self, to: NodeKey, reason: TransferReason) {
        if self.transfers.under_way.is_none() && self.cx.older_build().is_none() {
            self.transfers.under_way = Some((to, Vec::new()));
            self.begin_transfer(to, reason);
        }
    }

    /// How long a transfer waits from now on for the code that acts on the lead.
    pub(crate) fn set_relinquish_timeout(&mut self, timeout: Duration) {
        self.transfers.relinquish_timeout = timeout;
    }

    fn begin_transfer(&mut self, to: NodeKey, reason: TransferReason) {
        // A lease that this node could not have used yet is not released, or the successor would skip the same wait.
        let releases = !self.split_brain.awaits_contact();
        let patience = match releases && self.availability() != Availability::Stalled {
            true => self.transfers.relinquish_timeout,
            false => Duration::ZERO,
        };
        self.transfers.is_reported = false;
        self.consensus(raft::Input::Transfer { to, patience });
        self.transfers.is_reported = self.transfers.under_way.is_some();
        if self.transfers.is_reported {
            let to = self.cx.display_name(to);
            self.cx.event(Event::Transfer { to, reason });
            self.cx.event(Event::Relinquish);
        }
    }

    /// Reports a failed transfer, if its start was reported. Nothing has failed if both nodes were told to stop.
    pub(super) fn report_failed_transfer(&mut self, to: NodeKey) {
        let both_stop = self.leaving.is_some() && self.was_told_to_stop(to);
        if std::mem::take(&mut self.transfers.is_reported) && !both_stop {
            let to = self.cx.display_name(to);
            self.cx.event(Event::TransferFailed { to });
        }
    }

    /// The voter with the best metric among those that the leader hears and that hold its log.
    pub(crate) fn best_successor(&self) -> Option<NodeKey> {
        self.best_successor_but(&BTreeSet::new())
    }

    /// The best successor that is not among `others`.
    pub(crate) fn best_successor_but(&self, others: &BTreeSet<NodeKey>) -> Option<NodeKey> {
        let raft = self.cx.raft.as_ref()?;
        let configuration = raft.configuration();
        let could_lead = |key: NodeKey| {
            key != self.cx.endpoint.key
                && !others.contains(&key)
                && !configuration.is_witness(key)
                && raft.follower(key).is_some_and(|f| f.is_caught_up)
        };
        let nodes = self.cx.presence.active();
        let rank = |key: NodeKey| {
            let node = nodes.clone().find(|node| node.key == key);
            node.map_or((true, None), |node| {
                (false, Some((self.rank_of(node), node.name.clone())))
            })
        };
        let candidates = configuration.voters.keys().copied();
        candidates
            .filter(|key| could_lead(*key))
            .min_by_key(|key| rank(*key))
    }

    pub(crate) fn on_transfer_refused(&mut self, to: NodeKey, refusal: TransferRefusal) {
        let Some((_, waiting)) = self
            .transfers
            .under_way
            .take_if(|(under_way, _)| *under_way == to)
        else {
            return self.hand_over_failed();
        };
        // A requested transfer that never began does not delay the next automatic one.
        if self.transfers.is_reported || waiting.is_empty() {
            self.hand_over_failed();
        }
        if self.cx.leads() {
            self.report_failed_transfer(to);
        }
        let name = self.cx.display_name(to);
        let not_yet = |why: String| Answer::NotYet(why);
        let answer = match refusal {
            TransferRefusal::NotLeader { leader } => self.cx.refusal(Refusal::NotLeader { leader }),
            TransferRefusal::Leader => Answer::Transferred(name),
            TransferRefusal::NotAVoter => {
                Answer::Refused(format!("{name} is no voter that could lead"))
            }
            TransferRefusal::NotHeard => not_yet(format!("{name} is not heard")),
            TransferRefusal::InProgress => not_yet("a change is under way".to_owned()),
            TransferRefusal::TimedOut => not_yet(format!("{name} did not take over in time")),
        };
        for requester in waiting {
            self.cx.reply(&requester, answer.clone());
        }
    }

    /// The leader has changed: once there is one, the requests that wait for a transfer learn how it ended.
    pub(crate) fn on_leader_changed(&mut self) {
        let leader = self.cx.raft.as_ref().and_then(Raft::leader);
        self.hand_over
            .observe(leader, self.cx.endpoint.key, self.cx.now);
        if leader.is_none() {
            return;
        }
        let Some((to, waiting)) = self.transfers.under_way.take() else {
            return;
        };
        let name = self.cx.display_name(to);
        let answer = match leader {
            Some(leader) if leader == to => Answer::Transferred(name),
            // This node leads again: the other asked for votes in vain.
            Some(leader) if leader == self.cx.endpoint.key => {
                self.hand_over_failed();
                self.report_failed_transfer(to);
                Answer::NotYet(format!("{name} did not win the election"))
            }
            Some(_) | None => Answer::NotLeader(leader.map(|key| self.cx.display_name(key))),
        };
        for requester in waiting {
            self.cx.reply(&requester, answer.clone());
        }
    }
}
