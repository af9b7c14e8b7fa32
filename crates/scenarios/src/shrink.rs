//! Makes a failing plan as simple as it can be while it keeps its finding.

use crate::plan::{Broker, Consumer, Counter, Event, Filters, Options, Plan, Target, Work};

/// Applies simplifications one at a time, for as long as one of them keeps the plan failing.
pub(crate) fn shrink(mut plan: Plan, fails: impl Fn(&Plan) -> bool) -> Plan {
    while let Some(simpler) = simpler(&plan)
        .into_iter()
        .find(|it| *it != plan && fails(it))
    {
        plan = simpler;
    }
    plan
}

fn simpler(plan: &Plan) -> Vec<Plan> {
    let mut plans = Vec::new();
    let mut add = |change: &dyn Fn(&mut Plan)| {
        plans.push(plan.clone());
        change(plans.last_mut().expect("it was pushed"));
    };
    for index in 0..plan.steps.len() {
        add(&|it| {
            it.steps.remove(index);
            if let Some(first) = it.steps.first_mut() {
                first.after = None;
            }
        });
        add(&|it| it.steps[index].after = None);
        add(&|it| match &mut it.steps[index].event {
            Event::Rollout { surges, .. } => *surges = false,
            Event::Backlog { expiry_seconds, .. } => *expiry_seconds = None,
            _ => {}
        });
    }
    let needs = |target| match target {
        Target::Leader => 1,
        Target::Standby | Target::All => 2,
        Target::Standbys => 3,
    };
    let least = if plan.options.replicas { 3 } else { 1 };
    let least = plan
        .events()
        .filter_map(|it| it.target())
        .map(needs)
        .fold(least.max(plan.beyond_bridge + 1), usize::max);
    for nodes in least..plan.round_trips.len() {
        add(&|it| it.round_trips.truncate(nodes));
    }
    for most in [2, 80] {
        add(&|it| {
            it.round_trips
                .iter_mut()
                .for_each(|time| *time = most.min(*time))
        });
    }
    let options: [fn(&mut Options); 4] = [
        |it| it.failover = None,
        |it| it.replicas = false,
        |it| it.ephemeral = false,
        |it| it.metrics = false,
    ];
    options
        .iter()
        .for_each(|change| add(&|it| change(&mut it.options)));
    let quirks: [fn(&mut Broker); 7] = [
        |it| it.queue_limit = None,
        |it| it.copies = false,
        |it| it.forgets_dup = false,
        |it| it.restarts_ids = false,
        |it| it.size_limit = None,
        |it| it.retains_nothing = false,
        |it| it.shows_version = false,
    ];
    for change in quirks {
        add(&|it| change(&mut it.broker));
    }
    let counters: [fn(Counter) -> Option<Counter>; 3] = [
        |_| None,
        |it| Some(Counter { locks: false, ..it }),
        |it| {
            Some(Counter {
                takes_over: false,
                ..it
            })
        },
    ];
    for change in counters {
        add(&|it| it.counter = it.counter.and_then(change));
    }
    if plan
        .consumer()
        .is_some_and(|_| !plan.events().any(Event::needs_consumer))
    {
        add(&|it| it.work = Work::Lead { stores_key: false });
    }
    if let Work::Lead { .. } = plan.work {
        add(&|it| it.work = Work::Lead { stores_key: false });
    }
    let consumers: [fn(&mut Consumer); 12] = [
        |it| it.qos_0 = false,
        |it| it.filters = Filters::One,
        |it| it.batch = None,
        |it| it.count = None,
        |it| it.timeout = None,
        |it| it.retained = false,
        |it| it.availability = false,
        |it| it.mqtt_311 = false,
        |it| it.call = 0,
        |it| it.properties = false,
        |it| it.ignores_letters = false,
        |it| it.attempts = None,
    ];
    for change in consumers {
        let Some(mut consumer) = plan.consumer() else {
            break;
        };
        change(&mut consumer);
        // Without a dead-letter topic, such a message rightly stops the consumer.
        if consumer.attempts.is_some() || !plan.has_poison() {
            add(&|it| it.work = Work::Consume(consumer));
        }
    }
    plans
}
