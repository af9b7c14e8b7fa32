//! The plan of a run: its site, program and events. A plan is drawn from a seed, or read from a file.

use raft_over_mqtt::testing::BrokerQuirks;
use serde::{Deserialize, Serialize};

use crate::run::TICK;

/// Everything that decides a run. All times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    /// Seeds the random choices of the nodes and of tokio.
    pub(crate) seed: u64,
    /// Each machine's round trip to the broker.
    pub(crate) round_trips: Vec<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) options: Options,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) broker: Broker,
    pub(crate) work: Work,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) counter: Option<Counter>,
    /// Replaces the body of the work under `try_lead`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) habit: Option<Habit>,
    /// How many machines, from the first on, use a second broker that is bridged to the other's.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) beyond_bridge: usize,
    pub(crate) steps: Vec<Step>,
}

/// A natural way to write work, by which it could run beside its successor's.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Habit {
    /// Each step takes 20 s, and cannot be cancelled.
    LongSteps,
    /// The work starts a timer and returns.
    Returns,
    /// The work writes and publishes through its node instead of its leadership.
    PlainCalls,
}

/// The options of `elect`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failover: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) replicas: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) ephemeral: bool,
    /// Whether the first machine has the best metric, the second the next best, and so on.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) metrics: bool,
}

/// The broker's [quirks](BrokerQuirks).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Broker {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) copies: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) forgets_dup: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) restarts_ids: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) size_limit: Option<usize>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) retains_nothing: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) shows_version: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) queue_limit: Option<usize>,
}

impl Broker {
    pub(crate) fn quirks(self) -> BrokerQuirks {
        let mut quirks = BrokerQuirks::default();
        quirks.copies_for_each_filter = self.copies;
        quirks.forgets_dup_flags = self.forgets_dup;
        quirks.restarts_packet_ids = self.restarts_ids;
        quirks.size_limit = self.size_limit;
        quirks.retains_nothing = self.retains_nothing;
        quirks.shows_version = self.shows_version;
        quirks.queue_limit = self.queue_limit;
        quirks
    }
}

/// The work that every node runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Work {
    /// Work under `try_lead` that never ends.
    Lead {
        stores_key: bool,
    },
    Consume(Consumer),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Consumer {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) batch: Option<usize>,
    /// How long a batch may wait to fill.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) batch_wait: u64,
    /// With this, the consumer has `exactly_once` and counts its messages.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) count: Option<Count>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) timeout: Option<u64>,
    /// With this many attempts, the consumer has a dead-letter topic.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) attempts: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) retained: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) availability: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) mqtt_311: bool,
    /// How long each call of the handler takes.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) call: u64,
    /// Whether the devices publish with a user property.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) properties: bool,
    /// Whether nobody subscribes to the dead-letter topic.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) ignores_letters: bool,
    /// Whether the handler answers "not now" in an outage, instead of failing.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) says_not_now: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) filters: Filters,
    /// Whether the devices publish with QoS 0.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) qos_0: bool,
}

/// A counter that every node increments and reads beside its work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Counter {
    /// Whether the nodes also take a lock now and then.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) locks: bool,
    /// Whether a node calls `take_over` when the keys have long failed, and the missing nodes are off.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) takes_over: bool,
}

/// How a consumer subscribes to the devices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Filters {
    #[default]
    One,
    /// Two filters match each reading.
    Overlapping,
    /// The processes that start after the first rollout has begun have a wider filter.
    Widening,
}

/// The keys of an exact count.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Count {
    /// One counter.
    Total,
    /// One counter for each device.
    PerDevice,
    /// One counter, and a state of 1 kB for each device.
    WithStates,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    pub(crate) event: Event,
    /// The event comes this long after the start of the previous one. Without it, the site recovers first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) after: Option<u64>,
}

/// The machines that an event hits.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    Leader,
    Standby,
    Standbys,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    /// The processes are killed, and start again later.
    Crash {
        target: Target,
        down: u64,
    },
    PowerCut {
        target: Target,
        down: u64,
    },
    /// The processes are killed, and later ones start under new names with empty disks.
    Replace {
        target: Target,
        down: u64,
    },
    /// The machines that were replaced start again with their disks, beside their successors.
    Return,
    /// The processes are killed, and start again under the same names with empty disks.
    LoseDisk {
        target: Target,
        down: u64,
    },
    /// The directories of the running nodes, and the broker's file, are saved.
    Backup,
    /// The processes are killed, and start again with the directories of the last backup.
    Restore {
        target: Target,
        down: u64,
    },
    /// A further machine runs for this long, with the name and a copy of the directory of a running node.
    Copy {
        target: Target,
        time: u64,
    },
    /// The disks finish no write for the time `stall`, and then the power fails.
    PowerCutInWrite {
        target: Target,
        stall: u64,
        down: u64,
    },
    /// The broker is away, and returns with the file of the last backup.
    BrokerRestored {
        time: u64,
    },
    Reset {
        target: Target,
    },
    /// The open connections die without notice, and new ones work.
    Silence {
        target: Target,
    },
    Stall {
        target: Target,
        time: u64,
    },
    BrokerAway {
        time: u64,
        keeps_data: bool,
    },
    BridgeCut {
        time: u64,
    },
    /// One node after the other is replaced by one with this failover time.
    Rollout {
        new_names: bool,
        /// Whether each new node starts before the old one is stopped. It then always has a new name.
        #[serde(default, skip_serializing_if = "is_default")]
        surges: bool,
        failover: Option<u64>,
    },
    /// This many messages of this size arrive at once.
    Backlog {
        messages: u64,
        bytes: usize,
        /// The messages expire after this many seconds.
        #[serde(default, skip_serializing_if = "is_default")]
        expiry_seconds: Option<u32>,
    },
    /// One message arrives on which every handler fails, or its process crashes.
    Poison {
        crashes: bool,
    },
    /// Every call of the handler fails for this long.
    Outage {
        time: u64,
    },
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Plan {
    pub(crate) fn consumer(&self) -> Option<Consumer> {
        match self.work {
            Work::Lead { .. } => None,
            Work::Consume(consumer) => Some(consumer),
        }
    }

    /// Whether the program stores keys, for which its nodes wait rather than lose them.
    pub(crate) fn has_keys(&self) -> bool {
        let in_work = match self.work {
            Work::Lead { stores_key } => stores_key,
            Work::Consume(consumer) => consumer.count.is_some(),
        };
        in_work || self.counter.is_some() || self.habit == Some(Habit::PlainCalls)
    }

    /// Whether the judges know how long its work may stop, and what its nodes may report.
    pub(crate) fn has_floor(&self) -> bool {
        self.habit.is_none() && self.beyond_bridge == 0
    }

    pub(crate) fn longest_round_trip(&self) -> u64 {
        self.round_trips.iter().copied().fold(1, u64::max)
    }

    /// The time between two readings. A call with `exactly_once` costs several round trips, so a distant broker gets fewer.
    pub(crate) fn reading_interval(&self) -> u64 {
        match self.has_keys() {
            true => (12 * self.longest_round_trip()).next_multiple_of(TICK),
            false => TICK,
        }
    }

    /// Returns a plan of only this step, with the options that earlier rollouts have left.
    ///
    /// A node that was stopped may return with its earlier failover time, which the others still allow for. A further
    /// step stands for that.
    pub(crate) fn at_step(&self, index: usize) -> Plan {
        let mut plan = self.clone();
        plan.steps = vec![self.steps[index]];
        for mut step in self.steps[..index].iter().copied() {
            // A new process with an empty directory is another member, whatever its name.
            let leaves_nodes = step.event.changes_names() || self.options.ephemeral;
            if let Event::Rollout { failover, .. } = &mut step.event {
                std::mem::swap(failover, &mut plan.options.failover);
                if leaves_nodes || *failover > plan.options.failover {
                    plan.steps.push(step);
                }
            }
        }
        plan
    }

    pub(crate) fn has_overlap(&self) -> bool {
        self.steps.iter().any(|it| it.after.is_some())
    }

    pub(crate) fn wipes_broker(&self) -> bool {
        self.events()
            .any(|it| matches!(it, Event::BrokerAway { keeps_data, .. } if !keeps_data))
    }

    pub(crate) fn may_lack_retained_messages(&self) -> bool {
        self.broker.retains_nothing || self.wipes_broker()
    }

    pub(crate) fn has_rollout(&self) -> bool {
        self.events().any(|it| matches!(it, Event::Rollout { .. }))
    }

    pub(crate) fn has_poison(&self) -> bool {
        self.events().any(|it| matches!(it, Event::Poison { .. }))
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = Event> {
        self.steps.iter().map(|step| step.event)
    }
}

impl Event {
    /// Whether machines go for good, and others come under new names.
    pub(crate) fn changes_names(self) -> bool {
        matches!(
            self,
            Event::Replace { .. }
                | Event::Rollout {
                    new_names: true,
                    ..
                }
        )
    }

    pub(crate) fn needs_consumer(self) -> bool {
        matches!(
            self,
            Event::Backlog { .. } | Event::Poison { .. } | Event::Outage { .. }
        )
    }

    /// Whether the event takes stored data away or brings old data back. No floor is known from then on.
    pub(crate) fn is_storage_fault(self) -> bool {
        matches!(
            self,
            Event::Return
                | Event::LoseDisk { .. }
                | Event::Restore { .. }
                | Event::Copy { .. }
                | Event::PowerCutInWrite { .. }
                | Event::BrokerRestored { .. }
        )
    }

    pub(crate) fn target(self) -> Option<Target> {
        match self {
            Event::Crash { target, .. }
            | Event::PowerCut { target, .. }
            | Event::Replace { target, .. }
            | Event::LoseDisk { target, .. }
            | Event::Restore { target, .. }
            | Event::Copy { target, .. }
            | Event::PowerCutInWrite { target, .. }
            | Event::Reset { target }
            | Event::Silence { target }
            | Event::Stall { target, .. } => Some(target),
            _ => None,
        }
    }
}

impl Target {
    /// Returns how many machines of a site this is.
    pub(crate) fn count(self, nodes: usize) -> usize {
        match self {
            Target::Leader | Target::Standby => 1,
            Target::Standbys => nodes - 1,
            Target::All => nodes,
        }
    }
}
