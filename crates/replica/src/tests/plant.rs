//! Machines around one broker, each with a program that runs while it holds a claim, as under `mqraft run`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::store::Store;
use protocol::state::{Action, ActionResult, KeyRange, LeaseId, Transaction};
use protocol::wire::{Answer, Operation, Write};
use raft::{Durable, Time};

use super::auto::{begin_anew, config};
use super::world::{World, name, save};
use crate::client::requests::Token;
use crate::{Config, Event, Founder, PairEvent, Survivor, WallClock};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);
const QUEUE: &str = "_/election/program/";

pub(super) struct Plant {
    pub(super) world: World,
    programs: BTreeMap<String, Program>,
    /// The machine and token of each start of the program, in order.
    pub(super) starts: Vec<(String, u64)>,
    /// A program may start beside another one: the machines do not hear each other.
    pub(super) may_overlap: bool,
    /// The time to live of each program's claim.
    pub(super) ttl: Duration,
    /// The states that nodes have kept for the operator, in order.
    pub(super) set_aside: Vec<Store>,
    keys: u128,
}

/// What a node keeps over a power cut.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) config: Config,
    formation: Option<Bytes>,
    pub(super) durable: Durable,
}

#[derive(Default)]
struct Program {
    /// The lease, and until when it is certain.
    lease: Option<(LeaseId, Time)>,
    is_queued: bool,
    runs: bool,
    asked: Option<(Token, Time)>,
    /// When a waiting program next asks whether it is first.
    polls_at: Time,
}

impl Program {
    fn next_request(&self, now: Time, ttl: Duration) -> Option<Operation> {
        let Some((lease, until)) = self.lease else {
            let ttl_ms = ttl.as_millis() as u64;
            return Some(Operation::Write(Write::Grant { ttl_ms }));
        };
        if until.since(now) < ttl * 2 / 3 {
            return Some(Operation::KeepAlive(lease));
        }
        let put = Action::put_with(format!("{QUEUE}{lease}"), Bytes::new(), Some(lease));
        let first = Action::Get {
            range: KeyRange::Prefix(QUEUE.into()),
            oldest: 1,
        };
        let then = (!self.is_queued).then_some(put).into_iter().chain([first]);
        (!self.runs).then(|| {
            Operation::Write(Write::Transaction(Transaction::of(
                then.collect::<Vec<_>>(),
            )))
        })
    }

    /// The token, if the program starts now.
    fn on_answer(&mut self, done: &Answer, asked_at: Time, ttl: Duration) -> Option<u64> {
        match done {
            Answer::Granted(granted) => self.lease = Some((granted.lease, asked_at + ttl)),
            Answer::Transacted(done) => {
                self.is_queued = true;
                let Some(ActionResult::Got(first)) = done.results.last() else {
                    panic!("{done:?}");
                };
                let (lease, _) = self.lease?;
                let own = first.first().filter(|first| first.lease == lease)?;
                self.runs = true;
                return Some(own.created);
            }
            _ => panic!("{done:?}"),
        }
        None
    }
}

impl Plant {
    pub(super) fn empty() -> Plant {
        Plant {
            world: World::empty(),
            programs: BTreeMap::new(),
            starts: Vec::new(),
            may_overlap: false,
            ttl: 15 * SECOND,
            set_aside: Vec::new(),
            keys: 0,
        }
    }

    /// These machines, started together, with the program running on one.
    pub(super) fn of(names: &[&str]) -> Plant {
        let mut plant = Plant::empty();
        names.iter().for_each(|who| plant.boot_empty(who));
        plant.run(10 * SECOND);
        assert_eq!(plant.running().len(), 1);
        plant
    }

    pub(super) fn empty_disk(&mut self, who: &str, configure: impl FnOnce(&mut Config)) -> Disk {
        self.keys += 1;
        let mut config = config(who, self.keys);
        configure(&mut config);
        Disk {
            config,
            formation: None,
            durable: Durable::default(),
        }
    }

    pub(super) fn boot_empty(&mut self, who: &str) {
        let disk = self.empty_disk(who, |_| ());
        self.boot_from(disk);
    }

    pub(super) fn disk(&self, who: &str) -> Disk {
        let node = self.world.node(who);
        Disk {
            config: node.config.clone(),
            formation: node.formation.clone(),
            durable: node.durable.clone(),
        }
    }

    /// What `mqraft recover` makes of a disk.
    pub(super) fn recovered(&mut self, from: &Disk) -> Disk {
        let mut disk = self.empty_disk(from.config.name.as_str(), |_| ());
        let survivor = Survivor::read(from.formation.as_deref(), &from.durable).expect("a member");
        let founder = Founder {
            name: disk.config.name.clone(),
            key: disk.config.key,
            nonce: [1; 16],
            clock: self.world.wall_clock().and_then(WallClock::of),
        };
        let founding = survivor.found(founder).expect("a new cluster");
        save(&mut disk.durable, founding.persist);
        disk.formation = Some(founding.record);
        disk
    }

    pub(super) fn start_program(&mut self, who: &str) {
        self.programs.insert(who.to_owned(), Program::default());
    }

    pub(super) fn stop_programs(&mut self) {
        self.programs.clear();
    }

    pub(super) fn stop_program(&mut self, who: &str) {
        self.programs.remove(who);
    }

    pub(super) fn boot(&mut self, who: &str) {
        self.boot_from(self.disk(who));
    }

    pub(super) fn boot_from(&mut self, disk: Disk) {
        if !disk.config.witness {
            let who = disk.config.name.to_string();
            self.programs.insert(who, Program::default());
        }
        self.world.start(disk.config, disk.formation, disk.durable);
    }

    pub(super) fn kill(&mut self, who: &str) {
        self.world.kill(who);
        self.programs.remove(who);
    }

    /// All machines and the broker lose their power.
    pub(super) fn cut_power(&mut self) {
        self.world
            .nodes
            .values_mut()
            .for_each(|node| node.down = true);
        self.world.run(SECOND);
        self.world.forget_retained();
        self.programs.clear();
    }

    /// Fails if a program starts while another one runs.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.world.now + duration;
        while self.world.now < end {
            self.world.run(STEP);
            let keys: Vec<_> = self.world.nodes.values().map(|n| n.config.key).collect();
            self.rejoin();
            begin_anew(&mut self.world, &mut self.keys);
            for (who, program) in &mut self.programs {
                let is_new = !keys.contains(&self.world.node(who).config.key);
                let has_run_out = program
                    .lease
                    .is_some_and(|(_, until)| self.world.now >= until);
                if is_new || has_run_out {
                    *program = Program::default();
                }
            }
            let names: Vec<String> = self.programs.keys().cloned().collect();
            names.iter().for_each(|who| self.step_program(who));
        }
    }

    /// A node that has lost to a take-over keeps its state, and starts again with its settings and an empty disk.
    fn rejoin(&mut self) {
        let keeps = |event: &Event| matches!(event, Event::Pair(PairEvent::KeepsState { .. }));
        let mut nodes = self.world.nodes.values();
        let Some(node) = nodes.find(|node| !node.down && node.events.iter().any(keeps)) else {
            return;
        };
        let kept = Survivor::read(node.formation.as_deref(), &node.durable);
        self.set_aside.push(kept.expect("a member").store);
        let like = node.config.clone();
        self.world.kill(like.name.as_str());
        let key = self.empty_disk(like.name.as_str(), |_| ()).config.key;
        self.world
            .start(Config { key, ..like }, None, Durable::default());
    }

    fn step_program(&mut self, who: &str) {
        let others = self.running();
        let now = self.world.now;
        let world = &mut self.world;
        let program = self.programs.get_mut(who).expect("a program");
        if let Some((token, asked_at)) = program.asked {
            let Some(answer) = world.answer(who, token) else {
                return;
            };
            program.asked = None;
            let done = answer.as_ref().ok();
            if let Some(token) = done.and_then(|done| program.on_answer(done, asked_at, self.ttl)) {
                let is_alone = self.may_overlap || others.is_empty();
                assert!(is_alone, "{who} starts beside {others:?}");
                self.starts.push((who.to_owned(), token));
            }
        }
        // Each poll is a write, so a sample polls at every step only while no program runs.
        if !others.is_empty() && now < program.polls_at {
            return;
        }
        let request = program.next_request(now, self.ttl);
        if program.is_queued && !program.runs {
            program.polls_at = now + testsize::sized(2 * SECOND, Duration::ZERO);
        }
        program.asked = request.map(|request| (world.submit(who, request, SECOND), now));
    }

    pub(super) fn running(&self) -> Vec<String> {
        let running = self.programs.iter().filter(|(_, program)| program.runs);
        running.map(|(who, _)| who.clone()).collect()
    }

    /// The one machine that runs the program, with a token above all earlier ones.
    #[track_caller]
    pub(super) fn sole_runner(&self) -> String {
        let ((who, token), earlier) = self.starts.split_last().expect("a start");
        assert_eq!(self.running(), [who.as_str()], "{:?}", self.starts);
        let is_highest = earlier.iter().all(|(_, earlier)| earlier < token);
        assert!(is_highest, "{:?}", self.starts);
        who.clone()
    }

    pub(super) fn put(&mut self, who: &str, key: &'static str) {
        let put = Operation::Write(Write::put(key, "v"));
        let token = self.world.submit(who, put, SECOND);
        self.run(SECOND);
        let answer = self.world.answer(who, token);
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    }

    /// Whether the node's disk has the key, applied or not.
    pub(super) fn holds(&self, who: &str, key: &str) -> bool {
        let node = self.world.node(who);
        let disk = Survivor::read(node.formation.as_deref(), &node.durable);
        disk.is_ok_and(|disk| disk.store.get(key.as_bytes()).value.is_some())
    }

    pub(super) fn trouble(&self, who: &str) -> String {
        let status = self.world.nodes[&name(who)].replica.status();
        status.trouble.unwrap_or_default()
    }
}
