//! Draws the plans in which disks, and the broker's data, are lost or go back in time.
//!
//! Such faults do harm only in combination, and independent draws would seldom combine them. So these plans have a
//! fixed outline: first something makes the copies differ, and then several faults strike together.

use fastrand::Rng;

use super::{draw_target, one_in, pick};
use crate::plan::{Counter, Event, Plan, Step, Target, Work};

impl Plan {
    /// Replaces the plan's events.
    pub(super) fn draw_storage_faults(&mut self, rng: &mut Rng) {
        // Nodes without keys have tokens too.
        self.counter = (self.has_keys() || !one_in(rng, 5)).then(|| Counter::draw(rng));
        // A pair needs retained flags, and a returning machine can turn one node into a pair.
        self.broker.retains_nothing &= self.round_trips.len() > 2;
        if let Work::Consume(consumer) = &mut self.work {
            consumer.ignores_letters = false;
        }
        self.steps.clear();
        for _ in 0..rng.u32(1..=2) {
            let event = self.draw_prelude(rng);
            self.steps.push(Step { event, after: None });
        }
        for _ in 0..pick(rng, &[1, 1, 2]) {
            self.add_outage(rng);
        }
    }

    /// Whether machines keep their disks, and the manual allows more processes than the plan has machines.
    fn allows_further_machines(&self) -> bool {
        !self.options.ephemeral && !self.options.replicas
    }

    fn draw_prelude(&self, rng: &mut Rng) -> Event {
        let target = match self.round_trips.len() {
            1 => Target::Leader,
            _ => pick(rng, &[Target::Leader, Target::Standby]),
        };
        let down = pick(rng, &[100, 3_000]);
        match rng.u32(..8) {
            0..=2 if !self.options.ephemeral => Event::Backup,
            3 if self.allows_further_machines() => Event::Copy {
                target,
                time: 40_000,
            },
            4 => Event::LoseDisk { target, down },
            _ => Event::Replace { target, down },
        }
    }

    /// Adds an outage of machines, and the faults that come with it.
    fn add_outage(&mut self, rng: &mut Rng) {
        let target = match rng.bool() && self.round_trips.len() > 1 {
            true => Target::All,
            false => draw_target(rng, self),
        };
        let down = pick(rng, &[3_000, 3_000, 20_000, 60_000]);
        let event = match rng.u32(..4) {
            0 => Event::Crash { target, down },
            1 => Event::PowerCut { target, down },
            2 => Event::PowerCutInWrite {
                target,
                stall: pick(rng, &[300, 2_500]),
                down,
            },
            _ => self.draw_disk_fault(rng),
        };
        self.steps.push(Step { event, after: None });

        let has_replaced = self.events().any(|it| matches!(it, Event::Replace { .. }));
        let (time, keeps_data) = (pick(rng, &[100, 1_000]), false);
        let broker = match self.has_backup() && rng.bool() {
            true => Event::BrokerRestored { time },
            false => Event::BrokerAway { time, keeps_data },
        };
        let returns = has_replaced && self.allows_further_machines() && !one_in(rng, 3);
        let mut events = Vec::from_iter(rng.bool().then_some(broker));
        events.extend((!one_in(rng, 3)).then(|| self.draw_disk_fault(rng)));
        events.extend(returns.then_some(Event::Return));
        rng.shuffle(&mut events);
        for event in events {
            let after = Some(pick(rng, &[0, 300, 2_000]));
            self.steps.push(Step { event, after });
        }
    }

    fn draw_disk_fault(&self, rng: &mut Rng) -> Event {
        let (target, down) = (draw_target(rng, self), pick(rng, &[100, 3_000, 8_000]));
        match rng.u32(..4) {
            0..=2 if self.has_backup() => Event::Restore { target, down },
            3 => Event::Replace { target, down },
            _ => Event::LoseDisk { target, down },
        }
    }

    fn has_backup(&self) -> bool {
        self.events().any(|it| it == Event::Backup)
    }
}
