//! Draws a plan from a seed.

mod habits;
mod storage;

use fastrand::Rng;

use crate::plan::{
    Broker, Consumer, Count, Counter, Event, Filters, Options, Plan, Step, Target, Work,
};

const LARGE_READING: usize = 300_000;

/// Stands for the 1,000 of an unconfigured Mosquitto, and is scaled down like the backlogs.
const QUEUE_LIMIT: usize = 50;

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
            failover: one_in(rng, 3).then(|| pick(rng, &[10_000, 30_000, 30_000])),
            replicas: nodes >= 3 && one_in(rng, 5),
            ephemeral: one_in(rng, 5),
            metrics: rng.bool(),
        };
        let work = match rng.bool() {
            true => Work::Lead {
                stores_key: one_in(rng, 3),
            },
            false => Work::Consume(Consumer::draw(rng)),
        };
        let mut plan = Plan {
            seed,
            round_trips,
            options,
            broker: Broker::default(),
            work,
            counter: None,
            habit: None,
            beyond_bridge: 0,
            steps: Vec::new(),
        };
        plan.steps = draw_steps(rng, &plan, 1 + seed as usize % 3);
        if let Work::Consume(consumer) = &mut plan.work {
            consumer.says_not_now = rng.bool();
            consumer.batch_wait = consumer.batch.map_or(0, |_| pick(rng, &[0, 0, 200, 1_500]));
        }
        plan.broker = Broker::draw(rng);
        // A pair needs retained flags, and rightly is not ok without them. A new name turns one node into a pair.
        let is_lone = nodes == 1 && !plan.events().any(Event::changes_names);
        plan.broker.retains_nothing &= nodes > 2 || is_lone;
        if let Work::Consume(consumer) = &mut plan.work {
            use Filters::{One, Overlapping, Widening};
            consumer.filters = pick(rng, &[One, One, Overlapping, Widening]);
            // These would only make the consumer warn for good that it cannot keep its promises.
            if plan.broker.copies && consumer.mqtt_311 {
                consumer.filters = One;
            }
            plan.broker.retains_nothing &=
                consumer.count.is_none() && !consumer.retained && !consumer.availability;
        }
        if one_in(rng, 3) {
            plan.draw_storage_faults(rng);
        } else if plan.has_keys() && rng.bool() {
            plan.counter = Some(Counter::draw(rng));
        }
        if one_in(rng, 6) {
            plan.draw_habit(rng);
        }
        if let Work::Consume(consumer) = &mut plan.work {
            consumer.qos_0 = one_in(rng, 3);
            plan.broker.queue_limit = one_in(rng, 3).then_some(QUEUE_LIMIT);
        }
        plan
    }
}

impl Counter {
    fn draw(rng: &mut Rng) -> Counter {
        Counter {
            locks: rng.bool(),
            takes_over: rng.bool(),
        }
    }
}

impl Broker {
    fn draw(rng: &mut Rng) -> Broker {
        Broker {
            copies: rng.bool(),
            forgets_dup: one_in(rng, 3),
            restarts_ids: one_in(rng, 3),
            // The largest readings fit, but not their dead letters.
            size_limit: one_in(rng, 3).then_some(LARGE_READING + 20),
            retains_nothing: one_in(rng, 8),
            shows_version: rng.bool(),
            queue_limit: None,
        }
    }
}

fn draw_steps(rng: &mut Rng, plan: &Plan, count: usize) -> Vec<Step> {
    // Independent draws seldom put a fault into a rollout or a backlog, so some plans are built around one.
    let routine = (count > 1 && one_in(rng, 3)).then(|| rng.usize(..count));
    // A network that fails tends to fail again, and only its faults leave a node running that the others cannot hear.
    let has_bad_network = routine.is_some() && rng.bool();
    let step = |index| {
        let event = match plan.consumer() {
            Some(consumer) if routine == Some(index) && rng.bool() => {
                Event::draw_backlog(rng, consumer)
            }
            _ if routine == Some(index) => Event::draw_rollout(rng, plan.options),
            _ if has_bad_network => Event::draw_for_network(rng, plan),
            _ => Event::draw(rng, plan),
        };
        let overlaps = index > 0 && (routine.is_some() || one_in(rng, 3));
        let after = overlaps.then(|| pick(rng, &[0, 300, 2_000, 8_000]));
        Step { event, after }
    };
    (0..count).map(step).collect()
}

fn draw_target(rng: &mut Rng, plan: &Plan) -> Target {
    use Target::{All, Leader, Standby, Standbys};
    match plan.round_trips.len() {
        1 => Leader,
        2 => pick(rng, &[Leader, Leader, Standby, All]),
        _ => pick(rng, &[Leader, Leader, Standby, Standbys, All]),
    }
}

impl Consumer {
    fn draw(rng: &mut Rng) -> Consumer {
        let counts = [Count::Total, Count::PerDevice, Count::WithStates];
        let mut consumer = Consumer {
            batch: rng.bool().then(|| pick(rng, &[10, 100, 100])),
            count: one_in(rng, 3).then(|| pick(rng, &counts)),
            timeout: one_in(rng, 4).then(|| pick(rng, &[2_000, 20_000])),
            attempts: rng.bool().then(|| rng.u32(1..=3)),
            retained: one_in(rng, 3),
            availability: one_in(rng, 4),
            mqtt_311: one_in(rng, 4),
            call: pick(rng, &[0, 0, 5, 200]),
            properties: one_in(rng, 3),
            ignores_letters: one_in(rng, 5),
            ..Consumer::default()
        };
        consumer.properties &= !consumer.mqtt_311;
        // An exact count can be checked only against the dead letters.
        consumer.ignores_letters &= consumer.attempts.is_some() && consumer.count.is_none();
        consumer
    }
}

impl Event {
    fn draw(rng: &mut Rng, plan: &Plan) -> Event {
        if let Some(consumer) = plan.consumer()
            && rng.bool()
        {
            return Event::draw_for_consumer(rng, consumer);
        }
        let target = draw_target(rng, plan);
        let down = pick(rng, &[100, 100, 3_000, 20_000]);
        match rng.u32(..11) {
            0 | 1 => Event::Crash { target, down },
            2 => Event::PowerCut {
                target,
                down: 20_000,
            },
            3 => Event::Replace { target, down },
            4 | 5 => Event::draw_rollout(rng, plan.options),
            _ => Event::draw_for_network(rng, plan),
        }
    }

    fn draw_for_network(rng: &mut Rng, plan: &Plan) -> Event {
        let target = draw_target(rng, plan);
        match rng.u32(..5) {
            0 => Event::Reset { target },
            1 => Event::Silence { target },
            2 => Event::BrokerAway {
                time: pick(rng, &[100, 1_000, 5_000, 30_000]),
                keeps_data: rng.bool(),
            },
            _ => Event::Stall {
                target,
                time: pick(rng, &[500, 2_000, 10_000, 20_000, 20_000]),
            },
        }
    }

    fn draw_rollout(rng: &mut Rng, options: Options) -> Event {
        // The manual forbids a further process with `replicas`.
        let surges = rng.bool() && !options.replicas;
        Event::Rollout {
            new_names: rng.bool() || surges,
            surges,
            failover: match options.failover {
                same if one_in(rng, 3) => same,
                None => pick(rng, &[None, Some(10_000), Some(30_000)]),
                Some(_) => pick(rng, &[None, None, None, Some(10_000)]),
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
            _ => Event::draw_backlog(rng, consumer),
        }
    }

    fn draw_backlog(rng: &mut Rng, consumer: Consumer) -> Event {
        let (messages, bytes) = pick(rng, &[(3, LARGE_READING), (120, 20), (120, 20)]);
        Event::Backlog {
            messages,
            bytes,
            // With MQTT 3.1.1 a consumer cannot know that a message expires.
            expiry_seconds: (one_in(rng, 5) && !consumer.mqtt_311).then_some(2),
        }
    }
}
