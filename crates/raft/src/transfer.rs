//! The lead goes to another voter: because it is asked for, or because a witness leads.
//!
//! A transfer goes
//!
//! ```text
//!  Transfer ──► claims withdrawn ──Relinquished, or patience over──► no more proposals
//!                                                                         │ the target holds all
//!      proposals again, another lease epoch ◄──T of that in vain── TimeoutNow sent
//! ```
//!
//! and releases the lease epoch if this leader was exclusive in it and said that it no longer acts
//! as such. A target that finds that epoch the newest in its log when it wins need not wait for the
//! lease to run out. If the target does not take over, this leader opens another epoch before it
//! makes a claim again: so a release that arrives late names an epoch that is no longer the newest
//! in any log that can win.
//!
//! A transfer releases one lease epoch, and the successor may skip the wait only if that is the newest in its log. So a
//! release that arrives late has no effect.

use std::time::Duration;

use crate::effect::{Effect, TransferRefusal};
use crate::entry::Payload;
use crate::id::{LeaseEpoch, NodeKey, Time};
use crate::lead::Leadership;
use crate::message::{Body, TimeoutNow};
use crate::raft::{Raft, State};

/// The lead on its way to another node.
#[derive(Debug)]
pub(crate) struct Transfer {
    to: NodeKey,
    /// The lease epoch that this leader was exclusive in when it began.
    exclusive_in: Option<LeaseEpoch>,
    /// This node no longer acts as the only leader: [`crate::Input::Relinquished`].
    relinquished: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Until then the owner may finish what it does.
    Relinquishing { until: Time },
    /// The target is brought up to date.
    CatchingUp { until: Time },
    /// It was asked, and will be again. `clock` is the target's own time that the last request echoed.
    Asked {
        until: Time,
        again_at: Time,
        clock: Time,
    },
}

impl Transfer {
    /// Whether proposals have to wait for the next leader.
    pub(crate) fn is_due(&self) -> bool {
        !matches!(self.stage, Stage::Relinquishing { .. })
    }

    pub(crate) fn waits_for_work_until(&self) -> Option<Time> {
        (!self.is_due() && !self.relinquished).then(|| self.deadline())
    }

    pub(crate) fn deadline(&self) -> Time {
        match self.stage {
            Stage::Relinquishing { until } | Stage::CatchingUp { until } => until,
            Stage::Asked {
                until, again_at, ..
            } => until.min(again_at),
        }
    }

    /// The lease epoch that may be released: only one that was this leader's own and that it no longer
    /// acts on.
    fn released(&self) -> Option<LeaseEpoch> {
        self.exclusive_in.filter(|_| self.relinquished)
    }
}

impl Raft {
    /// A voter that could lead at once.
    pub(crate) fn successor(&self, leadership: &Leadership) -> Option<NodeKey> {
        let configuration = self.configuration();
        let last = self.log.last().index;
        let could_lead = |key: &NodeKey| {
            *key != self.me
                && !configuration.is_witness(*key)
                && self.is_heard(leadership, *key)
                && leadership.match_index(*key) == last
        };
        // A voter that did not take over when it was asked last is asked again after the others.
        let voters = || configuration.voters.keys().copied().filter(could_lead);
        let asked = leadership.asked_in_vain;
        voters()
            .find(|key| Some(*key) != asked)
            .or_else(|| voters().next())
    }

    pub(crate) fn on_transfer(&mut self, to: NodeKey, patience: Duration) {
        if let Err(refusal) = self.begin_transfer(to, patience) {
            self.emit(Effect::TransferRefused { to, refusal });
        }
    }

    fn begin_transfer(&mut self, to: NodeKey, patience: Duration) -> Result<(), TransferRefusal> {
        let leader = self.leader();
        let exclusive = self.is_exclusive();
        let State::Leader(leadership) = &self.state else {
            return Err(TransferRefusal::NotLeader { leader });
        };
        if self.sessions.is_empty() {
            return Err(TransferRefusal::NotLeader { leader: None });
        }
        if to == self.me {
            return Err(TransferRefusal::Leader);
        }
        let configuration = self.configuration();
        if !configuration.voters.contains_key(&to) || configuration.is_witness(to) {
            return Err(TransferRefusal::NotAVoter);
        }
        let settled = self.commit_index >= self.log.configured_at() && !configuration.is_joint();
        if !settled || leadership.transfer.is_some() {
            return Err(TransferRefusal::InProgress);
        }
        if !self.is_heard(leadership, to) {
            return Err(TransferRefusal::NotHeard);
        }
        let until = self.now + patience;
        // A request to take over brings the target's own clock back, and is void when that is old.
        let is_old = self.now >= leadership.confirmed_at(to) + self.options.election_timeout / 2;
        let State::Leader(leadership) = &mut self.state else {
            unreachable!("it was a leader above");
        };
        leadership.withdrawn = true;
        leadership.transfer = Some(Transfer {
            to,
            exclusive_in: exclusive.then_some(leadership.epoch),
            relinquished: false,
            stage: Stage::Relinquishing { until },
        });
        if is_old {
            self.broadcast_round();
        }
        Ok(())
    }

    pub(crate) fn on_relinquished(&mut self) {
        self.release_ended_lease();
        if let State::Leader(leadership) = &mut self.state
            && let Some(transfer) = &mut leadership.transfer
            && let Stage::Relinquishing { until } = &mut transfer.stage
        {
            transfer.relinquished = true;
            *until = self.now;
        }
    }

    pub(crate) fn continue_transfer(&mut self) {
        let (now, timeout) = (self.now, self.campaign_timeout());
        let again = (2 * self.rank_delay()).max(self.options.min_probe);
        let stale_after = self.election_timeout() * 3 / 4;
        let last = self.log.last().index;
        let has_lost_target = matches!(&self.state, State::Leader(leadership)
            if leadership.transfer.as_ref().is_some_and(|it| !self.is_heard(leadership, it.to)));
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let Some(mut transfer) = leadership.transfer.take() else {
            return;
        };
        // The owner may take long to stop, and the voters cannot change meanwhile.
        if has_lost_target && transfer.waits_for_work_until() > Some(now) {
            return self.end_transfer(transfer.to, None);
        }
        if let Stage::Relinquishing { until } = transfer.stage
            && now >= until
        {
            let until = now + timeout;
            transfer.stage = Stage::CatchingUp { until };
        }
        let holds_all = leadership.match_index(transfer.to) == last;
        let (to, released) = (transfer.to, transfer.released());
        let clock = leadership.clock(to);
        let asks = match &mut transfer.stage {
            Stage::Relinquishing { .. } => false,
            Stage::CatchingUp { until } if now >= *until => return self.end_transfer(to, None),
            Stage::CatchingUp { until } if holds_all => {
                // Proposals have waited since the stage before: it is one time for both.
                let (until, again_at) = (*until, now + again);
                transfer.stage = Stage::Asked {
                    until,
                    again_at,
                    clock,
                };
                true
            }
            Stage::CatchingUp { .. } => false,
            Stage::Asked { until, .. } if now >= *until => return self.end_transfer(to, released),
            // The target ignores a request that echoes an old time, so a much newer one is worth sending at once.
            Stage::Asked {
                again_at,
                clock: echoed,
                ..
            } if now >= *again_at || clock.since(*echoed) >= stale_after => {
                (*again_at, *echoed) = (now + again, clock);
                true
            }
            Stage::Asked { .. } => false,
        };
        leadership.transfer = Some(transfer);
        if asks {
            self.ask_to_take_over(to, clock, released);
        }
    }

    pub(crate) fn ask_to_take_over(
        &mut self,
        to: NodeKey,
        clock: Time,
        released: Option<LeaseEpoch>,
    ) {
        let last = self.log.last();
        let request = TimeoutNow {
            last,
            clock,
            released,
        };
        self.send(to, Body::TimeoutNow(request));
    }

    /// The target did not take over: this leader goes on. What it has released is spent.
    fn end_transfer(&mut self, to: NodeKey, released: Option<LeaseEpoch>) {
        let refusal = TransferRefusal::TimedOut;
        self.emit(Effect::TransferRefused { to, refusal });
        let opens = self.log.last().index + 1;
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        leadership.withdrawn = false;
        leadership.asked_in_vain = Some(to);
        if released.is_none() {
            return;
        }
        let Some(epoch) = leadership.epoch.next() else {
            return self.become_follower();
        };
        leadership.epoch = epoch;
        leadership.epoch_opened = opens;
        self.append_as_leader(vec![Payload::LeaseEpoch(epoch.number)]);
        self.advance_commit();
    }

    /// A witness leads where no other voter could win, and only until another can.
    pub(crate) fn hand_over_as_witness(&mut self) {
        let State::Leader(leadership) = &self.state else {
            return;
        };
        let idle = leadership.transfer.is_none() && self.commit_index >= leadership.opened;
        if !self.is_witness() || !idle {
            return;
        }
        if let Some(to) = self.successor(leadership) {
            // Where a change is under way this waits for it.
            let _ = self.begin_transfer(to, Duration::ZERO);
        }
    }
}
