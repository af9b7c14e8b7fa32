//! A service on a pair, and the judge that no fault of the standby alone interrupts it, nor one of the broker alone where
//! the machines have a direct path.
//!
//! The claim is timed as under the failover time that gives the simulator's election timeout of a second.

use replica::{
    Action, Answer, Input, KeyRange, LeaseId, Metric, Name, Operation, RequestError, Store, Token,
    Transaction, Transfer, Write,
};

use crate::broker::Retained;
use crate::check::Checker;
use crate::event::{MS, Micros, SECOND};
use crate::faults::Fault;
use crate::node::{Death, REQUEST_TIMEOUT};
use crate::world::World;

/// The claim's time to live, how often it is renewed, and how long before its end the program has to be stopped.
const TTL: Micros = 2_500 * MS;
const RENEW_EVERY: Micros = TTL / 6;
const STOPPING: Micros = 730 * MS;

/// How often the holder looks at its claim.
const TURN: Micros = 5 * MS;

/// Within this both nodes vote again and the lead is with the service. Transfers are 10 s apart, and a peer's slow
/// answers are remembered for as long.
const WHOLE_BOUND: Micros = 60 * SECOND;

const CLAIM: &str = "_/election/service/holder";

/// The holder's requests have tokens from here on.
const FIRST_TOKEN: u64 = u64::MAX / 2;

/// The program that holds the claim.
#[derive(Debug, Default)]
pub(crate) struct Holder {
    host: usize,
    lease: Option<LeaseId>,
    /// When the last confirmed renewal was asked for.
    renewed_at: Micros,
    asked: Option<(Token, Micros)>,
    requests: u64,
    /// What it is to survive.
    trial: Option<Trial>,
}

/// What goes wrong beside a healthy service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trial {
    StandbyLosesPower,
    StandbyCrashes,
    StandbyReboots,
    StandbyFreezes,
    StandbyIsCutOff,
    StandbyIsMute,
    StandbyIsDeaf,
    StandbyStalls,
    StandbyFades,
    StandbyDiskIsSlow,
    StandbyDiskHangs,
    /// The active machine's own link stalls, too briefly for its peer to miss it.
    ActiveStalls,
    BrokerRestarts,
    BrokerHangs,
    ActiveLosesBroker,
    StandbyLosesBroker,
    DirectPathFails,
}

impl Trial {
    const OF_ANY_PAIR: [Trial; 12] = [
        Trial::StandbyLosesPower,
        Trial::StandbyCrashes,
        Trial::StandbyReboots,
        Trial::StandbyFreezes,
        Trial::StandbyIsCutOff,
        Trial::StandbyIsMute,
        Trial::StandbyIsDeaf,
        Trial::StandbyStalls,
        Trial::StandbyFades,
        Trial::StandbyDiskIsSlow,
        Trial::StandbyDiskHangs,
        Trial::ActiveStalls,
    ];

    const WITH_DIRECT_PATH: [Trial; 5] = [
        Trial::BrokerRestarts,
        Trial::BrokerHangs,
        Trial::ActiveLosesBroker,
        Trial::StandbyLosesBroker,
        Trial::DirectPathFails,
    ];

    /// Whether the standby is healthy throughout, and so keeps its vote.
    fn spares_standby(self) -> bool {
        self == Trial::ActiveStalls || Trial::WITH_DIRECT_PATH.contains(&self)
    }
}

/// The number of services on a machine, as a node counts them.
pub(crate) fn count_services(store: &Store, machine: &Name) -> usize {
    let claims = store.key_values(&KeyRange::Key(CLAIM.into()));
    let is_here = |value: &[u8]| value == machine.as_str().as_bytes();
    claims.iter().filter(|claim| is_here(&claim.value)).count()
}

impl World {
    /// Starts a service on one machine of a ready pair, and tries a few faults beside it.
    pub(crate) fn try_standby(&mut self) {
        let active = *self.rng.pick(&self.voters()).expect("two");
        self.start_service(active);
        for _ in 0..4 {
            let trial = *self.rng.pick(&self.trials()).expect("some");
            let standby_leads = self.rng.chance(0.5);
            self.survive(trial, standby_leads);
        }
    }

    fn trials(&self) -> Vec<Trial> {
        let more = Trial::WITH_DIRECT_PATH.into_iter();
        let more = more.filter(|_| self.plan.profile.direct);
        Trial::OF_ANY_PAIR.into_iter().chain(more).collect()
    }

    fn start_service(&mut self, host: usize) {
        self.pair.holder.host = host;
        self.ask_as_holder(Operation::Write(Write::Grant { ttl_ms: TTL / MS }));
        self.run_until(self.now + 100 * MS);
        let lease = self.pair.holder.lease;
        assert!(lease.is_some(), "{}: no lease", Checker::Convergence);
        let put = Action::put_with(CLAIM, self.hosts[host].name.to_string(), lease);
        let claim = Write::Transaction(Transaction::of(vec![put]));
        self.ask_as_holder(Operation::Write(claim));
        self.hold(SECOND);
    }

    fn standby(&self) -> usize {
        self.voters().iter().sum::<usize>() - self.pair.holder.host
    }

    /// With `standby_leads`, the standby has the lead when the fault begins, as by a better metric. A fence needs the
    /// lead at the service, so there it is only given away for a moment.
    fn survive(&mut self, trial: Trial, standby_leads: bool) {
        let (active, standby) = (self.pair.holder.host, self.standby());
        let by_metric = standby_leads && !self.plan.profile.fences();
        for (host, metric) in [(active, f64::from(by_metric)), (standby, 0.0)] {
            self.arrive(host, Input::SetMetric(Metric::new(metric).expect("finite")));
        }
        self.await_whole(None);
        if standby_leads {
            let (to, from) = (Some(self.hosts[standby].name.to_string()), None);
            let transfer = Operation::Transfer(Transfer { to, from });
            self.arrive(
                standby,
                Input::request(Token(FIRST_TOKEN), transfer, REQUEST_TIMEOUT),
            );
            let until = self.now + REQUEST_TIMEOUT.as_micros() as Micros;
            self.hold(500 * MS);
            // A late transfer would give the standby the lead in the middle of the trial.
            while self.live_leader() != Some(standby) && self.now < until {
                self.hold(100 * MS);
            }
        }
        self.await_whole(Some(if by_metric { standby } else { active }));
        let phase = self.rng.below(SECOND);
        self.hold(phase);
        self.trace(standby, || format!("{trial:?}"));
        self.pair.holder.trial = Some(trial);
        self.departs = Some(standby);
        self.strike_beside_service(trial, active, standby);
        self.departs = None;
        for host in [active, standby] {
            self.heal(host, None);
        }
        self.resume(standby, self.hosts[standby].life);
        self.start(standby);
        self.await_whole(None);
        self.pair.holder.trial = None;
        self.happened("a service outlasts a fault beside it");
    }

    fn strike_beside_service(&mut self, trial: Trial, active: usize, standby: usize) {
        let lasts = self.rng.spread(300 * MS, 20 * SECOND);
        let directions = [(true, true), (true, false), (false, true)];
        let (up, down) = *self.rng.pick(&directions).expect("three");
        match trial {
            Trial::StandbyLosesPower => self.die(standby, Death::Host),
            Trial::StandbyCrashes => self.die(standby, Death::Process),
            Trial::StandbyReboots => {
                self.hosts[standby].leaves = true;
                self.arrive(standby, Input::Leave);
            }
            Trial::StandbyFreezes => self.pause(standby, lasts),
            Trial::StandbyIsCutOff => self.cut_off(standby, true, true, Fault::Cut.name()),
            Trial::StandbyIsMute => self.cut_off(standby, true, false, Fault::CutUp.name()),
            Trial::StandbyIsDeaf => self.cut_off(standby, false, true, Fault::CutDown.name()),
            Trial::StandbyStalls => return self.stall(standby, 1_500 * MS),
            Trial::ActiveStalls => return self.stall(active, 550 * MS),
            Trial::StandbyFades => return self.fade(standby),
            Trial::StandbyDiskIsSlow => return self.slow_disk(standby, 2 * SECOND),
            Trial::StandbyDiskHangs => return self.slow_disk(standby, 25 * SECOND),
            Trial::BrokerRestarts => drop(self.kill_broker(0, Retained::AsSaved, lasts)),
            Trial::BrokerHangs => drop(self.stop_broker(0, lasts)),
            Trial::ActiveLosesBroker => self.cut_brokers(active, up, down, Fault::CutPath.name()),
            Trial::StandbyLosesBroker => self.cut_brokers(standby, up, down, Fault::CutPath.name()),
            Trial::DirectPathFails => self.cut_direct_path(active, up, down),
        }
        self.hold(lasts);
    }

    /// A loose cable. No stall ends a session, nor does the keep-alive of an earlier cut.
    fn stall(&mut self, host: usize, longest: Micros) {
        self.hold(2 * self.plan.profile.keep_alive);
        for _ in 0..8 {
            let stall = self.rng.between(longest / 2, longest);
            let pause = self.rng.between(100 * MS, SECOND);
            for link in &mut self.hosts[host].links {
                link.cut(true, true, Fault::Cut.name());
            }
            self.cut_direct_path(host, true, true);
            self.hold(stall);
            self.heal(host, None);
            self.hold(pause);
        }
    }

    /// Each message to the host takes longer and longer.
    fn fade(&mut self, host: usize) {
        let step = self.rng.between(20 * MS, 300 * MS);
        for delay in (1..=20).map(|steps| steps * step).chain([0]) {
            let links = &mut self.hosts[host].links;
            links.iter_mut().for_each(|link| link.slow = delay);
            self.slow_down_direct_path(host, delay);
            self.hold(SECOND);
        }
    }

    fn slow_disk(&mut self, host: usize, latency: Micros) {
        self.hosts[host].slow_down_disk(latency);
        self.hold(15 * SECOND);
        self.hosts[host].disk_latency = MS;
        self.hold(latency * 3 / 2);
    }

    fn await_whole(&mut self, leader: Option<usize>) {
        let until = self.now + WHOLE_BOUND;
        let mut since = self.now;
        while self.now < since + SECOND {
            // On a slow link a node may take longer to leave than its trial lasts.
            let is_leaving = self.hosts[self.standby()].leaves;
            let has_other_leader = leader.is_some_and(|host| self.live_leader() != Some(host));
            if !self.is_pair_ready() || is_leaving || has_other_leader {
                since = self.now;
            }
            assert!(
                self.now < until,
                "{}: {WHOLE_BOUND} us after {:?} the pair is not whole under the leader {leader:?}",
                Checker::Convergence,
                self.pair.holder.trial
            );
            self.hold(100 * MS);
        }
    }

    /// Lets time pass while the holder renews its claim, and judges that nothing disturbs it.
    fn hold(&mut self, time: Micros) {
        let (end, standby) = (self.now + time, self.standby());
        while self.now < end {
            self.run_until(end.min(self.now + TURN));
            let holder = &self.pair.holder;
            let (active, trial) = (holder.host, holder.trial);
            let broken = |what: &str| panic!("{}: {what} by {trial:?}", Checker::Undisturbed);
            if self.now + STOPPING >= holder.renewed_at + TTL {
                broken("the service is interrupted");
            }
            if self.has_gone_alone(standby) {
                broken("the active machine loses its vote");
            }
            let is_left = self.has_gone_alone(active) || self.hosts[standby].process.is_none();
            if is_left && trial.is_some_and(Trial::spares_standby) {
                broken("a healthy standby loses its vote");
            }
            let is_due = holder.asked.is_none() && self.now >= holder.renewed_at + RENEW_EVERY;
            if let Some(lease) = holder.lease.filter(|_| is_due) {
                self.ask_as_holder(Operation::KeepAlive(lease));
            }
        }
    }

    fn ask_as_holder(&mut self, operation: Operation) {
        let holder = &mut self.pair.holder;
        holder.requests += 1;
        let (host, token) = (holder.host, Token(FIRST_TOKEN + holder.requests));
        holder.asked = Some((token, self.now));
        self.arrive(host, Input::request(token, operation, REQUEST_TIMEOUT));
    }
}

impl Holder {
    pub(crate) fn is_on_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// Takes the end of a request, if it is the holder's.
    pub(crate) fn on_answer(&mut self, token: Token, result: &Result<Answer, RequestError>) {
        let asked = self.asked.take_if(|(asked, _)| *asked == token);
        if let (Some((_, at)), Ok(Answer::Granted(granted))) = (asked, result) {
            (self.lease, self.renewed_at) = (Some(granted.lease), at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ready pair in calm weather, with a service on the first machine.
    fn pair(settings: &str) -> World {
        let plan = format!(
            "seed 1\nvoters 2\nclients 0\nhas_programs true\nfollows_link true\noperation_every 0.500000\n{settings}"
        );
        let mut world = World::new(plan.parse().expect("a plan"), false);
        world.calm();
        world.run_until(15 * SECOND);
        world.start_service(0);
        world
    }

    fn survives_all(settings: &str) {
        let mut world = pair(settings);
        for trial in testsize::sample(1, world.trials()) {
            world.survive(trial, false);
            world.survive(trial, true);
        }
    }

    fn times(world: &World, what: &str) -> u64 {
        world.tally.get(what).map_or(0, |tally| tally.fired)
    }

    #[test]
    fn no_fault_of_the_standby_interrupts_a_service() {
        survives_all("tiebreaker 1");
    }

    #[test]
    fn no_fault_of_the_standby_interrupts_a_service_with_lease_reads() {
        survives_all("tiebreaker 1\nlease_reads true");
    }

    #[test]
    fn no_fault_of_the_standby_interrupts_a_service_with_a_fence() {
        survives_all("tiebreaker 2");
    }

    #[test]
    fn with_a_direct_path_no_fault_of_the_broker_does_either() {
        survives_all("tiebreaker 1\ndirect true");
    }

    #[test]
    fn with_a_direct_path_and_a_fence_no_fault_of_the_broker_does_either() {
        survives_all("tiebreaker 2\ndirect true");
    }

    #[test]
    fn a_standby_that_stays_slow_stays_without_a_vote() {
        let mut world = pair("tiebreaker 1");
        world.await_whole(Some(0));
        world.hosts[1].links[0].slow = 700 * MS;
        world.hold(60 * SECOND);
        assert_eq!(times(&world, "a node of a pair goes on alone"), 1);
        world.hosts[1].links[0].slow = 0;
        world.await_whole(Some(0));
    }

    #[test]
    fn a_drop_shorter_than_an_election_timeout_switches_no_machine_off() {
        let mut world = pair("tiebreaker 2");
        for host in [0, 1].repeat(5) {
            world.await_whole(Some(0));
            // As long again passes until TCP repeats what was lost.
            world.cut_off(host, true, true, Fault::Cut.name());
            world.hold(1_600 * MS);
            world.heal(host, None);
        }
        assert_eq!(times(&world, "a fence command begins"), 0);
    }

    #[test]
    fn a_fence_command_that_has_not_acted_is_cancelled_when_the_peer_answers() {
        let mut world = pair("tiebreaker 2");
        world.await_whole(Some(0));
        world.pair.switch_lag = 3 * SECOND;
        world.cut_off(1, true, true, Fault::Cut.name());
        while times(&world, "a fence command begins") == 0 {
            world.hold(10 * MS);
        }
        world.heal(1, None);
        world.hold(10 * SECOND);
        assert_eq!(times(&world, "a running machine is fenced"), 0);
        assert!(world.is_pair_ready());
    }
}
