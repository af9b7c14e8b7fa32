//! Makes a failing plan as simple as it can be while it keeps its finding.

use crate::plan::{Consumer, Options, Plan, Target, Work};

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
    }
    let needs = |target| match target {
        Target::Leader => 1,
        Target::Standby | Target::All => 2,
        Target::Standbys => 3,
    };
    let least = match plan.options {
        Options { replicas: true, .. } => 3,
        Options {
            ephemeral: true, ..
        } => 2,
        _ => 1,
    };
    let least = plan
        .events()
        .filter_map(|it| it.target())
        .map(needs)
        .fold(least, usize::max);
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
    match plan.work {
        Work::Lead { .. } => add(&|it| it.work = Work::Lead { stores_key: false }),
        Work::Consume(consumer) => {
            let mut simpler = vec![
                Consumer {
                    batch: None,
                    ..consumer
                },
                Consumer {
                    count: None,
                    ..consumer
                },
                Consumer {
                    timeout: None,
                    ..consumer
                },
                Consumer {
                    retained: false,
                    ..consumer
                },
                Consumer {
                    availability: false,
                    ..consumer
                },
                Consumer {
                    mqtt_311: false,
                    ..consumer
                },
                Consumer {
                    call: 0,
                    ..consumer
                },
            ];
            if !plan.has_poison() {
                simpler.push(Consumer {
                    attempts: None,
                    ..consumer
                });
            }
            simpler
                .iter()
                .for_each(|consumer| add(&|it| it.work = Work::Consume(*consumer)));
        }
    }
    plans
}
