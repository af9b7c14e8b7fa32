//! Candidates that keep crashing together with their program.
//!
//! A process that is restarted knows nothing of its past, so the candidates remember it for each other. Each counts the
//! crashes that it sees, publishes the counts in its record, and adopts newer ones from the other records. A candidate
//! that finds its own machine in a crash loop lets the others come first for a while, and so takes nothing back.
//!
//! To the others, a holder that was cut off looks like one that crashed. It corrects their count when it is back.
//!
//! It counts as a crash if the holder is killed, loses power, or exits while its program has failed. A clean exit counts
//! only within 5 s of the start, or without a broker through which to announce it. A handover never counts. The pause
//! lasts a minute after the second crash and doubles with each further one, and the failback time begins after it. The
//! machine still takes a service that no other can run.

use std::cmp::Reverse;
use std::time::Duration;

use litemap::LiteMap;
use raft::Time;
use replica::LeaseId;
use status::{Queued, STABLE, ServiceView, Streak, Streaks};

use super::back_off::pause;

/// So many crashes in a row are a loop. A single one may be a reboot or a power cut.
const LOOP: u32 = 2;

/// The longest pause. A power cut counts as a crash, so it is shorter than that after failed failbacks.
const LONGEST_PAUSE: Duration = Duration::from_mins(32);

/// How many machines are remembered. Beyond it, the one with the oldest claim is forgotten.
const MAX_MACHINES: usize = 16;

/// One candidate's knowledge of the crashes of all.
#[derive(Clone, Debug, Default)]
pub(super) struct CrashLoops {
    machine: String,
    pub(super) streaks: Streaks,
    /// The machine and token of each session that has got the claim, and has announced no end.
    watched: LiteMap<LeaseId, (String, u64)>,
    /// The token and machine of the latest of those sessions that has vanished.
    vanished: Option<(u64, String)>,
    /// This machine's count when the latest pause was set.
    paused_for: u32,
    paused_until: Option<Time>,
}

impl CrashLoops {
    pub(super) fn new(machine: &str) -> CrashLoops {
        CrashLoops {
            machine: machine.to_owned(),
            ..CrashLoops::default()
        }
    }

    /// Why other machines come first, if they do.
    pub(super) fn doubt(&self) -> Option<String> {
        let why = |_| format!("its last {} runs ended early", self.paused_for);
        self.paused_until.map(why)
    }

    /// The machine that got a later claim than the one with this token, and vanished without announcing its end.
    pub(super) fn vanished_after(&self, token: u64) -> Option<&str> {
        let (later, machine) = self.vanished.as_ref()?;
        (*later > token).then_some(machine)
    }

    /// Lets this machine be tried at once. Its crashes still count towards the next pause.
    pub(super) fn end_pause(&mut self) {
        self.paused_until = None;
    }

    /// This candidate's entry with this token ends. The first call for a token counts.
    pub(super) fn ended(&mut self, token: u64, has_crashed: bool) {
        count(&mut self.streaks, &self.machine, token, has_crashed);
    }

    pub(super) fn observe(&mut self, view: &ServiceView) {
        self.adopt(view);
        self.count_vanished(view);
        self.watch(view.queue.first());
        // Tokens are revisions, so an operator's order forgives all claims before it.
        self.streaks
            .retain(|_, streak| streak.token > view.order_revision);
        let mut tokens: Vec<u64> = self.streaks.values().map(|streak| streak.token).collect();
        tokens.sort_unstable();
        if let Some(too_old) = tokens.iter().nth_back(MAX_MACHINES) {
            self.streaks.retain(|_, streak| streak.token > *too_old);
        }
    }

    /// This candidate has run since then. Returns when to call again.
    pub(super) fn runs(&mut self, since: Time, now: Time) -> Option<Time> {
        self.paused_until = None;
        let streak = self.streaks.get_mut(&self.machine)?;
        if now >= since + STABLE {
            (streak.crashes, self.paused_for) = (0, 0);
        }
        (streak.crashes > 0).then(|| since + STABLE)
    }

    /// This candidate is a standby. Returns when to call again.
    pub(super) fn waits(&mut self, now: Time) -> Option<Time> {
        let crashes = self.streaks.get(&self.machine).map_or(0, |own| own.crashes);
        if std::mem::replace(&mut self.paused_for, crashes) != crashes {
            self.paused_until = crashes
                .checked_sub(LOOP)
                .map(|more| now + pause(more).min(LONGEST_PAUSE));
        }
        self.paused_until.take_if(|until| now >= *until);
        self.paused_until
    }

    /// The later claim counts, and for the same claim the lower count. So all agree, in whatever order they read.
    fn adopt(&mut self, view: &ServiceView) {
        let precedence = |streak: &Streak| (streak.token, Reverse(streak.crashes));
        let records = view.candidates.values();
        for (machine, theirs) in records.flat_map(|record| &record.streaks) {
            let is_news = match self.streaks.get(machine) {
                Some(ours) => precedence(theirs) > precedence(ours),
                None => theirs.crashes > 0,
            };
            if is_news {
                self.streaks.insert(machine.clone(), *theirs);
            }
        }
    }

    fn count_vanished(&mut self, view: &ServiceView) {
        self.watched.retain(|lease, (machine, token)| {
            let Some(record) = view.candidates.get(lease) else {
                count(&mut self.streaks, machine, *token, true);
                self.vanished = self.vanished.take().max(Some((*token, machine.clone())));
                return false;
            };
            let mut queue = view.queue.iter();
            let has_let_pass = queue.any(|entry| entry.lease == *lease && entry.token != *token);
            record.leaving.is_none() && !has_let_pass
        });
    }

    /// This candidate gives up the claim with this token. Its successor may start and crash before it is back to see it.
    pub(super) fn gives_way(&mut self, view: &ServiceView, token: u64) {
        self.watch(view.queue.iter().find(|next| next.token > token));
    }

    /// A holder may crash before it has said that it has started, so its place is enough. A contender in the plain
    /// election has no record and is not watched, since it would never end its streak.
    fn watch(&mut self, holder: Option<&Queued>) {
        let holder = holder.filter(|it| it.record.leaving.is_none());
        if let Some(holder) = holder.filter(|it| it.has_record) {
            let claim = (holder.record.machine.clone(), holder.token);
            self.watched.insert(holder.lease, claim);
        }
    }
}

/// Counts the end of a claim, unless it is counted already.
fn count(streaks: &mut Streaks, machine: &str, token: u64, has_crashed: bool) {
    let streak = streaks.entry(machine.to_owned()).or_default();
    if token > streak.token {
        streak.token = token;
        streak.crashes = streak.crashes.saturating_add(u32::from(has_crashed));
    }
}
