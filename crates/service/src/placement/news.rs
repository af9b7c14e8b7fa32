//! The events that an operator is told of at once, by `--on-event`.
//!
//! These events are the holder's notes without the repetitions of a failure. A recovery is told only once the program has shown
//! that it works, with all the downtime since the last event.

use std::collections::VecDeque;

use raft::Time;
use status::{EventKind, ServiceEvent};

/// How many events wait to be taken. Beyond it the oldest is dropped.
const MAX_WAITING: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct News {
    waiting: VecDeque<(Time, ServiceEvent)>,
    /// The recovery from the last event that was told.
    owed: Option<ServiceEvent>,
}

impl News {
    pub(super) fn add(&mut self, event: &ServiceEvent, is_repetition: bool, now: Time) {
        use EventKind::{Failed, Moved, Recovered, Restarted, Started};
        match event.kind {
            Recovered => return self.works(event, now),
            Started | Moved => self.owed = None,
            _ => {}
        }
        if is_repetition {
            return;
        }
        if matches!(event.kind, Started | Moved | Restarted | Failed) {
            let recovery = ServiceEvent::new(Recovered, &event.machine, None);
            self.owed.get_or_insert(ServiceEvent {
                token: event.token,
                ..recovery
            });
        }
        self.push(event.clone(), now);
    }

    /// The program works, and its failures no longer count.
    pub(super) fn is_steady(&mut self, now: Time) {
        if let Some(recovery) = self.owed.take().filter(|it| it.down_ms.is_some()) {
            self.push(recovery, now);
        }
    }

    pub(super) fn take(&mut self, now: Time, wall_ms: u64) -> Vec<ServiceEvent> {
        let waiting = self.waiting.drain(..);
        waiting
            .map(|(at, event)| event.at(at, now, wall_ms).with_text())
            .collect()
    }

    /// A program without a check works as it starts, and one event says both.
    fn works(&mut self, recovery: &ServiceEvent, now: Time) {
        use EventKind::{Moved, Restarted, Started};
        match self.waiting.back_mut() {
            Some((at, start))
                if *at == now && matches!(start.kind, Started | Moved | Restarted) =>
            {
                start.add_down_time(recovery);
                self.owed = None;
            }
            _ => self
                .owed
                .iter_mut()
                .for_each(|owed| owed.add_down_time(recovery)),
        }
    }

    fn push(&mut self, event: ServiceEvent, now: Time) {
        if self.waiting.len() == MAX_WAITING {
            self.waiting.pop_front();
        }
        self.waiting.push_back((now, event));
    }
}
