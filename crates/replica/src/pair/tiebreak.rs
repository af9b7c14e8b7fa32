//! Agreeing on an epoch with the peer, and getting permission to go on alone in it.
//!
//! ```text
//!   a                            broker                          b
//!   │ ── invitation ───────────────────────────────────────────► │  same committed configuration?
//!   │ ◄─────────────────────────────────────────── acceptance ── │
//!   │ ── flag: clear in e ────────► │ ◄──────── flag: clear in e ─│
//!   ⋮                               ⋮                            ✕
//!   │ ── read b's flag ───────────► │  clear: the link works, and b has not tried
//!   ⋮  b has a moment to be heard   ⋮
//!   │ ── read b's flag ───────────► │  whatever b has sent comes before this answer
//!   │ ── flag: raised in e ───────► │
//!   │ ── read a's flag ───────────► │  raised: the broker has stored it
//!   │ ── read b's flag ───────────► │  still clear in e: permission
//! ```
//!
//! Of two that raise their flags, at least one reads the other's raised. A flag that is lost gives no permission, and a
//! broker that has set flags back has ended the session, and with it the epoch.
//!
//! A node that has stalled misses its peer just as one whose peer has failed. The first two reads tell the cases apart:
//! only a silence that lasts while this node's own link works counts against the peer.
//!
//! With a fence there are no flags. An epoch then only shows that this process has not been switched off since both
//! had the same configuration.
//!
//! Nothing here is stored, and time decides only when a node tries.
//!
//! An epoch lives in memory, so it costs no write, and a restart forgets it as both tiebreakers require. Permission is
//! always a message that was received, never one that is missing. So loss can only delay it.

use std::time::Duration;

use protocol::channel::keys::Nonces;
use protocol::wire::{Epoch, Pairing, Settled};
use raft::Time;

use super::Tiebreaker;
use super::flag::Flag;

/// How often the peer's flag is read while all is well: its removal may have been dropped.
const RECHECK: Duration = Duration::from_mins(1);

/// So many reads in a row may stay unanswered before the flag counts as lost.
const RECHECK_TRIES: u32 = 8;

/// So many epochs in a row without a flag of the peer are a trouble.
const FAILED_EPOCHS: u32 = 4;

/// The longest pause between two invitations, or two runs of a fence command that fails.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Whose flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Own,
    Peer,
}

/// What the node is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Send(Pairing),
    Write(Flag),
    /// Subscribe anew, so that the broker sends what it retains.
    Read(Owner),
    /// Send something to a broker and back.
    Probe,
    /// Run the fence command; `is_repeated` if the last one has failed.
    Fence {
        is_repeated: bool,
    },
    CancelFence,
    GoAlone,
}

/// What the node knows at this moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    pub(crate) now: Time,
    /// This node's log, if its newest configuration is committed and the peer is online with the same tiebreaker.
    pub(crate) settled: Option<Settled>,
    /// From when on the peer counts as missing; `None` if this node could not go on alone anyway.
    pub(crate) missing_at: Option<Time>,
    /// How long the peer may be silent after this node has stalled, or has had no epoch.
    pub(crate) patience: Duration,
    /// How long before `missing_at` this node tests its own link, and how long the peer has after that test.
    pub(crate) notice: Duration,
    /// The time after which a question is asked again.
    pub(crate) retry: Duration,
    /// Of two invitations that cross, this node's counts.
    pub(crate) invites_first: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Idle,
    /// The peer is silent. A broker has to answer first, or it may be this node that is cut off.
    Looking,
    /// The broker has answered, and the peer has until this time to be heard.
    Waiting(Time),
    /// The broker is asked again, so that no answer of the peer is still on its way.
    Checking,
    Raised,
    ReadBack,
    Fencing,
}

/// One node's side of a tiebreaker.
#[derive(Debug)]
pub(crate) struct Tiebreak {
    kind: Tiebreaker,
    epoch: Option<Epoch>,
    /// An epoch that this node has accepted, and enters once the peer's flag is in it. So the peer may fail at any
    /// moment in between.
    pending: Option<Epoch>,
    invited: Option<u64>,
    step: Step,
    /// When a read last showed the peer's flag clear.
    confirmed_at: Option<Time>,
    ask_at: Time,
    /// When the present look at the broker began.
    looked_at: Time,
    /// How long the broker took to answer the last look.
    round_trip: Duration,
    /// Since when this node has an epoch, and has not stalled.
    sound_since: Time,
    /// The last deadline. A process that comes much later was paused.
    due_at: Option<Time>,
    /// The fence command that runs was told to end.
    is_cancelled: bool,
    /// Epochs without a flag of the peer, or fence commands that failed, in a row.
    failures: u32,
    actions: Vec<Action>,
}

impl Tiebreak {
    pub(crate) fn new(kind: Tiebreaker) -> Tiebreak {
        Tiebreak {
            kind,
            epoch: None,
            pending: None,
            invited: None,
            step: Step::Idle,
            confirmed_at: None,
            ask_at: Time(0),
            looked_at: Time(0),
            round_trip: Duration::ZERO,
            sound_since: Time(0),
            due_at: None,
            is_cancelled: false,
            failures: 0,
            actions: Vec::new(),
        }
    }

    pub(crate) fn kind(&self) -> Tiebreaker {
        self.kind
    }

    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Whether this node can expect permission if the peer fails now.
    pub(crate) fn is_armed(&self) -> bool {
        self.epoch.is_some() && (self.kind == Tiebreaker::Fence || self.confirmed_at.is_some())
    }

    pub(crate) fn has_epoch(&self) -> bool {
        self.epoch.is_some()
    }

    /// Whether the broker keeps no flags, or the last fence command has failed.
    pub(crate) fn fails(&self) -> bool {
        match self.kind {
            Tiebreaker::Broker => self.failures >= FAILED_EPOCHS,
            Tiebreaker::Fence => self.failures > 0,
        }
    }

    /// Whether a fence command is about to run, or runs, and none has failed before it.
    pub(crate) fn is_fencing(&self) -> bool {
        let is_near = matches!(self.step, Step::Waiting(_) | Step::Checking | Step::Fencing);
        self.kind == Tiebreaker::Fence && is_near && !self.fails()
    }

    /// Leaves the epoch for good. A fence command that runs is still waited for, and gives no permission.
    pub(crate) fn leave_epoch(&mut self) {
        (self.epoch, self.pending, self.invited) = (None, None, None);
        self.confirmed_at = None;
        if self.step != Step::Fencing {
            self.step = Step::Idle;
        }
    }

    /// A session with a broker has begun or ended, or the cluster key has changed.
    pub(crate) fn on_session(&mut self) {
        match (self.kind, self.step) {
            (Tiebreaker::Broker, _) => self.leave_epoch(),
            (_, Step::Waiting(_) | Step::Checking) => self.step = Step::Idle,
            _ => {}
        }
        // Until the next epoch the pair survives no loss.
        if !self.fails() {
            self.ask_at = Time(0);
        }
    }

    /// An operator lets this node go on. The peer is not to get permission as well.
    pub(crate) fn on_take_over(&mut self) {
        if self.kind == Tiebreaker::Broker {
            let none = Epoch {
                invited: 0,
                accepted: 0,
            };
            self.actions.push(Action::Write(Flag::raised(none)));
        }
        self.leave_epoch();
    }

    /// Publishes this node's flag again, unchanged, to test the broker's access list. Returns whether it did.
    ///
    /// An idle node has never raised its flag in its epoch, since it leaves the epoch after each attempt.
    pub(crate) fn show_flag(&mut self) -> bool {
        let is_idle = self.kind == Tiebreaker::Broker && self.step == Step::Idle;
        let Some(epoch) = self.epoch.filter(|_| is_idle && self.is_armed()) else {
            return false;
        };
        self.actions.push(Action::Read(Owner::Own));
        self.actions.push(Action::Write(Flag::clear(epoch)));
        true
    }

    // Agreeing on an epoch.

    pub(crate) fn on_pairing(&mut self, pairing: Pairing, at: Situation, nonces: &mut Nonces) {
        let is_trying = matches!(self.step, Step::Raised | Step::ReadBack | Step::Fencing);
        // A node that is behind may not know that this one has gone on alone before.
        let agreed = at.settled.filter(|ours| ours.agrees_with(pairing.settled));
        let Some(settled) = agreed.filter(|_| !is_trying) else {
            return;
        };
        let invited = pairing.invited;
        match pairing.accepted {
            Some(accepted) if self.invited == Some(invited) => {
                self.enter(Epoch { invited, accepted }, at);
            }
            Some(_) => {}
            None => self.accept(invited, settled, at, nonces),
        }
    }

    fn accept(&mut self, invited: u64, settled: Settled, at: Situation, nonces: &mut Nonces) {
        let mut accepted = 0;
        if self.kind == Tiebreaker::Broker {
            if self.invited.is_some() && at.invites_first {
                return self.invite(at, nonces);
            }
            let repeated = self.pending.filter(|pending| pending.invited == invited);
            accepted = repeated.map_or_else(|| nonces.draw(), |pending| pending.accepted);
            (self.pending, self.invited) = (Some(Epoch { invited, accepted }), None);
            self.ask_at = self.ask_at.max(at.now + at.retry);
            self.actions.push(Action::Read(Owner::Peer));
        }
        let accepted = Some(accepted);
        self.actions.push(Action::Send(Pairing {
            invited,
            accepted,
            settled,
        }));
    }

    fn invite(&mut self, at: Situation, nonces: &mut Nonces) {
        let Some(settled) = at.settled else {
            return;
        };
        self.ask_at = at.now + at.retry;
        self.actions.push(Action::Send(Pairing {
            invited: *self.invited.get_or_insert_with(|| nonces.draw()),
            accepted: None,
            settled,
        }));
    }

    /// A node enters an epoch once, so its flag is never clear again after it was raised.
    fn enter(&mut self, epoch: Epoch, at: Situation) {
        if self.epoch.is_none() {
            self.sound_since = at.now;
        }
        self.leave_epoch();
        self.epoch = Some(epoch);
        if self.kind == Tiebreaker::Broker {
            self.ask_at = at.now + self.pause(2 * at.retry);
            self.failures = self.failures.saturating_add(1);
            self.actions.push(Action::Write(Flag::clear(epoch)));
            self.actions.push(Action::Read(Owner::Peer));
        }
    }

    /// Twice as long after each failure.
    fn pause(&self, first: Duration) -> Duration {
        let pause = first.saturating_mul(1 << self.failures.min(16));
        pause.min(LONGEST_PAUSE).max(first)
    }

    // The broker.

    /// A flag has come: as the answer to a read if `is_read`, else as it was published. `None` is no flag at all.
    pub(crate) fn on_flag(
        &mut self,
        owner: Owner,
        flag: Option<Flag>,
        is_read: bool,
        at: Situation,
    ) {
        if owner == Owner::Own {
            return self.on_own_flag(flag, is_read);
        }
        if let Some(pending) = self
            .pending
            .filter(|pending| flag == Some(Flag::clear(*pending)))
        {
            return self.enter(pending, at);
        }
        let Some(epoch) = self.epoch else { return };
        if flag != Some(Flag::clear(epoch)) {
            self.confirmed_at = None;
            if matches!(self.step, Step::Raised | Step::ReadBack) {
                self.leave_epoch();
            }
            return;
        }
        if !is_read {
            return self.actions.push(Action::Read(Owner::Peer));
        }
        (self.confirmed_at, self.failures) = (Some(at.now), 0);
        match self.step {
            Step::Looking => self.wait_for_peer(at.now + at.notice, at),
            Step::Checking if self.is_silent_since_look(at) => self.raise(epoch, at),
            Step::Checking => self.step = Step::Idle,
            // Answers come in the order of the reads, so this one was made after the flag was stored.
            Step::ReadBack => self.go_alone(),
            _ => {}
        }
    }

    fn on_own_flag(&mut self, flag: Option<Flag>, is_read: bool) {
        if self.step != Step::Raised || flag != self.epoch.map(Flag::raised) {
            return;
        }
        if is_read {
            self.step = Step::ReadBack;
        }
        let next = if is_read { Owner::Peer } else { Owner::Own };
        self.actions.push(Action::Read(next));
    }

    fn raise(&mut self, epoch: Epoch, at: Situation) {
        // An epoch that is agreed on later must know of this attempt.
        (self.pending, self.invited) = (None, None);
        (self.step, self.ask_at) = (Step::Raised, at.now + at.retry);
        self.actions.push(Action::Write(Flag::raised(epoch)));
        self.actions.push(Action::Read(Owner::Own));
    }

    fn go_alone(&mut self) {
        self.leave_epoch();
        self.actions.push(Action::GoAlone);
    }

    // The fence.

    /// Whether this node waits for a probe of the broker before it fences.
    pub(crate) fn awaits_probe(&self) -> bool {
        self.kind == Tiebreaker::Fence && matches!(self.step, Step::Looking | Step::Checking)
    }

    /// A broker has answered. The peer has until `fence_at` to be heard, or to fence first.
    pub(crate) fn on_probe(&mut self, fence_at: Time, at: Situation) {
        if self.step == Step::Looking {
            return self.wait_for_peer(fence_at, at);
        }
        self.step = Step::Idle;
        if self.is_silent_since_look(at) {
            (self.step, self.invited, self.is_cancelled) = (Step::Fencing, None, false);
            let is_repeated = self.fails();
            self.actions.push(Action::Fence { is_repeated });
        }
    }

    /// Ends a fence command whose peer is back. The command's end is still waited for, since it may have acted.
    pub(crate) fn cancel_needless_fence(&mut self, at: Situation) {
        if self.step == Step::Fencing && !self.is_cancelled && !self.is_missing(at) {
            self.is_cancelled = true;
            self.actions.push(Action::CancelFence);
        }
    }

    pub(crate) fn on_fenced(&mut self, is_off: bool, at: Situation) {
        if self.step != Step::Fencing {
            return;
        }
        self.step = Step::Idle;
        if is_off && self.epoch.is_some() {
            self.failures = 0;
            return self.go_alone();
        }
        if !self.is_cancelled {
            self.ask_at = at.now + self.pause(2 * at.retry);
            self.failures = self.failures.saturating_add(1);
        }
    }

    // A silent peer.

    fn missing_at(&self, at: Situation) -> Option<Time> {
        let missing_at = at.missing_at.filter(|_| self.epoch.is_some())?;
        Some(missing_at.max(self.sound_since + at.patience))
    }

    fn is_missing(&self, at: Situation) -> bool {
        self.missing_at(at).is_some_and(|from| at.now >= from)
    }

    /// When to test the own link.
    fn look_at(&self, at: Situation) -> Option<Time> {
        let notice = u64::try_from(at.notice.as_micros()).unwrap_or(u64::MAX);
        Some(Time(self.missing_at(at)?.0.saturating_sub(notice)))
    }

    /// Whether the reason for the present look still holds. The time that this node's own link has taken since does
    /// not count against the peer.
    fn is_silent_since_look(&self, at: Situation) -> bool {
        self.look_at(at).is_some_and(|due| self.looked_at >= due)
    }

    /// The broker has answered a look. An answer that is much later than the last one shows a stall of this node's link.
    fn wait_for_peer(&mut self, until: Time, at: Situation) {
        let took = at.now.since(self.looked_at);
        let before = std::mem::replace(&mut self.round_trip, took);
        if took > at.retry.max(2 * before) {
            self.sound_since = at.now;
        }
        self.step = Step::Waiting(until);
    }

    // Time.

    pub(crate) fn on_time(&mut self, at: Situation, nonces: &mut Nonces) {
        if self.due_at.is_some_and(|due| at.now > due + at.retry) {
            self.sound_since = at.now;
        }
        let may_end = match self.step {
            Step::Waiting(_) => true,
            // An answer that is not waited for would be taken for that of the next look.
            Step::Looking | Step::Checking => !self.is_armed() || at.missing_at.is_none(),
            Step::Idle | Step::Raised | Step::ReadBack | Step::Fencing => false,
        };
        if may_end && !self.is_silent_since_look(at) {
            self.step = Step::Idle;
        }
        self.advance(at, nonces);
        self.due_at = self.deadline(at);
    }

    fn advance(&mut self, at: Situation, nonces: &mut Nonces) {
        let is_missing = self.is_missing(at);
        let is_silent = self.look_at(at).is_some_and(|due| at.now >= due);
        let is_due = at.now >= self.ask_at;
        match (self.step, self.epoch) {
            (Step::Fencing, _) => {}
            (Step::Raised | Step::ReadBack, _) if !is_due => {}
            (Step::Raised | Step::ReadBack, Some(epoch)) if is_missing => self.raise(epoch, at),
            (Step::Raised | Step::ReadBack, _) => self.leave_epoch(),
            (Step::Waiting(until), _) if at.now < until => {}
            (Step::Waiting(_), _) => self.look(Step::Checking, at),
            (Step::Looking | Step::Checking, _) if is_due => self.look(self.step, at),
            (Step::Looking | Step::Checking, _) => {}
            (Step::Idle, _) if is_silent && self.pauses(at) => {}
            (Step::Idle, _) if is_silent => {
                self.looked_at = at.now;
                self.look(Step::Looking, at);
            }
            (Step::Idle, _) => self.keep_armed(at, nonces),
        }
    }

    /// Whether a fence command has just failed.
    fn pauses(&self, at: Situation) -> bool {
        self.kind == Tiebreaker::Fence && self.fails() && at.now < self.ask_at
    }

    fn look(&mut self, step: Step, at: Situation) {
        // A flag that was not clear hardly becomes so while its node is away.
        let is_hopeless = self.step == step && !self.is_armed();
        let retry = if is_hopeless { LONGEST_PAUSE } else { at.retry };
        (self.step, self.ask_at) = (step, at.now + retry);
        self.doubt_flag(at);
        self.actions.push(match self.kind {
            Tiebreaker::Broker => Action::Read(Owner::Peer),
            Tiebreaker::Fence => Action::Probe,
        });
    }

    fn keep_armed(&mut self, at: Situation, nonces: &mut Nonces) {
        if self.kind == Tiebreaker::Fence {
            self.failures = 0;
        }
        if self.next_check(at).is_none_or(|due| at.now < due) {
            return;
        }
        self.doubt_flag(at);
        if self.kind == Tiebreaker::Broker && (self.epoch.is_some() || self.pending.is_some()) {
            self.ask_at = at.now + at.retry;
            self.actions.push(Action::Read(Owner::Peer));
        }
        if !self.is_armed() {
            self.invite(at, nonces);
        }
    }

    fn doubt_flag(&mut self, at: Situation) {
        let limit = RECHECK + RECHECK_TRIES * at.retry;
        self.confirmed_at.take_if(|read| at.now >= *read + limit);
    }

    /// When to invite the peer, or to read its flag again.
    fn next_check(&self, at: Situation) -> Option<Time> {
        match self.confirmed_at {
            Some(read_at) => Some(self.ask_at.max(read_at + RECHECK)),
            None if self.is_armed() => None,
            None => at.settled.map(|_| self.ask_at),
        }
    }

    pub(crate) fn deadline(&self, at: Situation) -> Option<Time> {
        let look_at = self.look_at(at);
        match self.step {
            Step::Fencing => None,
            Step::Waiting(until) => Some(until),
            Step::Looking | Step::Checking | Step::Raised | Step::ReadBack => Some(self.ask_at),
            Step::Idle if look_at.is_some_and(|due| at.now >= due) && self.pauses(at) => {
                Some(self.ask_at)
            }
            Step::Idle => look_at.into_iter().chain(self.next_check(at)).min(),
        }
    }
}
