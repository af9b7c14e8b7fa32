//! The machines of a run, each with a supervisor that restarts its program.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use raft_over_mqtt::config::Version;
use raft_over_mqtt::testing::{DiskImage, TestCluster};
use raft_over_mqtt::{Mqtt, NodeBuilder, RaftNode};

use crate::history::{Data, Fact};
use crate::plan::{Counter, Habit, Options, Plan, Target, Work};
use crate::program::{self, Surroundings};

/// The wall clock of a `TestCluster` at the start of virtual time, in seconds since 1970.
const WALL_START: u64 = 1_798_761_600;

/// Ends the name of a machine whose node has the name and a copy of the directory of another.
const COPY: &str = "-copy-";

pub(crate) struct Site {
    pub(crate) cluster: TestCluster,
    /// The machines of the plan, followed by displaced ones, returned ones and copies.
    pub(crate) machines: Vec<Machine>,
    /// The machines that were replaced, and have not returned.
    replaced: Vec<Machine>,
    /// The last backup of each machine's directory.
    backups: BTreeMap<String, DiskImage>,
    work: (Work, Option<Habit>),
    beyond_bridge: usize,
    counter: Option<Counter>,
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
    /// The last list of voters that was recorded.
    voters: Vec<String>,
}

impl Machine {
    /// Returns a machine like this one, which is off.
    fn twin(&self, name: String) -> Machine {
        Machine {
            name,
            node: None,
            voters: Vec::new(),
            ..*self
        }
    }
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
            let name = name.split_once(COPY).map_or(name, |(original, _)| original);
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
        for name in names.clone().take(plan.beyond_bridge) {
            cluster.move_beyond_bridge(&name);
        }
        let machine = |(rank, (name, round_trip)): (usize, (String, &u64))| Machine {
            name,
            options: plan.options,
            node: None,
            is_retired: false,
            rank,
            round_trip: Duration::from_millis(*round_trip),
            logged: 0,
            voters: Vec::new(),
        };
        Site {
            cluster,
            machines: names
                .zip(&plan.round_trips)
                .enumerate()
                .map(machine)
                .collect(),
            replaced: Vec::new(),
            backups: BTreeMap::new(),
            work: (plan.work, plan.habit),
            beyond_bridge: plan.beyond_bridge,
            counter: plan.counter,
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
        let (name, around) = (machine.name.clone(), self.around.clone());
        let program = program::main(node.clone(), name, self.work, self.counter, around);
        self.cluster.spawn(&machine.name, program);
        (machine.node, machine.logged) = (Some(node), 0);
        machine.voters.clear();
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
        let (recorder, node) = (&self.around.recorder, machine.name.clone());
        recorder.record(Fact::Down(node.clone()));
        if machine.options.ephemeral {
            let data = Data::Empty;
            recorder.record(Fact::Disk { node, data });
        } else if machine.is_retired {
            recorder.record(Fact::Removed(node));
        }
    }

    /// Empties the disk of a machine that is off.
    pub(crate) fn wipe(&mut self, index: usize) {
        self.cluster.wipe_disk(&self.machines[index].name);
        self.record_disk(index, Data::Empty);
    }

    /// Saves the directories of the running nodes.
    pub(crate) fn back_up(&mut self) {
        for Machine { name, .. } in self.machines.iter().filter(|it| it.node.is_some()) {
            self.backups
                .insert(name.clone(), self.cluster.save_disk(name));
        }
    }

    /// Gives a machine that is off the directory of its last backup, if it has one.
    pub(crate) fn restore(&mut self, index: usize) {
        let name = &self.machines[index].name;
        if let Some(image) = self.backups.get(name) {
            self.cluster.restore_disk(name, image.clone());
            self.record_disk(index, Data::Restored);
        }
    }

    /// Adds a machine with a copy of a running node's directory, and returns its index.
    pub(crate) fn copy(&mut self, index: usize) -> Option<usize> {
        let (original, copy) = (&self.machines[index], self.machines.len());
        original.node.as_ref()?;
        let name = format!("{}{COPY}{copy}", original.name);
        let image = self.cluster.save_disk(&original.name);
        self.cluster.add_machine(&name);
        self.cluster.restore_disk(&name, image);
        self.machines.push(original.twin(name));
        self.record_disk(copy, Data::Restored);
        Some(copy)
    }

    /// Switches a copy off for good. The original then lacks whatever the copy has stored in its name.
    pub(crate) fn remove_copy(&mut self, copy: usize, original: usize) {
        self.machines[copy].is_retired = true;
        self.kill(copy);
        self.record_disk(original, Data::Restored);
    }

    fn record_disk(&self, index: usize, data: Data) {
        let node = self.machines[index].name.clone();
        self.around.recorder.record(Fact::Disk { node, data });
    }

    /// Keeps a machine that is about to be replaced, so that it can return.
    pub(crate) fn put_aside(&mut self, index: usize) {
        let machine = &self.machines[index];
        self.around
            .recorder
            .record(Fact::Removed(machine.name.clone()));
        self.replaced.push(machine.twin(machine.name.clone()));
    }

    /// Starts the machines that were replaced.
    pub(crate) async fn bring_back(&mut self) {
        for machine in std::mem::take(&mut self.replaced) {
            if self.machines.iter().all(|it| it.name != machine.name) {
                self.machines.push(machine);
                self.start(self.machines.len() - 1).await;
            }
        }
    }

    /// Calls `take_over` on the running node with the newest data, as the manual advises.
    pub(crate) fn take_over(&self) {
        let running = self
            .machines
            .iter()
            .filter_map(|it| Some((&it.name, it.node.clone()?)));
        let newest = running.max_by_key(|(_, node)| node.status().last_index);
        let (Some((name, node)), recorder) = (newest, self.around.recorder.clone()) else {
            return;
        };
        recorder.record(Fact::TakeOver(name.clone()));
        self.cluster.spawn(name, async move {
            let error = node.take_over().await.err().map(|it| it.to_string());
            recorder.record(Fact::TookOver { error });
        });
    }

    /// Shuts a node down as on SIGTERM. Its process then exits.
    pub(crate) fn terminate(&self, index: usize) {
        let Machine { name, node, .. } = &self.machines[index];
        if let Some(node) = node.clone() {
            self.note(index, "gets SIGTERM");
            self.around.terminated.send_replace(name.clone());
            let (exits, own_name) = (self.around.exits.clone(), name.clone());
            self.cluster.spawn(name, async move {
                let _ = node.shutdown().await;
                let _ = exits.send(own_name);
            });
        }
    }

    /// Gives a machine that is off a new name, and with it an empty disk.
    pub(crate) fn rename(&mut self, index: usize) {
        self.names += 1;
        self.machines[index].name = format!("gw-{}", self.names);
        let Machine { name, rank, .. } = &self.machines[index];
        self.cluster.add_machine(name);
        if *rank < self.beyond_bridge {
            self.cluster.move_beyond_bridge(name);
        }
    }

    /// Puts a new machine in the place of one that keeps running, and returns the new index of the old one.
    pub(crate) fn displace(&mut self, index: usize) -> usize {
        let successor = self.machines[index].twin(String::new());
        let old = std::mem::replace(&mut self.machines[index], successor);
        self.machines.push(old);
        self.rename(index);
        self.machines.len() - 1
    }

    /// Shuts a displaced machine down for good.
    pub(crate) fn retire(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.is_retired = true;
        if machine.node.is_none() && !machine.options.ephemeral {
            let node = machine.name.clone();
            self.around.recorder.record(Fact::Removed(node));
        }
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
        let own_name = name.clone();
        self.cluster.spawn(name, async move {
            if let Ok(health) = node.health().await {
                recorder.record(Fact::Health {
                    node: own_name,
                    is_ok: health.is_ok(),
                    is_node_ok: health.is_node_ok,
                    lost: health.consumers.iter().map(|it| it.lost).sum(),
                    dead_letters: health.consumers.iter().map(|it| it.dead_letters).sum(),
                    verdict: health.verdict.reason,
                });
            }
        });
    }

    /// Records the lines that the running nodes have logged since the last call, and changes of their voters.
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
            let voters = node.status().voters;
            if voters != machine.voters {
                machine.voters.clone_from(&voters);
                let node = machine.name.clone();
                self.around.recorder.record(Fact::Voters { node, voters });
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
