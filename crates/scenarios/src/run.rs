//! Carries a plan out on virtual time, and records its history.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_over_mqtt::kv::KeyRange;
use raft_over_mqtt::testing::{BrokerImage, Link};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use crate::floor::{keep_alive, longest_lease};
use crate::history::{Data, Fact, History, Phase, Recorder};
use crate::plan::{Event, Plan, Target};
use crate::program::{COUNTERS, Surroundings};
use crate::sensor::{Kind, Sensor};
use crate::site::Site;
use crate::timeline::Timeline;

/// How often a reading is published, and the logs are collected. All times are in milliseconds.
pub(crate) const TICK: u64 = 1_000;

const PROBE_INTERVAL: u64 = 4 * TICK;

/// How long a supervisor waits before it restarts a program.
pub(crate) const RESTART_DELAY: u64 = 500;

/// The pause between two nodes of a rollout, as the manual advises it.
const ROLLOUT_PAUSE: u64 = 15_000;

/// How long a node takes at most to stop, and its successor to connect.
const START_TIME: u64 = 8_000;

/// How long a site must be well before the next event, at least.
const CALM: u64 = 8_000;

/// How long a site gets to recover between two events.
const RECOVERY: u64 = 90_000;

/// How long it gets at the end. The manual allows five minutes for a back-off, and ten for the verdict after a loss.
const FINAL_RECOVERY: u64 = 720_000;

/// A time in which a probe begins and ends.
const LAST_PROBE: u64 = 8_000;

/// How long a run goes on without any work.
const GIVE_UP: u64 = 180_000;

/// How long the keys must have failed before a program calls `take_over`. One call takes less.
const TAKE_OVER_AFTER: u64 = 35_000;

/// Something that is scheduled to happen.
enum Action {
    Start(usize),
    /// Starts a machine under a new name.
    StartAnew(usize),
    CutPower {
        index: usize,
        down: u64,
    },
    RemoveCopy {
        copy: usize,
        original: usize,
    },
    Resume(Link),
    StartBroker,
    RestoreBridge,
    EndOutage,
    Expire(Range<u64>),
    /// Stops one machine of a rollout. Its successor starts when it has exited.
    Roll {
        index: usize,
        new_name: bool,
        failover: Option<u64>,
    },
    /// Starts the successor of one machine of a rollout, which is stopped after a pause.
    Surge {
        index: usize,
        failover: Option<u64>,
    },
    Retire(usize),
}

struct Run<'a> {
    plan: &'a Plan,
    site: Site,
    around: Surroundings,
    exits: UnboundedReceiver<String>,
    /// The actions by their time and a serial number. Restarts by a supervisor are no faults, and are kept apart.
    agenda: BTreeMap<(u64, usize), Action>,
    restarts: BTreeMap<usize, (u64, Action)>,
    scheduled: usize,
    /// For each machine in a rollout, the action that starts its successor once it has exited.
    successors: BTreeMap<usize, Action>,
    /// `None` while the broker is away, before a consumer has started, and for work that is no consumer.
    sensor: Option<Sensor>,
    broker_backup: Option<BrokerImage>,
    published: u64,
    next_tick: u64,
}

/// Must be called on a runtime whose clock is paused.
pub(crate) async fn run(plan: &Plan) -> History {
    let (sender, exits) = unbounded_channel();
    let around = Surroundings {
        recorder: Recorder::new(),
        has_outage: Default::default(),
        is_new_version: Default::default(),
        terminated: Default::default(),
        exits: sender,
    };
    let mut run = Run {
        plan,
        site: Site::new(plan, around.clone()),
        around,
        exits,
        agenda: BTreeMap::new(),
        restarts: BTreeMap::new(),
        scheduled: 0,
        successors: BTreeMap::new(),
        sensor: None,
        broker_backup: None,
        published: 0,
        next_tick: TICK,
    };
    run.start().await;
    for step in &plan.steps {
        let is_well = match step.after {
            Some(delay) => {
                run.pass(delay).await;
                false
            }
            None => run.recover(RECOVERY).await,
        };
        run.begin(Phase::Event(step.event), is_well);
        run.strike(step.event).await;
    }
    let is_well = run.recover(FINAL_RECOVERY).await;
    run.stop(is_well).await;
    run.around.recorder.history().clone()
}

impl Run<'_> {
    async fn start(&mut self) {
        self.begin(Phase::Start, true);
        for index in 0..self.site.machines.len() {
            self.site.start(index).await;
        }
        self.record(Fact::FaultsEnded);
        if let Some(sensor) = self.connect_sensor().await {
            sensor.retain_setting().await;
            self.site.cluster.wait_for_consumer("meter").await;
            self.sensor = Some(sensor);
        }
    }

    /// Returns `None` for work that is no consumer.
    async fn connect_sensor(&self) -> Option<Sensor> {
        let (consumer, recorder) = (self.plan.consumer()?, self.around.recorder.clone());
        Some(Sensor::connect(self.site.cluster.url(), consumer, recorder).await)
    }

    async fn stop(&mut self, mut is_well: bool) {
        if self.plan.consumer().is_some_and(|it| it.ignores_letters) {
            // Only a probe shows that the last dead letter was counted.
            self.pass(LAST_PROBE).await;
        }
        self.sensor = None;
        if is_well && self.plan.consumer().is_some_and(|it| it.count.is_some()) {
            // The last messages have yet to be committed.
            is_well = self.recover(FINAL_RECOVERY).await;
            self.count().await;
        }
        self.begin(Phase::Stop, is_well);
        for machine in &self.site.machines {
            if let Some(node) = &machine.node {
                self.around.terminated.send_replace(machine.name.clone());
                let _ = node.shutdown().await;
            }
        }
        self.site.collect_logs();
    }

    async fn count(&self) {
        let Some(node) = &self.site.machines[self.site.leader()].node else {
            return;
        };
        if let Ok(reading) = node.kv().list(KeyRange::Prefix(COUNTERS.into())).await {
            let number = |value: &[u8]| str::from_utf8(value).ok()?.parse::<u64>().ok();
            let counters = reading.pairs.iter().filter_map(|it| number(&it.value));
            self.record(Fact::Counted(counters.sum()));
        }
    }

    fn begin(&self, phase: Phase, is_well: bool) {
        self.record(Fact::Phase { phase, is_well });
        let leader = &self.site.machines[self.site.leader()].node;
        if let Some(lease) = leader.as_ref().and_then(|it| it.status().lease) {
            self.record(Fact::Lease(lease.as_millis() as u64));
        }
    }

    async fn strike(&mut self, event: Event) {
        match event {
            Event::Crash { target, down } | Event::Replace { target, down } => {
                for index in self.site.choose(target) {
                    self.site.kill(index);
                    self.restarts.remove(&index);
                    match event {
                        Event::Crash { .. } => self.schedule(down, Action::Start(index)),
                        _ => {
                            self.site.put_aside(index);
                            self.schedule(down, Action::StartAnew(index));
                        }
                    }
                }
            }
            Event::PowerCut { target, down } => {
                for index in self.site.choose(target) {
                    self.cut_power(index, down);
                }
            }
            Event::PowerCutInWrite {
                target,
                stall,
                down,
            } => {
                for index in self.site.choose(target) {
                    let machine = &self.site.machines[index];
                    if machine.node.is_some() {
                        self.site.cluster.stall_disk(&machine.name);
                    }
                    self.schedule(stall, Action::CutPower { index, down });
                }
            }
            Event::LoseDisk { target, down } => self.change_disks(target, down, Site::wipe),
            Event::Restore { target, down } => self.change_disks(target, down, Site::restore),
            Event::Return => self.site.bring_back().await,
            Event::Backup => {
                self.site.back_up();
                self.broker_backup = Some(self.site.cluster.save_broker());
            }
            Event::Copy { target, time } => {
                for original in self.site.choose(target) {
                    if let Some(copy) = self.site.copy(original) {
                        self.site.start(copy).await;
                        self.schedule(time, Action::RemoveCopy { copy, original });
                    }
                }
            }
            Event::Reset { target } => self
                .site
                .choose(target)
                .iter()
                .for_each(|it| self.link(*it).reset()),
            Event::Silence { target } => {
                for index in self.site.choose(target) {
                    self.link(index).go_silent();
                    self.record_cut_off(index, 2 * keep_alive(self.plan));
                }
            }
            Event::Stall { target, time } => {
                for index in self.site.choose(target) {
                    self.link(index).stall();
                    self.record_cut_off(index, time);
                    self.schedule(time, Action::Resume(self.link(index)));
                }
            }
            Event::BrokerAway { time, keeps_data } => {
                let data = if keeps_data { Data::Kept } else { Data::Empty };
                self.stop_broker(data, time).await;
            }
            Event::BridgeCut { time } => {
                self.site.cluster.set_bridge_cut(true);
                self.schedule(time, Action::RestoreBridge);
            }
            Event::BrokerRestored { time } => self.stop_broker(Data::Restored, time).await,
            Event::Rollout {
                new_names,
                surges,
                failover,
            } => {
                self.around.is_new_version.store(true, Ordering::Relaxed);
                // A new process of `replicas` backs no leader until the longest lease has passed.
                let unbacked = u64::from(self.plan.options.replicas) * longest_lease(self.plan);
                let pause = ROLLOUT_PAUSE.max(unbacked + START_TIME);
                for index in 0..self.plan.round_trips.len() {
                    let action = match surges {
                        true => Action::Surge { index, failover },
                        false => Action::Roll {
                            index,
                            new_name: new_names,
                            failover,
                        },
                    };
                    self.schedule(index as u64 * pause, action);
                }
            }
            Event::Backlog {
                messages,
                bytes,
                expiry_seconds,
            } => {
                let numbers = self
                    .publish(messages, Kind::Good, bytes, expiry_seconds)
                    .await;
                if let Some(seconds) = expiry_seconds {
                    self.schedule(u64::from(seconds) * 1_000, Action::Expire(numbers));
                }
            }
            Event::Poison { crashes } => {
                let kind = if crashes { Kind::Crashes } else { Kind::Fails };
                self.publish(1, kind, 0, None).await;
            }
            Event::Outage { time } => {
                self.around.has_outage.store(true, Ordering::Relaxed);
                self.schedule(time, Action::EndOutage);
            }
        }
        if self.agenda.is_empty() {
            self.record(Fact::FaultsEnded);
        }
    }

    fn cut_power(&mut self, index: usize, down: u64) {
        self.site.cut_power(index);
        self.restarts.remove(&index);
        self.schedule(down, Action::Start(index));
    }

    /// Kills processes, and changes their disks. They stay down for `down`, even if they were due to start sooner.
    fn change_disks(&mut self, target: Target, down: u64, change: fn(&mut Site, usize)) {
        for index in self.site.choose(target) {
            self.site.kill(index);
            change(&mut self.site, index);
            self.restarts.remove(&index);
            self.agenda
                .retain(|_, it| !matches!(it, Action::Start(due) if *due == index));
            self.schedule(down, Action::Start(index));
        }
    }

    async fn stop_broker(&mut self, data: Data, time: u64) {
        self.sensor = None;
        let cluster = &mut self.site.cluster;
        match (data, &self.broker_backup) {
            (Data::Kept, _) => cluster.stop_broker_keeping_data().await,
            (Data::Restored, Some(image)) => cluster.restore_broker(image),
            (Data::Restored, None) | (Data::Empty, _) => cluster.stop_broker().await,
        }
        self.record(Fact::BrokerDown(data));
        self.schedule(time, Action::StartBroker);
    }

    fn record_cut_off(&self, index: usize, time: u64) {
        let node = self.site.machines[index].name.clone();
        self.record(Fact::CutOff { node, time });
    }

    /// Whether the keys have long failed although the network works, so that the missing nodes must be off.
    fn needs_take_over(&self) -> bool {
        let (now, history) = (self.now(), self.around.recorder.history());
        let mut recent = (history.0.iter().rev()).take_while(|(at, _)| now < at + TAKE_OVER_AFTER);
        let is_news = |fact: &Fact| {
            matches!(
                fact,
                Fact::Wrote { .. } | Fact::TakeOver(_) | Fact::Started { .. }
            )
        };
        let ends_outage = |it: &Action| matches!(it, Action::Resume(_) | Action::StartBroker);
        !recent.any(|(_, fact)| is_news(fact)) && !self.agenda.values().any(ends_outage)
    }

    async fn act(&mut self, action: Action) {
        match action {
            Action::Start(index) => self.site.start(index).await,
            Action::StartAnew(index) => {
                if self.site.machines[index].node.is_none() {
                    self.link(index).resume();
                    self.record(Fact::Removed(self.site.machines[index].name.clone()));
                    self.site.rename(index);
                    self.site.start(index).await;
                }
            }
            Action::CutPower { index, down } => self.cut_power(index, down),
            Action::RemoveCopy { copy, original } => self.site.remove_copy(copy, original),
            Action::Resume(link) => link.resume(),
            Action::StartBroker => {
                self.record(Fact::BrokerUp);
                self.site.cluster.start_broker().await;
                if self.sensor.is_none() {
                    self.sensor = self.connect_sensor().await;
                }
            }
            Action::RestoreBridge => self.site.cluster.set_bridge_cut(false),
            Action::EndOutage => self.around.has_outage.store(false, Ordering::Relaxed),
            Action::Expire(numbers) => self.record(Fact::Expired(numbers)),
            Action::Roll {
                index,
                new_name,
                failover,
            } => {
                self.site.machines[index].options.failover = failover;
                if new_name {
                    self.successors.insert(index, Action::StartAnew(index));
                }
                self.site.terminate(index);
            }
            Action::Surge { index, failover } => {
                self.successors.remove(&index);
                let old = self.site.displace(index);
                self.site.machines[index].options.failover = failover;
                self.site.start(index).await;
                self.schedule(ROLLOUT_PAUSE, Action::Retire(old));
            }
            Action::Retire(index) => self.site.retire(index),
        }
    }

    /// Plays the supervisor of a program that has exited.
    fn on_exit(&mut self, name: &str) {
        let mut machines = self.site.machines.iter();
        if let Some(index) = machines.position(|it| it.name == name && it.node.is_some()) {
            self.site.kill(index);
            let restart = self
                .successors
                .remove(&index)
                .unwrap_or(Action::Start(index));
            self.restarts
                .insert(index, (self.now() + RESTART_DELAY, restart));
        }
    }

    /// Lets time pass, and does what is due in it.
    async fn pass(&mut self, time: u64) {
        let end = self.now() + time;
        loop {
            self.do_what_is_due().await;
            if self.now() >= end {
                return;
            }
            let actions = self.agenda.keys().map(|(at, _)| *at);
            let restarts = self.restarts.values().map(|(at, _)| *at);
            let next = actions
                .chain(restarts)
                .fold(end.min(self.next_tick), u64::min);
            let pause = Duration::from_millis(next.saturating_sub(self.now()));
            if let Ok(Some(name)) = timeout(pause, self.exits.recv()).await {
                self.on_exit(&name);
            }
        }
    }

    async fn do_what_is_due(&mut self) {
        let now = self.now();
        while let Some(entry) = self.agenda.first_entry().filter(|it| it.key().0 <= now) {
            let action = entry.remove();
            self.act(action).await;
            if self.agenda.is_empty() {
                self.record(Fact::FaultsEnded);
            }
        }
        let due: Vec<_> = self
            .restarts
            .extract_if(.., |_, (at, _)| *at <= now)
            .collect();
        for (_, (_, restart)) in due {
            self.act(restart).await;
        }
        if self.next_tick <= now {
            let tick = now / TICK;
            self.next_tick = (tick + 1) * TICK;
            if (tick * TICK).is_multiple_of(self.plan.reading_interval()) {
                self.publish(1, Kind::Good, 0, None).await;
            }
            self.site.collect_logs();
            if (tick * TICK).is_multiple_of(PROBE_INTERVAL) {
                let turn = (tick * TICK / PROBE_INTERVAL) as usize;
                self.site.probe(turn % self.plan.round_trips.len());
                if self.plan.counter.is_some_and(|it| it.takes_over) && self.needs_take_over() {
                    self.site.take_over();
                }
            }
        }
    }

    /// Waits until the faults have ended and the site has been well for a while. Returns false if it does not recover.
    async fn recover(&mut self, timeout: u64) -> bool {
        while !self.agenda.is_empty() {
            self.pass(TICK).await;
        }
        // A fault may show only when the lease ends.
        let (since, calm) = (self.now(), CALM.max(longest_lease(self.plan) + 2 * TICK));
        loop {
            self.pass(PROBE_INTERVAL).await;
            let (timeline, now) = (
                Timeline::of(self.plan, &self.around.recorder.history()),
                self.now(),
            );
            if timeline
                .well_since()
                .is_some_and(|well| well.max(since) + calm <= now)
            {
                return true;
            }
            let is_dead = timeline
                .stopped_since()
                .or(timeline.keys_failing_since())
                .is_some_and(|it| it.max(since) + GIVE_UP <= now);
            if is_dead || since + timeout <= now {
                return false;
            }
        }
    }

    /// Publishes readings unless the broker is away, and returns their numbers.
    async fn publish(
        &mut self,
        count: u64,
        kind: Kind,
        bytes: usize,
        expiry_seconds: Option<u32>,
    ) -> Range<u64> {
        let first = self.published + 1;
        if let Some(sensor) = &self.sensor {
            self.published += count;
            sensor
                .publish(first..first + count, kind, bytes, expiry_seconds)
                .await;
        }
        first..self.published + 1
    }

    fn schedule(&mut self, delay: u64, action: Action) {
        self.scheduled += 1;
        self.agenda
            .insert((self.now() + delay, self.scheduled), action);
    }

    fn link(&self, index: usize) -> Link {
        self.site.cluster.link(&self.site.machines[index].name)
    }

    fn record(&self, fact: Fact) {
        self.around.recorder.record(fact);
    }

    fn now(&self) -> u64 {
        self.around.recorder.now()
    }
}
