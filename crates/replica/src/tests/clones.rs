//! Two gateways with one name, each under a supervisor that restarts it. The second has a copy of the first one's
//! directory, or a directory of its own.

use std::time::Duration;

use raft::{Durable, NodeKey, Time};

use super::auto::config;
use super::fleet::{SECOND, elect};
use super::meeting::Sites;
use super::world::World;
use crate::{Config, Event};

const STEP: Duration = Duration::from_millis(10);

/// The name of both gateways.
const NAME: &str = "a";

/// `RaftNode::elect`, and `mqraft node --auto`.
const MODES: [fn(&mut Config); 2] = [elect, |_| {}];

#[derive(Clone, Copy, Debug)]
enum Directory {
    Copied,
    Own,
}

/// A world holds one process of a name, so each gateway has its own. A bridge makes them one broker.
struct Gateways {
    sites: Sites,
    /// When each supervisor starts its gateway.
    starts_at: [Option<Time>; 2],
}

impl Gateways {
    /// Two gateways that are switched off. The first has run before, beside these other nodes, which keep running.
    fn new(configure: fn(&mut Config), directory: Directory, others: &[&str]) -> Gateways {
        let start = |world: &mut World, who: &str, key| {
            let mut config = config(who, key);
            configure(&mut config);
            world.start(config, None, Durable::default());
        };
        let mut sites = Sites::apart();
        for (who, key) in [NAME].iter().chain(others).zip(1..) {
            start(&mut sites.here, who, key);
        }
        sites.run(15 * SECOND);
        let first = sites.here.node(NAME);
        match directory {
            Directory::Copied => {
                let (formation, durable) = (first.formation.clone(), first.durable.clone());
                sites.there.start(first.config.clone(), formation, durable);
            }
            Directory::Own => start(&mut sites.there, NAME, 100),
        }
        sites.here.kill(NAME);
        sites.there.vanish(NAME);
        sites.run(6 * SECOND);
        let starts_at = [None; 2];
        Gateways { sites, starts_at }
    }

    fn switch_on(&mut self, delays: [Duration; 2]) {
        self.starts_at = delays.map(|delay| Some(self.sites.here.now + delay));
    }

    /// Lets a moment pass, and returns which gateways work.
    fn step(&mut self) -> [bool; 2] {
        let [first, second] = &mut self.starts_at;
        supervise(&mut self.sites.here, first);
        supervise(&mut self.sites.there, second);
        self.sites.run(STEP);
        [&self.sites.here, &self.sites.there].map(works)
    }

    /// Returns which gateways work at each step of this time.
    fn run(&mut self, time: Duration) -> Vec<[bool; 2]> {
        let steps = time.as_millis() / STEP.as_millis();
        (0..steps).map(|_| self.step()).collect()
    }

    /// Asserts that two never work, and that the same one works without a break once `time` has passed.
    #[track_caller]
    fn assert_one_works_after(&mut self, time: Duration, case: &str) {
        assert!(!self.run(time).contains(&[true; 2]), "two work: {case}");
        let mut working = self.run(8 * SECOND);
        working.dedup();
        let is_one = matches!(working[..], [[first, second]] if first != second);
        assert!(is_one, "{working:?}: {case}");
    }
}

fn works(world: &World) -> bool {
    let node = world.node(NAME);
    !node.down && node.replica.is_leader_at(world.now)
}

/// Starts the gateway when that is due, and a second after it has stopped. One that has retired begins anew at once.
fn supervise(world: &mut World, starts_at: &mut Option<Time>) {
    let node = world.node(NAME);
    let mut config = node.config.clone();
    let successor = node.events.iter().find_map(|event| match event {
        Event::Retired(successor) => Some(successor),
        _ => None,
    });
    if let Some(successor) = successor {
        config.key = NodeKey(config.key.0 + 1);
        config.bequest = node.replica.bequest(successor);
        world.start(config, None, Durable::default());
    } else if starts_at.take_if(|at| world.now >= *at).is_some() {
        world.start(config, node.formation.clone(), node.durable.clone());
    } else if node.replica.has_stopped() {
        starts_at.get_or_insert(world.now + SECOND);
    }
}

fn cases() -> impl Iterator<Item = (String, Gateways)> {
    let kinds = [Directory::Copied, Directory::Own].map(|it| [(0, it), (1, it)]);
    kinds.into_iter().flatten().map(|(mode, directory)| {
        let gateways = Gateways::new(MODES[mode], directory, &[]);
        (format!("mode {mode}, {directory:?}"), gateways)
    })
}

#[test]
fn one_works_whichever_starts_first() {
    for millis in [
        [0, 1_000],
        [1_000, 0],
        [0, 0],
        [0, 50],
        [50, 0],
        [0, 12_000],
    ] {
        for (case, mut gateways) in cases() {
            gateways.sites.bridge();
            gateways.switch_on(millis.map(Duration::from_millis));
            gateways.assert_one_works_after(13 * SECOND, &format!("{case}, {millis:?}"));
        }
    }
}

#[test]
fn one_works_after_they_have_run_apart() {
    for apart in [2, 7, 20] {
        for (case, mut gateways) in cases() {
            gateways.switch_on([Duration::ZERO; 2]);
            gateways.run(apart * SECOND);
            gateways.sites.bridge();
            // They have to hear each other first.
            gateways.run(SECOND);
            gateways.assert_one_works_after(25 * SECOND, &format!("{case}, {apart} s"));
        }
    }
}

#[test]
fn the_one_that_reconnects_does_not_interrupt_the_other() {
    let mut gateways = Gateways::new(elect, Directory::Copied, &[]);
    gateways.switch_on([Duration::ZERO; 2]);
    gateways.run(20 * SECOND);
    gateways.sites.here.stop_broker();
    gateways.run(10 * SECOND);
    gateways.sites.bridge();
    gateways.sites.here.start_broker();
    gateways.assert_one_works_after(Duration::ZERO, "");
}

#[test]
fn peers_keep_hearing_a_voter_whose_copy_keeps_starting() {
    let mut gateways = Gateways::new(MODES[1], Directory::Copied, &["b", "c"]);
    gateways.sites.bridge();
    gateways.switch_on([Duration::ZERO, 5 * SECOND]);
    gateways.run(30 * SECOND);
    gateways.sites.here.kill("b");
    gateways.run(5 * SECOND);
    gateways.sites.here.assert_alive("c");
}

#[test]
fn a_copy_that_hears_only_the_heartbeats_of_its_original_does_not_lead() {
    let mut gateways = Gateways::new(elect, Directory::Copied, &[]);
    gateways.switch_on([Duration::ZERO, 7 * SECOND]);
    for _ in 0..2_000 {
        assert!(!gateways.step()[1]);
        for frame in std::mem::take(&mut gateways.sites.here.captured) {
            if frame.topic.contains("/rpc/all/") {
                gateways.sites.there.bring(frame);
            }
        }
    }
    assert!(works(&gateways.sites.here));
}
