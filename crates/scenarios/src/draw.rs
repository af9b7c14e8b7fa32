//! Draws a plan from a seed.

use fastrand::Rng;

use crate::plan::{Consumer, Count, Event, Options, Plan, Step, Target, Work};

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

fn one_in(rng: &mut Rng, n: u32) -> bool {
    rng.u32(..n) == 0
}

impl Plan {
    pub(crate) fn draw(seed: u64) -> Plan {
        let rng = &mut Rng::with_seed(seed);
        let nodes = pick(rng, &[1, 2, 2, 2, 3, 3, 3, 4, 5]);
        let usual = pick(rng, &[2, 2, 80, 80, 300]);
        let is_mixed = one_in(rng, 6);
        let mut round_trip = || match is_mixed {
            true => pick(rng, &[2, 80]),
            false => usual,
        };
        let round_trips = (0..nodes).map(|_| round_trip()).collect();
        let options = Options {
            failover: draw_failover(rng),
            replicas: nodes >= 3 && one_in(rng, 5),
            // A single node without a disk forgets everything at each restart.
            ephemeral: one_in(rng, 5) && nodes >= 2,
            metrics: rng.bool(),
        };
        let work = match rng.bool() {
            true => Work::Lead {
                stores_key: one_in(rng, 3),
            },
            false => Work::Consume(Consumer::draw(rng)),
        };
        let step = |index| Step {
            event: Event::draw(rng, nodes, work, options),
            after: (index > 0 && one_in(rng, 2)).then(|| pick(rng, &[0, 300, 2_000, 8_000])),
        };
        let count = 1 + seed as usize % 3;
        Plan {
            seed,
            round_trips,
            options,
            work,
            steps: (0..count).map(step).collect(),
        }
    }
}

fn draw_failover(rng: &mut Rng) -> Option<u64> {
    one_in(rng, 4).then(|| pick(rng, &[10_000, 30_000]))
}

impl Consumer {
    fn draw(rng: &mut Rng) -> Consumer {
        let counts = [Count::Total, Count::PerDevice, Count::WithStates];
        Consumer {
            batch: rng.bool().then(|| pick(rng, &[10, 100, 100])),
            count: one_in(rng, 3).then(|| pick(rng, &counts)),
            timeout: one_in(rng, 4).then(|| pick(rng, &[2_000, 20_000])),
            attempts: rng.bool().then(|| rng.u32(1..=3)),
            retained: one_in(rng, 3),
            availability: one_in(rng, 4),
            mqtt_311: one_in(rng, 4),
            call: pick(rng, &[0, 0, 5, 200]),
        }
    }
}

impl Event {
    fn draw(rng: &mut Rng, nodes: usize, work: Work, options: Options) -> Event {
        if let Work::Consume(consumer) = work
            && rng.bool()
        {
            return Event::draw_for_consumer(rng, consumer);
        }
        use Target::{All, Leader, Standby, Standbys};
        let target = match nodes {
            1 => Leader,
            2 => pick(rng, &[Leader, Leader, Standby, All]),
            _ => pick(rng, &[Leader, Leader, Standby, Standbys, All]),
        };
        let down = pick(rng, &[100, 100, 3_000, 20_000]);
        match rng.u32(..10) {
            0 | 1 => Event::Crash { target, down },
            2 => Event::PowerCut {
                target,
                down: 20_000,
            },
            3 => Event::Replace { target, down },
            4 => Event::Reset { target },
            5 => Event::Silence { target },
            6 => Event::Stall {
                target,
                time: pick(rng, &[500, 2_000, 20_000]),
            },
            7 => Event::BrokerAway {
                time: pick(rng, &[100, 1_000, 5_000, 30_000]),
                keeps_data: rng.bool(),
            },
            _ => Event::Rollout {
                new_names: rng.bool(),
                failover: match rng.bool() {
                    true => pick(rng, &[None, None, Some(10_000), Some(30_000)]),
                    false => options.failover,
                },
            },
        }
    }

    fn draw_for_consumer(rng: &mut Rng, consumer: Consumer) -> Event {
        match rng.u32(..5) {
            // Without a dead-letter topic, the manual says that such a message stops the consumer.
            0 | 1 if consumer.attempts.is_some() => Event::Poison {
                crashes: rng.bool(),
            },
            2 => Event::Outage {
                time: pick(rng, &[1_000, 10_000]),
            },
            3 => Event::Backlog {
                messages: 3,
                bytes: 300_000,
            },
            _ => Event::Backlog {
                messages: 120,
                bytes: 20,
            },
        }
    }
}
