//! Stores the last hundred events of a service, for `mqraft service history`.
//!
//! ```text
//!   holder ── Note ──▶ HistoryHead::append ──▶ _/history/NAME/NUMBER     one key for each event
//!                                          └─▶ _/service/NAME/history    the next number, and each machine's progress
//! ```
//!
//! The machine that holds the claim notes events as they happen (`placement/chronicle.rs`), and
//! stores them when it can reach the cluster. Another machine may be active by then, so events are
//! ordered by fencing token rather than by number or time.
//!
//! Events are stored outside the service's key prefix, because every candidate and every status
//! request reads that prefix in full.

// What decodes or stores events is `inline`, so that a program without services does not compile it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
pub(crate) use event::down_in_words;
pub use event::millis;
pub use event::{EventKind, ServiceEvent};
pub use output::{last_lines, without_colours};
use raft::Time;
use replica::map_of;
use replica::reserved::HISTORY;
use replica::{Action, KeyRange, KeyValue};
use serde::{Deserialize, Serialize};

use crate::record::{MoveReason, ServiceKey};

mod event;
mod output;
#[cfg(test)]
mod tests;

/// How many events are kept for a service. The oldest is deleted for a new one.
pub const MAX_EVENTS: u64 = 100;

/// The shortest run that counts as proof that the program works.
pub const LEAST_PROOF: Duration = Duration::from_secs(5);

/// A run of this length shows that a failback has succeeded, and ends a streak of crashes.
pub const STABLE: Duration = Duration::from_mins(10);

/// How many of the newest events a note may be added to.
const RECENT: u64 = 12;

/// How many machines the head remembers. Beyond it, the one with the oldest claim is forgotten.
const MAX_MACHINES: usize = 16;

/// An event that a machine has yet to store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The token of the claim, and a count. A machine's notes have growing ids, so none is stored twice.
    pub id: (u64, u64),
    /// The machine that noted the event.
    pub machine: String,
    /// When it happened.
    pub at: Time,
    /// When the machine last knew the service to work, if it is down.
    pub down_since: Option<Time>,
    /// The event.
    pub event: ServiceEvent,
}

/// The value of [`ServiceKey::History`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryHead {
    /// The number of the next event.
    next: u64,
    machines: BTreeMap<String, Progress>,
}

/// The state of one machine's notes and runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    /// The id of its last note.
    noted: (u64, u64),
    /// The number of the event that gets the downtime when the program works.
    #[serde(skip_serializing_if = "Option::is_none")]
    awaits_work: Option<u64>,
    /// The beginning of a run whose end is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    works_since_ms: Option<u64>,
    /// The end of its last good run.
    #[serde(skip_serializing_if = "Option::is_none")]
    ran_ms: Option<u64>,
}

/// The prefix of the keys of one service's events.
pub fn history_of(service: &str) -> Bytes {
    format!("{HISTORY}{service}/").into()
}

fn key(service: &str, number: u64) -> Bytes {
    format!("{HISTORY}{service}/{number:016x}").into()
}

/// The service, number and event of a key below [`HISTORY`]; `None` if it cannot be read.
#[inline]
pub fn read_event(pair: &KeyValue) -> Option<(&str, u64, ServiceEvent)> {
    let rest = std::str::from_utf8(&pair.key).ok()?.strip_prefix(HISTORY)?;
    let (service, number) = rest.split_once('/')?;
    let event: ServiceEvent = serde_json::from_slice(&pair.value).ok()?;
    Some((
        service,
        u64::from_str_radix(number, 16).ok()?,
        event.with_text(),
    ))
}

/// The events among the keys of one service, the oldest first.
#[inline]
pub fn read_history(pairs: &[KeyValue]) -> Vec<ServiceEvent> {
    let mut events: Vec<_> = pairs.iter().filter_map(read_event).collect();
    events.sort_by_key(|(_, number, event)| (event.token, *number));
    let mut events: Vec<ServiceEvent> = events.into_iter().map(|(.., event)| event).collect();
    // A repetition is counted in an earlier event. Yet the last event of a standby has to tell whether it is lost now.
    for episode in events.chunk_by_mut(|one, next| one.may_repeat() && next.may_repeat()) {
        if episode.iter().any(|it| it.count > 1 && !it.is_of_failure()) {
            episode.sort_by_key(|it| it.last_ms);
        }
    }
    events
}

impl HistoryHead {
    /// Reads a head. One that is missing or damaged begins a new history.
    pub fn read(pair: Option<&KeyValue>) -> HistoryHead {
        let head = pair.and_then(|pair| serde_json::from_slice(&pair.value).ok());
        head.unwrap_or_default()
    }

    /// [`HistoryHead::append`] needs the service's events after this key; all of them for `None`.
    pub fn before_recent(&self, service: &str) -> Option<Bytes> {
        Some(key(service, self.next.checked_sub(RECENT + 1)?))
    }

    /// When the program was last known to work on this machine, in milliseconds since 1970.
    pub fn last_ran_ms(&self, machine: &str) -> Option<u64> {
        let progress = self.machines.get(machine)?;
        progress.works_since_ms.or(progress.ran_ms)
    }

    /// The writes that store these notes. They must depend on the head being unchanged. `wall_ms` is `now` since 1970.
    #[inline]
    pub fn append(
        self,
        service: &str,
        recent: &[KeyValue],
        notes: &[Note],
        now: Time,
        wall_ms: u64,
    ) -> Vec<Action> {
        let first_new = self.next;
        let stored = recent
            .iter()
            .filter_map(read_event)
            .filter(|(_, number, _)| *number < first_new);
        let stored = map_of(stored.map(|(_, number, event)| (number, event)));
        let mut draft = Draft {
            head: self,
            events: stored.clone(),
        };
        notes.iter().for_each(|note| draft.add(note, now, wall_ms));
        let Draft { mut head, events } = draft;
        head.forget_old_machines();

        let delete = |number| Action::Delete(KeyRange::Key(key(service, number)));
        let too_old = (first_new..head.next).filter_map(|number| number.checked_sub(MAX_EVENTS));
        let mut actions: Vec<Action> = too_old.map(delete).collect();
        if first_new == 0 {
            // An earlier version removes a service without its events.
            let left = recent
                .iter()
                .filter_map(read_event)
                .map(|(_, number, _)| number);
            actions.extend(
                left.filter(|number| *number >= head.next)
                    .take(MAX_EVENTS as usize)
                    .map(delete),
            );
        }
        let changed = events
            .into_iter()
            .filter(|(number, event)| stored.get(number) != Some(event));
        actions.extend(changed.map(|(number, event)| {
            Action::put(key(service, number), to_json(&event.without_text()))
        }));
        actions.push(Action::put(ServiceKey::History.of(service), to_json(&head)));
        actions
    }

    fn forget_old_machines(&mut self) {
        let mut ids: Vec<_> = self.machines.values().map(|it| it.noted).collect();
        ids.sort_unstable();
        if let Some(too_old) = ids.iter().nth_back(MAX_MACHINES) {
            self.machines.retain(|_, it| it.noted > *too_old);
        }
    }
}

/// The head and the recent events by number, while notes are added.
struct Draft {
    head: HistoryHead,
    events: BTreeMap<u64, ServiceEvent>,
}

impl Draft {
    fn add(&mut self, note: &Note, now: Time, wall_ms: u64) {
        let mut own = self
            .head
            .machines
            .get(&note.machine)
            .copied()
            .unwrap_or_default();
        if note.id <= own.noted {
            return;
        }
        own.noted = note.id;
        let mut event = note.event.clone().at(note.at, now, wall_ms);
        let at_ms = event.at_ms;
        match event.kind {
            EventKind::Recovered => {
                own.works_since_ms.get_or_insert(at_ms);
                let outage = own
                    .awaits_work
                    .take()
                    .and_then(|number| self.events.get_mut(&number));
                outage
                    .into_iter()
                    .for_each(|outage| outage.add_down_time(&event));
            }
            EventKind::Started | EventKind::Moved => {
                own.end_run(None);
                let ago = |since: Time| wall_ms.saturating_sub(millis(now.since(since)));
                self.end_predecessor(&mut event, note.down_since.map(ago));
                own.awaits_work = Some(self.insert(event));
            }
            EventKind::Failed => {
                let proved = |since: &u64| {
                    u128::from(at_ms.saturating_sub(*since)) >= LEAST_PROOF.as_millis()
                };
                own.works_since_ms = own.works_since_ms.filter(proved);
                own.end_run(Some(at_ms));
                own.awaits_work = Some(self.insert(event));
            }
            EventKind::Restarted => own.awaits_work = Some(self.insert(event)),
            EventKind::Stopped => {
                own.end_run(Some(at_ms));
                self.explain_successor(&event);
                self.insert(event);
            }
            _ => _ = self.insert(event),
        }
        self.head.machines.insert(note.machine.clone(), own);
    }

    /// Ends the run of the machine before this start, and takes the cause from it if the new holder has not seen that.
    fn end_predecessor(&mut self, start: &mut ServiceEvent, down_since_ms: Option<u64>) {
        let Some(from) = &start.from else { return };
        if let Some(progress) = self.head.machines.get_mut(from) {
            progress.end_run(match start.reason {
                None => None,
                // A take-over may come hours after the machine vanished.
                Some(MoveReason::Lost) => down_since_ms.or(Some(start.at_ms)),
                Some(_) => Some(start.at_ms),
            });
        }
        let earlier = self
            .events
            .values()
            .filter(|it| it.token < start.token && it.places());
        let last = earlier.max_by_key(|it| it.token);
        if let Some(end) = last.filter(|it| it.kind == EventKind::Stopped && it.machine == *from)
            && matches!(start.reason, None | Some(MoveReason::Lost))
            && end.reason.is_some()
        {
            (start.reason, start.cause) = (end.reason, end.cause.clone());
        }
    }

    /// A machine that was cut off is back, and corrects the start that took it for vanished.
    fn explain_successor(&mut self, end: &ServiceEvent) {
        let later = self
            .events
            .values_mut()
            .filter(|it| it.token > end.token && it.places());
        if let Some(start) = later.min_by_key(|it| it.token)
            && start.from.as_ref() == Some(&end.machine)
            && matches!(start.reason, None | Some(MoveReason::Lost))
            && end.reason.is_some()
        {
            (start.reason, start.cause) = (end.reason, end.cause.clone());
        }
    }

    /// Adds an event, or counts it as a repetition. Returns its number.
    #[inline]
    fn insert(&mut self, event: ServiceEvent) -> u64 {
        let newest_first = self.events.iter_mut().rev();
        let mut episode = newest_first.take_while(|(_, it)| it.may_repeat());
        let is_recent =
            |it: &ServiceEvent| u128::from(event.at_ms.abs_diff(it.last_ms)) < STABLE.as_millis();
        if let Some((number, first)) = episode.find(|(_, it)| it.is_like(&event) && is_recent(it)) {
            first.count = first.count.saturating_add(1);
            (first.last_ms, first.cause) = (event.at_ms, event.cause);
            first.output = event.output;
            return *number;
        }
        let number = self.head.next;
        self.head.next = number.saturating_add(1);
        self.events.insert(number, event);
        number
    }
}

impl Progress {
    /// The program no longer works there: since this time, or since one that is not known.
    fn end_run(&mut self, at_ms: Option<u64>) {
        if let Some(since_ms) = self.works_since_ms.take() {
            self.ran_ms = Some(at_ms.map_or(since_ms, |at_ms| at_ms.max(since_ms)));
        }
    }
}

fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value)
        .expect("only text and numbers")
        .into()
}
