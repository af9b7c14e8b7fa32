//! The machines of a run, each with a supervisor that restarts its program.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use raft_over_mqtt::config::Version;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Mqtt, NodeBuilder, RaftNode};

use crate::history::Fact;
use crate::plan::{Options, Plan, Target, Work};
use crate::program::{self, Surroundings};

/// The wall clock of a `TestCluster` at the start of virtual time, in seconds since 1970.
const WALL_START: u64 = 1_798_761_600;

pub(crate) struct Site {
    pub(crate) cluster: TestCluster,
    /// The machines of the plan, followed by those that a surging rollout has displaced.
    pub(crate) machines: Vec<Machine>,
    work: Work,
    around: Surroundings,
    /// The rank and options of the node that is about to start.
    starting: Arc<Mutex<(usize, Options)>>,
    /// How many names have been given out.
    names: usize,
}

pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) options: Options,
    pub(crate) node: Option<RaftNode>,
    /// Whether a rollout has stopped this machine for good.
    is_retired: bool,
    /// The machine's place in the plan, which decides its metric.
    rank: usize,
    round_trip: Duration,
    /// The number of the last log line that was recorded.
    logged: u64,
}

impl Site {
    /// Creates the site with all machines off.
    pub(crate) fn new(plan: &Plan, around: Surroundings) -> Site {
        let starting = Arc::new(Mutex::new((0, plan.options)));
        let (next, count) = (Arc::clone(&starting), plan.round_trips.len());
        let is_311 = plan.consumer().is_some_and(|it| it.mqtt_311);
        let names = (1..=count).map(|number| format!("gw-{number}"));
        let mut cluster = TestCluster::new(names.clone(), move |url, name| {
            let (rank, options) = *next.lock().expect("no panic");
            let mqtt = Mqtt::new(url)?;
            let mqtt = if is_311 {
                mqtt.version(Version::V311)
            } else {
                mqtt
            };
            Ok(configure(
                RaftNode::elect(mqtt, name)?,
                options,
                rank,
                count,
            ))
        });
        cluster.set_broker_quirks(plan.broker.quirks());
        let machine = |(rank, (name, round_trip)): (usize, (String, &u64))| Machine {
            name,
            options: plan.options,
            node: None,
            is_retired: false,
            rank,
            round_trip: Duration::from_millis(*round_trip),
            logged: 0,
        };
        Site {
            cluster,
            machines: names
                .zip(&plan.round_trips)
                .enumerate()
                .map(machine)
                .collect(),
            work: plan.work,
            around,
            starting,
            names: count,
        }
    }

    /// Starts a machine's program, unless it is running or retired.
    pub(crate) async fn start(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if machine.node.is_some() || machine.is_retired {
            return;
        }
        self.around.recorder.record(Fact::Started {
            node: machine.name.clone(),
            failover: machine.options.failover,
        });
        *self.starting.lock().expect("no panic") = (machine.rank, machine.options);
        self.cluster
            .link(&machine.name)
            .set_round_trip(machine.round_trip);
        if machine.options.ephemeral {
            self.cluster.wipe_disk(&machine.name);
        }
        let node = self.cluster.restart(&machine.name).await;
        let program = program::main(node.clone(), self.work, self.around.clone());
        self.cluster.spawn(&machine.name, program);
        (machine.node, machine.logged) = (Some(node), 0);
    }

    pub(crate) fn kill(&mut self, index: usize) {
        self.end(index, "ends", TestCluster::kill);
    }

    pub(crate) fn cut_power(&mut self, index: usize) {
        self.end(index, "loses power", TestCluster::cut_power);
    }

    fn end(&mut self, index: usize, what: &str, end: fn(&mut TestCluster, &str)) {
        self.collect_logs();
        self.note(index, what);
        let machine = &mut self.machines[index];
        end(&mut self.cluster, &machine.name);
        machine.node = None;
    }

    /// Shuts a node down as on SIGTERM. Its process then exits.
    pub(crate) fn terminate(&self, index: usize) {
        let Machine { name, node, .. } = &self.machines[index];
        if let Some(node) = node.clone() {
            self.note(index, "gets SIGTERM");
            let exits = self.around.exits.clone();
            self.cluster.spawn(name, async move {
                let _ = node.shutdown().await;
                let _ = exits.send(node.name().to_owned());
            });
        }
    }

    /// Gives a machine that is off a new name, and with it an empty disk.
    pub(crate) fn rename(&mut self, index: usize) {
        self.names += 1;
        self.machines[index].name = format!("gw-{}", self.names);
        self.cluster.add_machine(&self.machines[index].name);
    }

    /// Puts a new machine in the place of one that keeps running, and returns the new index of the old one.
    pub(crate) fn displace(&mut self, index: usize) -> usize {
        let successor = Machine {
            name: String::new(),
            node: None,
            ..self.machines[index]
        };
        let old = std::mem::replace(&mut self.machines[index], successor);
        self.machines.push(old);
        self.rename(index);
        self.machines.len() - 1
    }

    /// Shuts a displaced machine down for good.
    pub(crate) fn retire(&mut self, index: usize) {
        self.machines[index].is_retired = true;
        self.terminate(index);
    }

    /// Returns the machine whose node leads, or else the first.
    pub(crate) fn leader(&self) -> usize {
        let leads = |it: &Machine| it.node.as_ref().is_some_and(|it| it.status().is_leader);
        self.machines.iter().position(leads).unwrap_or_default()
    }

    pub(crate) fn choose(&self, target: Target) -> Vec<usize> {
        let all = (0..self.machines.len()).filter(|it| !self.machines[*it].is_retired);
        let leader = self.leader();
        let standbys = all.clone().filter(|index| *index != leader);
        match target {
            Target::Leader => vec![leader],
            Target::Standby => standbys.take(1).collect(),
            Target::Standbys => standbys.collect(),
            Target::All => all.collect(),
        }
    }

    /// Asks one node for its verdict, as a probe does. The answer is recorded when it comes.
    pub(crate) fn probe(&self, index: usize) {
        let Machine { name, node, .. } = &self.machines[index];
        let (Some(node), recorder) = (node.clone(), self.around.recorder.clone()) else {
            return;
        };
        self.cluster.spawn(name, async move {
            if let Ok(health) = node.health().await {
                recorder.record(Fact::Health {
                    node: node.name().to_owned(),
                    is_ok: health.is_ok(),
                    is_node_ok: health.is_node_ok,
                    lost: health.consumers.iter().map(|it| it.lost).sum(),
                    dead_letters: health.consumers.iter().map(|it| it.dead_letters).sum(),
                    verdict: health.verdict.reason,
                });
            }
        });
    }

    /// Records the lines that the running nodes have logged since the last call.
    pub(crate) fn collect_logs(&mut self) {
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(WALL_START);
        for machine in &mut self.machines {
            let Some(node) = &machine.node else { continue };
            for line in node.log_lines(machine.logged) {
                machine.logged = line.number;
                let at = line.at.duration_since(start).expect("the clock is virtual");
                let fact = Fact::Log {
                    node: machine.name.clone(),
                    is_warning: line.level != "info",
                    message: without_directory(&line.message),
                };
                self.around.recorder.record_at(at.as_millis() as u64, fact);
            }
        }
    }

    fn note(&self, index: usize, what: &str) {
        let action = format!("{} {what}", self.machines[index].name);
        self.around.recorder.record(Fact::Action(action));
    }
}

fn configure(mut node: NodeBuilder, options: Options, rank: usize, count: usize) -> NodeBuilder {
    if let Some(time) = options.failover {
        node = node.failover(Duration::from_millis(time));
    }
    if options.replicas {
        node = node.replicas(count);
    }
    if options.ephemeral {
        node = node.ephemeral();
    }
    if options.metrics {
        node = node.metric(10.0 * (rank + 1) as f64);
    }
    node.stderr_warnings(false)
}

/// Replaces the paths below the cluster's temporary directory, whose name differs from run to run.
fn without_directory(message: &str) -> String {
    let temporary = std::env::temp_dir().display().to_string();
    let hide = |word| match str::contains(word, &temporary) {
        true => "PATH",
        false => word,
    };
    message.split(' ').map(hide).collect::<Vec<_>>().join(" ")
}
