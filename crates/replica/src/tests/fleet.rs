//! Nodes that found their cluster anew when it has lost its majority, as programs for node-raft-over-mqtt 1.2.1 do.

use std::time::Duration;

use protocol::name::Metric;
use raft::Durable;

use super::auto::config;
use super::world::{World, name};
use crate::{Bequest, Config, Event, Input};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const NAMES: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
const STEP: Duration = Duration::from_millis(20);

pub(super) fn elect(config: &mut Config) {
    *config = config.clone().electing();
    config.metric = Metric::new(50.0).unwrap();
}

pub(super) struct Fleet {
    pub(super) world: World,
    /// The node that has the election timeout of 1.2.1, which is 8 s.
    pub(super) patient: Option<&'static str>,
    /// The last node id that was given out.
    key: u128,
    pub(super) configure: fn(&mut Config),
}

impl Fleet {
    pub(super) fn new(configure: fn(&mut Config)) -> Fleet {
        Fleet {
            world: World::empty(),
            patient: None,
            key: 0,
            configure,
        }
    }

    /// With the settings of `RaftNode::elect`.
    pub(super) fn electing() -> Fleet {
        Fleet::new(elect)
    }

    pub(super) fn of(names: &[&str]) -> Fleet {
        Fleet::new(|config| config.mode = crate::Mode::Elect).with(names)
    }

    /// Starts these nodes, and waits until they have their votes.
    pub(super) fn with(mut self, names: &[&str]) -> Fleet {
        names.iter().for_each(|who| self.start(who));
        self.run(15);
        assert_eq!(self.leaders().len(), 1);
        self
    }

    /// Starts a node with an empty disk, and with the metric that it had before.
    pub(super) fn start(&mut self, who: &str) {
        self.start_with(who, Bequest::default());
    }

    fn start_with(&mut self, who: &str, bequest: Bequest) {
        self.key += 1;
        let mut config = config(who, self.key);
        config.bequest = bequest;
        (self.configure)(&mut config);
        if self.patient == Some(who) {
            config.settings.lease_ms = 8_000;
            config.raft.election_timeout = 8 * SECOND;
            config.raft.heartbeat_interval = raft::Options::heartbeat_interval(8 * SECOND);
            config.raft.follows_link = false;
        }
        if let Some(before) = self.world.nodes.get(who) {
            config.metric = before.config.metric;
        }
        self.world.start(config, None, Durable::default());
    }

    pub(super) fn set_metric(&mut self, who: &str, metric: f64) {
        let metric = Metric::new(metric).unwrap();
        self.world.nodes.get_mut(who).unwrap().config.metric = metric;
        self.world.step(&name(who), vec![Input::SetMetric(metric)]);
    }

    /// The nodes for which `is_leader` is true.
    pub(super) fn leaders(&self) -> Vec<String> {
        let nodes = self.world.nodes.iter();
        let leaders =
            nodes.filter(|(_, node)| !node.down && node.replica.is_leader_at(self.world.now));
        leaders.map(|(name, _)| name.to_string()).collect()
    }

    pub(super) fn assert_one_leader_at_most(&self) {
        assert!(self.leaders().len() <= 1, "two lead: {}", self.describe());
    }

    /// The status and the last events of each running node, for a test that fails.
    pub(super) fn describe(&self) -> String {
        let running = self.world.nodes.values().filter(|node| !node.down);
        running.fold(format!("{:?}", self.world.now), |text, node| {
            let last = &node.events[node.events.len().saturating_sub(6)..];
            format!("{text}\n{:?}\n  {last:?}", node.replica.status())
        })
    }

    /// Lets time pass, in which never two lead. Returns how many nodes have begun anew.
    pub(super) fn run(&mut self, seconds: u32) -> usize {
        let steps = (seconds * SECOND).as_millis() / STEP.as_millis();
        (0..steps).map(|_| self.step()).sum()
    }

    /// Lets time pass until a node leads, which has to be within so many milliseconds.
    pub(super) fn first_leader(&mut self, millis: u128) -> String {
        for _ in 0..millis / STEP.as_millis() {
            self.step();
            if let Some(leader) = self.leaders().pop() {
                return leader;
            }
        }
        panic!("no leader after {millis} ms: {}", self.describe());
    }

    pub(super) fn step(&mut self) -> usize {
        self.world.run(STEP);
        self.assert_one_leader_at_most();
        let mut begun_anew = 0;
        while let Some((who, successor)) = self.retired() {
            let bequest = self.world.node(&who).replica.bequest(&name(&successor));
            self.world.kill(&who);
            self.start_with(&who, bequest);
            begun_anew += 1;
        }
        begun_anew
    }

    /// A node whose cluster has ended, and the node whose cluster it is to join.
    fn retired(&self) -> Option<(String, String)> {
        let nodes = self.world.nodes.iter();
        let mut stopped = nodes.filter(|(_, node)| !node.down && node.replica.has_stopped());
        stopped.find_map(|(who, node)| {
            node.events.iter().find_map(|event| match event {
                Event::Retired(successor) => Some((who.to_string(), successor.to_string())),
                _ => None,
            })
        })
    }
}
