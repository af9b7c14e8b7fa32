//! Draws the plans in which the work has a habit that could make two nodes work, or the nodes use a bridge.

use fastrand::Rng;

use super::{draw_steps, draw_target, one_in, pick};
use crate::plan::{Event, Habit, Plan, Step, Target, Work};

impl Plan {
    /// Replaces the plan's work and events.
    pub(super) fn draw_habit(&mut self, rng: &mut Rng) {
        if self.round_trips.len() == 1 {
            self.round_trips.push(self.round_trips[0]);
        }
        (self.work, self.counter) = (Work::Lead { stores_key: false }, None);
        self.broker.retains_nothing = false;
        self.habit = pick(
            rng,
            &[
                None,
                Some(Habit::LongSteps),
                Some(Habit::Returns),
                Some(Habit::PlainCalls),
            ],
        );
        let count = rng.usize(1..=3);
        self.steps = match self.habit {
            None => return self.draw_bridge(rng),
            Some(Habit::Returns) => (0..count).map(|_| self.draw_process_end(rng)).collect(),
            Some(Habit::LongSteps | Habit::PlainCalls) => draw_steps(rng, self, count),
        };
    }

    /// Work that has returned ends only with its process.
    fn draw_process_end(&self, rng: &mut Rng) -> Step {
        let (target, down) = (Target::Leader, pick(rng, &[100, 3_000, 20_000]));
        let event = match rng.u32(..4) {
            0 => Event::Crash { target, down },
            1 => Event::Replace { target, down },
            _ => Event::draw_rollout(rng, self.options),
        };
        Step { event, after: None }
    }

    fn draw_bridge(&mut self, rng: &mut Rng) {
        self.beyond_bridge = rng.usize(1..self.round_trips.len());
        self.options.replicas = false;
        self.steps.clear();
        if one_in(rng, 4) {
            let event = Event::draw_rollout(rng, self.options);
            self.steps.push(Step { event, after: None });
        }
        let event = Event::BridgeCut {
            time: pick(rng, &[2_000, 25_000, 25_000, 90_000]),
        };
        self.steps.push(Step { event, after: None });
        for _ in 0..rng.u32(..3) {
            let (target, down) = (draw_target(rng, self), pick(rng, &[100, 3_000, 20_000]));
            let event = match rng.u32(..6) {
                0 | 1 => Event::Crash { target, down },
                2 => Event::PowerCut { target, down },
                3 => Event::Reset { target },
                4 => Event::Stall { target, time: down },
                _ => Event::draw_rollout(rng, self.options),
            };
            let after = Some(pick(rng, &[300, 2_000, 8_000]));
            self.steps.push(Step { event, after });
        }
    }
}
