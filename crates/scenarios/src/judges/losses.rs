//! Finds the moments of a run at which acknowledged writes may be lost.
//!
//! There are three: a call of `take_over`, the end of half the voters of `ephemeral` nodes, and a start on an empty or
//! restored disk that nothing within reach contradicts. A machine that is off or cut off is not within reach.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::LONG;
use crate::exemption::Exemption;
use crate::floor::allowance;
use crate::history::{Data, Fact, History, Phase};
use crate::plan::{Event, Plan};

/// Requests that end at `from` or later need not reflect the writes that began up to `until`.
pub(super) struct Loss {
    pub(super) exemption: Exemption,
    pub(super) from: u64,
    pub(super) until: u64,
    /// Whether a new cluster has met the old one. One of them then yields, with its writes.
    pub(super) has_two_clusters: bool,
    /// The machines with the keys of one of the two clusters, which the other has yet to meet.
    absent: BTreeSet<String>,
}

impl Loss {
    fn new(exemption: Exemption, times: Range<u64>, absent: BTreeSet<String>) -> Loss {
        Loss {
            exemption,
            from: times.start,
            until: times.end,
            has_two_clusters: false,
            absent,
        }
    }
}

#[derive(Default)]
struct Machine {
    /// When the process was started, if one is running.
    started: Option<u64>,
    cut_off_until: u64,
    disk: Disk,
    /// Whether the process has had the time to learn from others that there are keys.
    has_heard: bool,
    /// Whether its node has been a voter with this disk, however briefly.
    has_voted: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Disk {
    #[default]
    Empty,
    /// The disk was restored or left out of a take-over, and its node cannot know that it is outdated.
    Restored,
    /// Its node has missed a write, and knows that it may have.
    Behind,
    Current,
}

#[derive(Default)]
struct Broker {
    /// `None` while it is away.
    started: Option<u64>,
    /// Whether its retained messages tell of keys, and whether those in its backup do.
    has_sign: bool,
    backup_has_sign: bool,
}

struct Site<'a> {
    plan: &'a Plan,
    machines: BTreeMap<&'a str, Machine>,
    broker: Broker,
    has_keys: bool,
    losses: Vec<Loss>,
}

/// `shortfalls` are the times in which half of the voters' disks were gone.
pub(super) fn losses(plan: &Plan, history: &History, shortfalls: &[Range<u64>]) -> Vec<Loss> {
    let mut site = Site {
        plan,
        machines: BTreeMap::new(),
        broker: Broker {
            started: Some(0),
            ..Broker::default()
        },
        has_keys: false,
        losses: Vec::new(),
    };
    if plan.options.ephemeral {
        let loss =
            |it: &Range<u64>| Loss::new(Exemption::Ephemeral, it.start..it.start, BTreeSet::new());
        site.losses.extend(shortfalls.iter().map(loss));
    }
    let mut now = 0;
    for (at, fact) in &history.0 {
        if now < *at {
            site.pass(now..*at);
            now = *at;
        }
        site.apply(*at, fact);
    }
    site.losses
}

impl<'a> Site<'a> {
    fn apply(&mut self, at: u64, fact: &'a Fact) {
        match fact {
            Fact::Started { node, .. } => self.machine(node).started = Some(at),
            Fact::Down(node) => {
                let machine = self.machine(node);
                (machine.started, machine.has_heard) = (None, false);
            }
            Fact::CutOff { node, time } => {
                let machine = self.machine(node);
                machine.cut_off_until = machine.cut_off_until.max(at + time);
            }
            Fact::Disk { node, data } => self.on_disk(node, *data),
            Fact::Voters { node, voters } => self.machine(node).has_voted |= voters.contains(node),
            Fact::BrokerDown(data) => self.on_broker_down(*data),
            Fact::BrokerUp => drop(self.broker.started.get_or_insert(at)),
            Fact::Phase {
                phase: Phase::Event(Event::Backup),
                ..
            } => self.broker.backup_has_sign = self.broker.has_sign,
            Fact::TakeOver(node) => self.on_take_over(node, at),
            Fact::TookOver { .. } => {
                let mut calls = self.losses.iter_mut();
                if let Some(loss) = calls.rfind(|it| it.exemption == Exemption::TakeOver)
                    && !loss.has_two_clusters
                {
                    loss.until = at;
                }
            }
            fact if fact.proves_keys(self.plan) => self.on_write(at),
            _ => {}
        }
    }

    fn on_disk(&mut self, node: &'a str, data: Data) {
        self.machine(node).disk = match data {
            Data::Kept => return,
            Data::Empty => Disk::Empty,
            Data::Restored => Disk::Restored,
        };
        self.machine(node).has_voted = false;
        for loss in self.losses.iter_mut().filter(|_| data == Data::Empty) {
            loss.absent.remove(node);
        }
    }

    fn on_broker_down(&mut self, data: Data) {
        self.broker.started = None;
        self.broker.has_sign = match data {
            Data::Kept => self.broker.has_sign,
            Data::Empty => false,
            Data::Restored => self.broker.backup_has_sign,
        };
    }

    fn on_take_over(&mut self, node: &'a str, at: u64) {
        let absent = match self.machine(node).disk {
            Disk::Empty => self.old_cluster(at),
            _ => BTreeSet::new(),
        };
        // A majority that is left out can go on by itself, and cannot know that it is outdated.
        let left_out = self.absent(at);
        for (name, machine) in self.machines.iter_mut().filter(|_| left_out.len() > 1) {
            if left_out.contains(*name) {
                machine.disk = Disk::Restored;
            }
        }
        // The call ends within this time, unless its process does.
        let times = at..at + LONG;
        let loss = Loss::new(Exemption::TakeOver, times, absent);
        self.losses.push(loss);
    }

    fn on_write(&mut self, at: u64) {
        self.has_keys = true;
        let settled = self.settled(at);
        for (name, machine) in &mut self.machines {
            if settled.contains(name) {
                machine.disk = Disk::Current;
            } else if machine.disk == Disk::Current {
                machine.disk = Disk::Behind;
            }
        }
    }

    /// Accounts for a time in which nothing has happened.
    fn pass(&mut self, time: Range<u64>) {
        let connected = self.connected(time.start, 0);
        let any = |test: fn(&Machine) -> bool| connected.iter().any(|it| test(&self.machines[it]));
        let has_sign = self.broker.has_sign || any(|it| it.disk != Disk::Empty || it.has_heard);
        let is_unaware = any(|it| it.disk == Disk::Empty) && !has_sign
            || any(|it| it.disk == Disk::Restored) && !any(|it| it.disk == Disk::Current);
        if self.has_keys && is_unaware {
            let absent = self.old_cluster(time.start);
            let loss = Loss::new(Exemption::NoCopyOrSign, time.start..time.start, absent);
            self.losses.push(loss);
        }

        let settled = self.settled(time.start);
        for name in &settled {
            let machine = self.machine(name);
            machine.has_heard |= has_sign;
            let announces = machine.disk != Disk::Empty;
            self.broker.has_sign |= announces && !self.plan.broker.retains_nothing;
        }
        let away = self.absent(time.start);
        for loss in &mut self.losses {
            if connected.iter().any(|it| loss.absent.contains(*it)) {
                (loss.until, loss.has_two_clusters) = (time.end + LONG, true);
                // A cluster that runs while the other one is away has met nobody.
                if settled.iter().any(|it| loss.absent.contains(*it))
                    && connected.iter().all(|it| loss.absent.contains(*it))
                {
                    loss.absent.extend(away.iter().cloned());
                }
                loss.absent.retain(|it| !settled.contains(&it.as_str()));
            }
        }
    }

    /// Returns the machines with keys that are out of reach.
    fn absent(&self, at: u64) -> BTreeSet<String> {
        let connected = self.connected(at, 0);
        let machines = self.machines.iter();
        let absent =
            machines.filter(|(name, it)| it.disk != Disk::Empty && !connected.contains(name));
        absent.map(|(name, _)| (*name).to_owned()).collect()
    }

    /// Returns the absent machines, and the voters that are off. Those have the log, even if they have seen no write.
    fn old_cluster(&self, at: u64) -> BTreeSet<String> {
        let is_away = |it: &Machine| it.has_voted && it.started.is_none();
        let voters = self.machines.iter().filter(|(_, it)| is_away(it));
        let voters = voters.map(|(name, _)| (*name).to_owned());
        voters.chain(self.absent(at)).collect()
    }

    /// Returns the machines that have been able to reach the broker for long enough to be up to date.
    fn settled(&self, at: u64) -> Vec<&'a str> {
        self.connected(at, 3 * allowance(self.plan))
    }

    /// Returns the machines that have been able to reach the broker for at least `time`.
    fn connected(&self, at: u64, time: u64) -> Vec<&'a str> {
        let since =
            |it: &Machine| Some(it.started?.max(self.broker.started?).max(it.cut_off_until));
        let machines = self.machines.iter();
        let connected =
            machines.filter(|(_, it)| since(it).is_some_and(|since| since + time <= at));
        connected.map(|(name, _)| *name).collect()
    }

    fn machine(&mut self, name: &'a str) -> &mut Machine {
        self.machines.entry(name).or_default()
    }
}
