//! The holder's notes for the history: what has happened, why, and how long the downtime was.
//!
//! Times are measured on this machine's monotonic clock, by a standby too, which may have to report them. Nothing here
//! affects a decision.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;
use status::{
    EventKind, MoveReason, Note, STABLE, ServiceEvent, ServiceView, StartRecord, last_lines,
    millis, short_line,
};

use super::Placement;
use super::news::News;
use super::standbys::StandbyWatch;

/// How many notes wait to be stored. Beyond it the oldest is dropped.
const MAX_NOTES: usize = 64;

/// How many notes go into one write.
const BATCH: usize = 12;

/// How long a repeated failure may wait to be stored together with the next ones. The history's count lags by this much.
const REPEATS_WAIT: Duration = Duration::from_secs(5);

/// How many different failures are recognised when they come again.
const MAX_KNOWN: usize = 8;

/// How long a service runs nowhere before a machine that cannot take it tells the operator.
const STRANDED_AFTER: Duration = Duration::from_secs(10);

/// The longest cause, in characters.
const MAX_CAUSE: usize = 300;

#[derive(Clone, Debug, Default)]
pub(super) struct Chronicle {
    notes: VecDeque<Note>,
    serial: u64,
    due: Option<Time>,
    /// The failures that were noted as new, and when.
    known: VecDeque<(ServiceEvent, Time)>,
    /// The last failure was a repetition, so the program's next start is no news either.
    is_repeating: bool,
    /// The token of this machine's latest claim.
    token: u64,
    /// That claim is lost or being given up; with the cause if it is lost.
    has_ended: bool,
    lost_for: Option<String>,
    /// A planned end of that claim, which the successor is expected to record.
    handed_over: Option<(ServiceEvent, Time)>,
    /// Why the program is down, and will be started again without a failure.
    interruption: Option<&'static str>,
    /// The end of the program's stderr, for the next failure.
    output: Vec<String>,
    /// The claim under which the program was last seen to work, if it still does.
    works_under: Option<u64>,
    down: Option<Down>,
    /// The downtime before the program first worked under this claim.
    first_down_ms: Option<u64>,
    /// The downtime if the holder turns out to have vanished while this machine had no session.
    cut: Option<Down>,
    /// Since when the present session lasts.
    back_at: Option<Time>,
    /// When this process first saw the service, and the token of its holder then.
    first_seen: Option<(Time, Option<u64>)>,
    /// For how long a holder may have vanished when its claim ends.
    vanishing: Duration,
    /// When to tell that the service runs nowhere, and whether that was done.
    stranded: Option<(Time, bool)>,
    standbys: StandbyWatch,
    news: News,
}

/// The beginning of a downtime.
#[derive(Clone, Copy, Debug)]
struct Down {
    seen_at: Time,
    /// How much earlier the downtime may have begun.
    unseen: Duration,
}

impl Down {
    fn since(now: Time) -> Down {
        Down {
            seen_at: now,
            unseen: Duration::ZERO,
        }
    }

    fn recovery(self, machine: &str, now: Time) -> ServiceEvent {
        ServiceEvent {
            down_ms: Some(millis(now.since(self.seen_at).saturating_add(self.unseen))),
            down_is_bound: !self.unseen.is_zero(),
            ..ServiceEvent::new(EventKind::Recovered, machine, None)
        }
    }
}

impl Placement {
    /// Sets for how long a holder may have vanished when its claim ends: the failover time.
    pub fn set_vanishing(&mut self, time: Duration) {
        self.chronicle.vanishing = time;
    }

    /// Sets the end of the program's stderr, which the event of the next failure carries.
    pub fn set_output(&mut self, output: &str) {
        self.chronicle.output = last_lines(output);
    }

    /// When to store [`Placement::notes`].
    pub fn notes_due(&self) -> Option<Time> {
        self.chronicle.due
    }

    /// The oldest notes, as many as go into one write.
    pub fn notes(&self) -> Vec<Note> {
        self.chronicle.notes.iter().take(BATCH).cloned().collect()
    }

    /// These notes are stored.
    pub fn noted(&mut self, stored: &[Note]) {
        let Chronicle { notes, due, .. } = &mut self.chronicle;
        notes.retain(|note| stored.last().is_none_or(|last| note.id.1 > last.id.1));
        due.take_if(|_| notes.is_empty());
    }

    /// The events to tell an operator of, each once. `wall_ms` is `now` since 1970.
    pub fn take_news(&mut self, now: Time, wall_ms: u64) -> Vec<ServiceEvent> {
        self.chronicle.news.take(now, wall_ms)
    }

    /// A session has ended, which held the claim with this token or none.
    pub fn lost_contact(&mut self, token: Option<u64>, now: Time) {
        if self.leaving.is_some() || token != self.run.map(|_| self.chronicle.token) {
            return;
        }
        let cut = Down {
            seen_at: now,
            unseen: self.chronicle.vanishing,
        };
        self.chronicle.cut = self.chronicle.recent_cut(now).or(Some(cut));
        self.chronicle.back_at = None;
        if !self.upkeep.record.is_supervised && !self.candidacy.keeps_running {
            self.lost_claim("the cluster did not answer in time", now);
        }
    }

    /// Notes that the claim has expired. The cause need not lie with this machine: its peer or the broker may have failed.
    pub fn lost_claim(&mut self, why: &str, now: Time) {
        if self.run.is_some() && !self.chronicle.has_ended {
            let cause = format!("the claim of {} expired: {why}", self.candidacy.machine);
            self.chronicle.lost_for = Some(cause.clone());
            self.note_end(MoveReason::Lost, cause, now);
        }
    }

    /// The program has ended without a failure of its own, for this reason.
    pub(crate) fn note_interruption(&mut self, why: &'static str, now: Time) {
        self.chronicle.interruption = Some(why);
        self.follow_own_work(now);
    }

    /// The program was ended for want of a renewal or of its watchdog.
    pub(crate) fn note_mishap(&mut self, why: &'static str, now: Time) {
        if !self.is_failing() && self.chronicle.interruption.is_none() {
            self.note_interruption(why, now);
        }
    }

    pub(super) fn first_down_ms(&self) -> Option<u64> {
        self.chronicle.first_down_ms
    }

    pub(super) fn note_restart(&mut self, now: Time) {
        if let Some(why) = self.chronicle.interruption.take() {
            self.note_own(EventKind::Restarted, Some(why.to_owned()), now);
        }
    }

    pub(super) fn note_failure(&mut self, why: &str, now: Time) {
        // A crash may cross the decision to give way, and is no cause of it.
        if !self.chronicle.has_ended {
            let event = ServiceEvent::new(
                EventKind::Failed,
                &self.candidacy.machine,
                Some(why.to_owned()),
            );
            let output = std::mem::take(&mut self.chronicle.output);
            self.note(ServiceEvent { output, ..event }, now);
        }
        self.follow_own_work(now);
    }

    /// The claim with this token goes on with a program that was left running.
    pub(super) fn note_kept(&mut self, token: u64) {
        let chronicle = &mut self.chronicle;
        (chronicle.token, chronicle.has_ended) = (token, false);
        (chronicle.works_under, chronicle.down) = (Some(token), None);
        chronicle.handed_over = None;
    }

    pub(super) fn note_start(&mut self, start: &StartRecord, now: Time) {
        let chronicle = &mut self.chronicle;
        let is_again = start
            .from
            .as_ref()
            .is_none_or(|from| *from == start.machine);
        let lost_for = chronicle.lost_for.take().filter(|_| is_again);
        (chronicle.token, chronicle.has_ended) = (start.token, false);
        (chronicle.first_down_ms, chronicle.handed_over) = (None, None);
        chronicle.standbys = StandbyWatch::after(start.from.clone());
        if self.is_idle() {
            return;
        }
        self.chronicle.interruption = None;
        let kind = if is_again {
            EventKind::Started
        } else {
            EventKind::Moved
        };
        let event = ServiceEvent {
            from: start.from.clone(),
            reason: start
                .reason
                .or(start.why.as_ref().map(|_| MoveReason::ShutDown)),
            ..ServiceEvent::new(kind, &start.machine, lost_for.or_else(|| cause_of(start)))
        };
        self.note(event, now);
        self.follow_own_work(now);
    }

    /// Notes what has changed since the last step.
    pub(super) fn follow_events(&mut self, view: &ServiceView, now: Time) {
        self.chronicle.back_at.get_or_insert(now);
        let holder = view.queue.first().map(|first| first.token);
        self.chronicle.first_seen.get_or_insert((now, holder));
        self.tell_if_stranded(view, now);
        if self.run.is_none() {
            self.correct_successor(view);
            return self.follow_others_work(view, now);
        }
        let successor = view.queue.get(1);
        match self.leaving {
            _ if self.chronicle.has_ended => {}
            // The successor records the reason, unless it is in the plain election.
            Some(reason)
                if successor.is_some_and(|it| it.record.maintenance.is_some())
                    && reason != MoveReason::Stopped =>
            {
                self.chronicle.has_ended = true;
                let why = match reason {
                    MoveReason::Failed => self.back_off.why.as_deref(),
                    MoveReason::Unfit => self.why_unfit().or(self.why_doubtful()),
                    MoveReason::Moved => view.drilling().map(|_| "a drill"),
                    _ => None,
                };
                let cause = with_why(reason.in_words(&self.candidacy.machine), why);
                self.chronicle.handed_over = Some((self.end_event(reason, &cause), now));
            }
            Some(reason) => {
                let why = self.why_unfit().or(self.why_doubtful());
                let why = why.filter(|_| reason == MoveReason::Unfit);
                let cause = with_why(reason.in_words(&self.candidacy.machine), why);
                self.note_end(reason, cause, now);
            }
            None => {
                let (events, due) =
                    self.chronicle
                        .standbys
                        .step(view, &self.candidacy.machine, now);
                events.into_iter().for_each(|event| self.note(event, now));
                due.into_iter().for_each(|at| self.wake_at(at));
            }
        }
        self.follow_own_work(now);
        if self.chronicle.works_under.is_some() && self.back_off.why.is_none() {
            self.chronicle.news.is_steady(now);
        }
    }

    /// Records a planned end after all, if the successor started before this machine's last record had reached it.
    fn correct_successor(&mut self, view: &ServiceView) {
        let start = view.start.as_ref();
        let Some(start) = start.filter(|it| it.token > self.chronicle.token) else {
            return;
        };
        if let Some((end, at)) = self.chronicle.handed_over.take()
            && start.from.as_ref() == Some(&end.machine)
            && start.reason == Some(MoveReason::Lost)
        {
            // No notification, since the service is running again by now.
            self.queue_note(end, at, at);
        }
    }

    /// Why this machine cannot take the service, once that has run nowhere for a while.
    pub fn why_stranded(&self) -> Option<&str> {
        let is_told = self.chronicle.stranded.is_some_and(|(_, is_told)| is_told);
        self.why_unfit().filter(|_| is_told)
    }

    /// No holder is left to tell of a service that no machine can take, so each unfit machine does, once.
    fn tell_if_stranded(&mut self, view: &ServiceView, now: Time) {
        let is_down = view.queue.is_empty() && !view.order.stopped && !view.is_paused;
        let Some(why) = self.why_unfit().filter(|_| is_down) else {
            self.chronicle.stranded = None;
            return;
        };
        let cause = short_line(&format!("the service runs nowhere: {why}"), MAX_CAUSE);
        let stranded = &mut self.chronicle.stranded;
        let (at, is_told) = stranded.get_or_insert((now + STRANDED_AFTER, false));
        if now < *at {
            let at = *at;
            self.wake_at(at);
        } else if !std::mem::replace(is_told, true) {
            let event = ServiceEvent::new(EventKind::Failed, &self.candidacy.machine, Some(cause));
            self.chronicle.news.add(&event, false, now);
        }
    }

    /// Notes when the holder's program stops and begins to work.
    pub(crate) fn follow_own_work(&mut self, now: Time) {
        let Some(run) = self.run.filter(|_| self.kept_token.is_none()) else {
            return;
        };
        let chronicle = &mut self.chronicle;
        let works = run.health.works() && !chronicle.has_ended && chronicle.interruption.is_none();
        let before =
            std::mem::replace(&mut chronicle.works_under, works.then_some(chronicle.token));
        if !works && before.is_some() {
            chronicle.down = Some(Down::since(now));
        } else if works && before != chronicle.works_under {
            let machine = &self.candidacy.machine;
            let recovery = match chronicle.down.take() {
                Some(down) => down.recovery(machine, now),
                None => ServiceEvent::new(EventKind::Recovered, machine, None),
            };
            chronicle.first_down_ms = chronicle.first_down_ms.or(recovery.down_ms);
            self.note(recovery, now);
        }
    }

    fn follow_others_work(&mut self, view: &ServiceView, now: Time) {
        let chronicle = &mut self.chronicle;
        // This machine's own entry may outlast an outage, and say that the program works.
        let other = self
            .holder
            .as_ref()
            .filter(|seen| seen.token != chronicle.token);
        let working =
            other.filter(|seen| seen.works_since.is_some() && seen.record.leaving.is_none());
        let before = std::mem::replace(&mut chronicle.works_under, working.map(|seen| seen.token));
        chronicle.down = match (before, working) {
            (_, Some(_)) => None,
            (None, None) => chronicle.down,
            (Some(token), None) if view.has_entry(token) => Some(Down::since(now)),
            (Some(token), None) if chronicle.may_be_long_gone(token, now) => None,
            (Some(_), None) => chronicle.recent_cut(now).or(Some(Down {
                seen_at: now,
                unseen: chronicle.vanishing,
            })),
        };
    }

    fn note_end(&mut self, reason: MoveReason, cause: String, now: Time) {
        self.chronicle.has_ended = true;
        self.note(self.end_event(reason, &cause), now);
        self.follow_own_work(now);
    }

    fn end_event(&self, reason: MoveReason, cause: &str) -> ServiceEvent {
        let cause = Some(short_line(cause, MAX_CAUSE));
        ServiceEvent {
            reason: Some(reason),
            token: self.chronicle.token,
            ..ServiceEvent::new(EventKind::Stopped, &self.candidacy.machine, cause)
        }
    }

    pub(super) fn note_own(&mut self, kind: EventKind, cause: Option<String>, now: Time) {
        self.note(ServiceEvent::new(kind, &self.candidacy.machine, cause), now);
    }

    fn note(&mut self, mut event: ServiceEvent, now: Time) {
        let chronicle = &mut self.chronicle;
        event.token = chronicle.token;
        event.cause = event.cause.map(|cause| short_line(&cause, MAX_CAUSE));
        let is_repetition = chronicle.is_repetition(&event, now);
        chronicle.news.add(&event, is_repetition, now);
        let due = if is_repetition {
            now + REPEATS_WAIT
        } else {
            now
        };
        self.queue_note(event, now, due);
    }

    /// Queues an event that happened `at`, to be stored by `due`.
    fn queue_note(&mut self, event: ServiceEvent, at: Time, due: Time) {
        // A service that is not permanent leaves no key behind.
        if !self.candidacy.is_permanent {
            return;
        }
        let chronicle = &mut self.chronicle;
        chronicle.due = Some(chronicle.due.map_or(due, |earlier| earlier.min(due)));
        chronicle.serial += 1;
        if chronicle.notes.len() == MAX_NOTES {
            chronicle.notes.pop_front();
        }
        chronicle.notes.push_back(Note {
            id: (chronicle.token, chronicle.serial),
            machine: self.candidacy.machine.clone(),
            at,
            down_since: chronicle.down.map(|down| down.seen_at),
            event,
        });
    }
}

impl Chronicle {
    /// Whether the holder of this claim may have vanished before this process began, at a time that nothing bounds.
    fn may_be_long_gone(&self, token: u64, now: Time) -> bool {
        self.first_seen
            .is_some_and(|(at, holder)| holder == Some(token) && now < at + self.vanishing)
    }

    /// The last cut, while a claim from before it may not have ended yet: a new leader gives each its whole time again.
    fn recent_cut(&self, now: Time) -> Option<Down> {
        self.cut
            .filter(|_| self.back_at.is_none_or(|at| now < at + self.vanishing))
    }

    /// Whether this event is one of a failure that was new a short while ago.
    fn is_repetition(&mut self, event: &ServiceEvent, now: Time) -> bool {
        if !event.is_of_failure() {
            return event.kind == EventKind::Recovered && std::mem::take(&mut self.is_repeating);
        }
        self.known.retain(|(_, at)| now < *at + STABLE);
        self.is_repeating = self
            .known
            .iter()
            .any(|(known, _)| known.is_like(event) && known.has_like_output(event))
            || self.known.len() == MAX_KNOWN;
        if !self.is_repeating {
            self.known.push_back((event.clone(), now));
        }
        self.is_repeating
    }
}

/// Why the claim before this start has ended, as far as the new holder has seen.
pub(super) fn cause_of(start: &StartRecord) -> Option<String> {
    let from = start.from.as_deref()?;
    let reason = match start.reason {
        // The machine's last candidate has told this one why it ended.
        None if start.why.is_some() => return start.why.clone(),
        None => format!("it had ended on {from} while no other machine was there to see why"),
        Some(MoveReason::Lost) => {
            format!("{from} vanished, by a power cut, a crash or a lost link")
        }
        Some(MoveReason::Stopped) => "an operator started it".to_owned(),
        Some(reason) => reason.in_words(from),
    };
    Some(with_why(reason, start.why.as_deref()))
}

fn with_why(reason: String, why: Option<&str>) -> String {
    match why {
        Some(why) => format!("{reason}: {why}"),
        None => reason,
    }
}
