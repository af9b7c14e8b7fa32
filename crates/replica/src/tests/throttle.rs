//! A broker for a [`World`](super::world::World) that delivers only so many messages a second.
//!
//! Each client has a queue without a limit, and the broker serves the queues in turn.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::name::Name;
use raft::Time;

use crate::Input;

const ROUND: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Throttle {
    per_round: usize,
    queues: BTreeMap<Name, VecDeque<Input>>,
    /// The clients whose queues are not empty.
    turns: VecDeque<Name>,
    round_at: Time,
    pub(super) deliveries: usize,
}

impl Throttle {
    pub(super) fn new(per_second: usize) -> Throttle {
        Throttle {
            per_round: per_second * ROUND.as_millis() as usize / 1_000,
            ..Throttle::default()
        }
    }

    pub(super) fn push(&mut self, to: &Name, input: Input) {
        let queue = self.queues.entry(to.clone()).or_default();
        if queue.is_empty() {
            self.turns.push_back(to.clone());
        }
        queue.push_back(input);
    }

    /// Drops what was queued for a client's previous session.
    pub(super) fn clear(&mut self, client: &Name) {
        self.queues.remove(client);
        self.turns.retain(|it| it != client);
    }

    pub(super) fn next_round(&self) -> Option<Time> {
        self.turns.front().map(|_| self.round_at)
    }

    /// The messages that arrive now, by client.
    pub(super) fn deliver(&mut self, now: Time) -> BTreeMap<Name, Vec<Input>> {
        let mut round: BTreeMap<Name, Vec<Input>> = BTreeMap::new();
        if self.next_round().is_none_or(|at| now < at) {
            return round;
        }
        self.round_at = now + ROUND;
        for _ in 0..self.per_round {
            let Some(to) = self.turns.pop_front() else {
                break;
            };
            let queue = self.queues.get_mut(&to).unwrap();
            round
                .entry(to.clone())
                .or_default()
                .extend(queue.pop_front());
            self.turns.extend(queue.front().map(|_| to));
            self.deliveries += 1;
        }
        round
    }
}
