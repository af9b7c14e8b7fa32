//! Stories of candidates on one queue, in virtual time. Every write is seen by all at once; the simulator delays them.

use bytes::Bytes;
use replica::{KeyEvent, KeyValue};

use super::*;
use crate::{ServiceKey, ServiceKeys, ServiceOrder, ServiceState, ServiceStatus};

mod changes;
mod conditions;
mod crash_loops;
mod evidence;
mod files;
mod late_records;
mod maintenance;
mod outage;

const NAME: &str = "s";
const SECOND: Duration = Duration::from_secs(1);

struct Machine {
    placement: Placement,
    lease: LeaseId,
    seat: Seat,
}

#[derive(Default)]
struct Plant {
    keys: ServiceKeys,
    revision: u64,
    now: Time,
    machines: BTreeMap<&'static str, Machine>,
    /// The machines that have started, in order.
    starts: String,
}

fn entry(lease: LeaseId) -> Bytes {
    format!("_/election/{NAME}/{lease}").into()
}

impl Plant {
    /// Machines with default settings, of which the first holds the service.
    fn of(names: &[&'static str]) -> Plant {
        let mut plant = Plant::default();
        names.iter().for_each(|name| plant.boot(name, |_| {}));
        plant.run(SETTLE);
        plant
    }

    fn put(&mut self, key: Bytes, value: &impl serde::Serialize, lease: LeaseId) -> u64 {
        self.put_bytes(key, serde_json::to_vec(value).unwrap().into(), lease)
    }

    fn put_bytes(&mut self, key: Bytes, value: Bytes, lease: LeaseId) -> u64 {
        self.revision += 1;
        let (created, modified, version) = (self.revision, self.revision, 1);
        self.keys.apply(KeyEvent::Put(KeyValue {
            key,
            value,
            created,
            modified,
            version,
            lease,
        }));
        self.revision
    }

    fn delete(&mut self, key: Bytes) {
        self.keys.apply(KeyEvent::Delete { key, revision: 0 });
    }

    fn boot(&mut self, name: &'static str, set: impl FnOnce(&mut Candidacy)) {
        let mut candidacy = Candidacy::new(name);
        set(&mut candidacy);
        self.put(
            ServiceKey::Machine(name).of(NAME),
            &candidacy.priority,
            LeaseId::NONE,
        );
        self.begin_session(name, Placement::new(candidacy));
        self.settle();
    }

    fn begin_session(&mut self, name: &'static str, mut placement: Placement) {
        placement.begin_session(self.now);
        self.revision += 1;
        let (lease, seat) = (LeaseId(self.revision), Seat::Outside);
        self.machines.insert(
            name,
            Machine {
                placement,
                lease,
                seat,
            },
        );
    }

    fn end_session(&mut self, name: &str) -> Placement {
        let machine = self.machines.remove(name).unwrap();
        self.delete(entry(machine.lease));
        self.delete(ServiceKey::Candidate(machine.lease).of(NAME));
        machine.placement
    }

    fn power_off(&mut self, name: &str) {
        self.end_session(name);
        self.settle();
    }

    fn order(&mut self, stopped: bool, target: Option<&str>) {
        let (target, blocked) = (target.map(str::to_owned), None);
        self.put(
            ServiceKey::Order.of(NAME),
            &ServiceOrder {
                stopped,
                blocked,
                target,
            },
            LeaseId::NONE,
        );
        self.settle();
    }

    fn tell(&mut self, name: &str, tell: impl FnOnce(&mut Placement, Time)) {
        tell(
            &mut self.machines.get_mut(name).unwrap().placement,
            self.now,
        );
        self.settle();
    }

    /// The program is started, if it has to be, and crashes after so long.
    fn crash(&mut self, name: &str, times: u32, after: Duration) {
        for _ in 0..times {
            self.tell(name, Placement::restarted);
            self.run(after);
            self.tell(name, |placement, now| placement.crashed("exit code 1", now));
        }
    }

    /// Lets time pass. Candidates look again only at their deadlines.
    fn run(&mut self, span: Duration) {
        let end = self.now + span;
        let next = |plant: &Plant| {
            plant
                .machines
                .values()
                .filter_map(|it| it.placement.deadline())
                .min()
        };
        while let Some(at) = next(self).filter(|at| *at <= end) {
            assert!(at > self.now, "a deadline that has passed");
            self.now = at;
            self.settle();
        }
        self.now = end;
    }

    /// More rounds than any story needs. The last ones must change nothing.
    fn settle(&mut self) {
        for round in 0..12 {
            for name in self.machines.keys().copied().collect::<Vec<_>>() {
                let decision = self.step(name);
                assert!(
                    round < 10 || decision == Decision::Stay,
                    "{name} never comes to rest"
                );
            }
        }
    }

    fn step(&mut self, name: &'static str) -> Decision {
        let view = self.keys.view(NAME);
        let mut machine = self.machines.remove(name).unwrap();
        let decision = machine.placement.step(&view, machine.seat, self.now);
        match (decision, machine.seat) {
            (Decision::Join, _) => {
                machine.seat = Seat::Waiting(self.put(entry(machine.lease), &0, machine.lease))
            }
            (Decision::Leave, _) => {
                self.delete(entry(machine.lease));
                machine.seat = Seat::Outside;
            }
            (Decision::Start, Seat::Waiting(token)) => {
                assert!(
                    !self
                        .machines
                        .values()
                        .any(|other| matches!(other.seat, Seat::Holding(_))),
                    "twice"
                );
                let start = machine.placement.start(&view, token, self.now, 0);
                self.put(ServiceKey::Start.of(NAME), &start, LeaseId::NONE);
                machine.seat = Seat::Holding(token);
                self.starts += name;
            }
            _ => {}
        }
        if let Some((drill, _)) = machine.placement.drill_write() {
            self.put(ServiceKey::Drill.of(NAME), &drill, LeaseId::NONE);
        }
        let key = ServiceKey::Candidate(machine.lease).of(NAME);
        let was_told = view
            .candidates
            .get(&machine.lease)
            .is_some_and(|it| it.leaving.is_some());
        self.put(key, &machine.placement.record(), machine.lease);
        self.machines.insert(name, machine);
        if was_told {
            let placement = self.end_session(name);
            self.begin_session(name, placement);
        }
        decision
    }

    fn status(&self) -> ServiceStatus {
        self.keys.view(NAME).status(NAME)
    }

    /// Runs a whole drill, and returns its result.
    fn drill(&mut self) -> String {
        let (drill, _) = crate::plan_drill(&self.keys.view(NAME), 0).unwrap();
        self.put(ServiceKey::Drill.of(NAME), &drill, LeaseId::NONE);
        self.settle();
        self.run(30 * SECOND);
        self.status().drill.unwrap().text
    }

    fn last_move(&self) -> String {
        self.status().last_move.unwrap().text
    }
}

fn preferred(failback: Option<Duration>) -> impl FnOnce(&mut Candidacy) {
    move |candidacy| (candidacy.priority, candidacy.failback) = (150, failback)
}

#[test]
fn the_best_standby_takes_over_and_equal_ones_in_their_order() {
    let mut plant = Plant::of(&["a", "c", "b"]);
    plant.power_off("a");
    plant.boot("d", preferred(None));
    plant.run(3_600 * SECOND);
    assert_eq!(plant.starts, "ac", "no failback by default");
    plant.power_off("c");
    assert_eq!(
        (&*plant.starts, &*plant.last_move()),
        ("acd", "c went down, hung or lost its connection")
    );
}

#[test]
fn failback_waits_until_the_machine_has_been_fit_without_a_break() {
    let mut plant = Plant::of(&["a"]);
    plant.boot("b", preferred(Some(30 * SECOND)));
    plant.boot("c", |candidacy| candidacy.failback = Some(SECOND));
    plant.run(20 * SECOND);
    plant.tell("b", |placement, _| placement.set_unfit(Some("no adapter")));
    plant.tell("b", |placement, _| placement.set_unfit(None));
    plant.run(29 * SECOND);
    assert_eq!(plant.starts, "a");
    plant.run(SECOND);
    assert_eq!(plant.starts, "ab");
}

#[test]
fn failback_waits_until_the_files_are_copied_again() {
    let mut plant = Plant::of(&["a"]);
    plant.tell("a", |placement, _| {
        placement.set_files_fault(Some("too large"))
    });
    plant.boot("b", preferred(Some(SECOND)));
    plant.run(60 * SECOND);
    assert_eq!(plant.starts, "a");
    plant.tell("a", |placement, _| placement.set_files_fault(None));
    assert_eq!(plant.starts, "ab");
}

#[test]
fn after_a_power_cut_the_first_machine_waits_a_moment_for_a_better_one() {
    let mut plant = Plant::of(&["a"]);
    plant.boot("b", preferred(None));
    ["b", "a"]
        .into_iter()
        .for_each(|name| plant.power_off(name));
    plant.boot("a", |_| {});
    plant.run(SECOND);
    plant.boot("b", preferred(None));
    ["a", "b"]
        .into_iter()
        .for_each(|name| plant.power_off(name));
    plant.boot("a", |_| {});
    plant.run(SETTLE);
    assert_eq!(plant.starts, "aba");
}

#[test]
fn three_crashes_in_a_row_give_way_but_not_three_that_are_far_apart() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.crash("a", 5, 70 * SECOND);
    assert_eq!(plant.starts, "a");
    plant.crash("a", 1, 2 * SECOND);
    plant.crash("a", 1, 4 * SECOND);
    assert_eq!(
        (&*plant.starts, &*plant.last_move()),
        ("ab", "it kept failing on a: exit code 1")
    );
}

#[test]
fn a_program_that_fails_everywhere_is_tried_on_each_machine_in_turn() {
    let mut plant = Plant::of(&["a", "b"]);
    let mut moves_at = Vec::new();
    while plant.now < Time(0) + 120 * SECOND {
        let (holder, starts) = (plant.status().machine.unwrap(), plant.starts.len());
        plant.crash(&holder, 1, SECOND);
        moves_at.extend((plant.starts.len() > starts).then_some(plant.now.0 / 1_000_000));
    }
    assert_eq!(moves_at, [5, 20, 35, 65, 95]);
    assert_eq!(plant.status().state, ServiceState::Failing);
}

#[test]
fn a_machine_that_failed_is_tried_again_once_the_program_has_worked_elsewhere_but_takes_nothing_back()
 {
    // Before and after its turn has come by time alone.
    for seconds in [10, 50] {
        let mut plant = Plant::default();
        plant.boot("a", preferred(Some(SECOND)));
        plant.boot("b", |_| {});
        plant.run(SETTLE);
        plant.tell("a", |placement, now| placement.unhealthy("no answer", now));
        plant.run(seconds * SECOND);
        assert_eq!(plant.starts, "ab");
        plant.crash("b", 3, Duration::ZERO);
        assert_eq!(plant.starts, "aba");
    }
}

#[test]
fn failures_of_earlier_outages_do_not_prolong_the_next() {
    let mut plant = Plant::default();
    plant.boot("a", preferred(Some(SECOND)));
    plant.boot("b", |_| {});
    plant.run(SETTLE);
    plant.crash("a", 3, Duration::ZERO);
    plant.run(65 * SECOND);
    plant.crash("a", 3, Duration::ZERO);
    plant.crash("b", 3, Duration::ZERO);
    plant.run(10 * SECOND);
    assert_eq!(plant.starts, "abab");
    plant.run(10 * SECOND);
    assert_eq!(plant.starts, "ababa");
}

#[test]
fn a_program_that_has_recovered_is_not_moved_to_a_standby_that_comes_later() {
    let mut plant = Plant::of(&["a"]);
    plant.crash("a", 3, Duration::ZERO);
    plant.tell("a", Placement::restarted);
    plant.boot("b", |_| {});
    plant.run(10 * SECOND);
    assert_eq!(
        (&*plant.starts, plant.status().state),
        ("a", ServiceState::Running)
    );
}

#[test]
fn an_unfit_or_drained_machine_gets_no_claim_and_gives_up_the_one_it_has() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.tell("a", |placement, _| placement.set_unfit(Some("no adapter")));
    assert_eq!(plant.last_move(), "a became unfit: no adapter");
    plant.put(ServiceKey::drain("b"), &0, LeaseId::NONE);
    plant.settle();
    assert_eq!(
        (&*plant.starts, plant.status().state),
        ("ab", ServiceState::Down)
    );
    plant.tell("a", |placement, _| placement.set_unfit(None));
    assert_eq!(plant.starts, "aba");
}

#[test]
fn a_move_outranks_priorities_and_outlasts_a_restart_of_its_target() {
    let mut plant = Plant::of(&["b"]);
    plant.boot("a", preferred(Some(SECOND)));
    plant.run(SECOND);
    plant.order(false, Some("b"));
    plant.run(60 * SECOND);
    assert_eq!(plant.starts, "bab");
    plant.power_off("b");
    plant.boot("b", |_| {});
    assert_eq!(plant.starts, "baba");
    plant.run(SECOND);
    assert_eq!(plant.starts, "babab");
}

#[test]
fn a_higher_priority_comes_after_the_target_of_a_move_and_after_a_machine_that_has_not_failed() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.boot("c", preferred(None));
    plant.run(SETTLE);
    plant.order(false, Some("b"));
    plant.power_off("b");
    plant.crash("c", 3, Duration::ZERO);
    assert_eq!(plant.starts, "abca");
}

#[test]
fn a_stopped_service_runs_nowhere_and_an_order_forgives_failures() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.crash("a", 3, Duration::ZERO);
    plant.order(false, Some("a"));
    plant.order(true, None);
    assert_eq!(
        (&*plant.starts, plant.status().state),
        ("aba", ServiceState::Stopped)
    );
}

#[test]
fn a_service_that_is_started_again_waits_for_its_best_machine() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.order(true, Some("b"));
    plant.run(SETTLE);
    let late = plant.machines.remove("b").unwrap();
    plant.order(false, Some("b"));
    plant.machines.insert("b", late);
    plant.settle();
    assert_eq!(plant.starts, "ab");
}

#[test]
fn a_program_that_steps_down_lets_even_a_lower_priority_come_first() {
    let mut plant = Plant::of(&["b"]);
    plant.boot("a", preferred(None));
    plant.tell("b", Placement::step_down);
    plant.run(60 * SECOND);
    plant.tell("a", Placement::step_down);
    assert_eq!(plant.starts, "bab");
}

#[test]
fn a_program_that_was_left_running_comes_first_unless_another_has_started() {
    let keeps = |candidacy: &mut Candidacy| candidacy.keeps_running = true;
    for other_starts in [false, true] {
        let mut plant = Plant::default();
        plant.boot("a", keeps);
        plant.boot("b", keeps);
        let token = plant.status().token;
        let (mut a, b) = (plant.end_session("a"), plant.end_session("b"));
        a.set_kept(token);
        plant.begin_session("b", b);
        plant.settle();
        plant.run(if other_starts { SETTLE } else { SECOND });
        assert_eq!(a.is_superseded(&plant.keys.view(NAME)), other_starts);
        if other_starts {
            plant.power_off("b");
        }
        plant.begin_session("a", a);
        plant.settle();
        assert_eq!(plant.starts, if other_starts { "ab" } else { "aa" });
    }
}

#[test]
fn only_a_program_that_was_left_running_stays_healthy_under_the_next_claim() {
    for (is_kept, state) in [
        (true, ServiceState::Healthy),
        (false, ServiceState::Starting),
    ] {
        let mut plant = Plant::default();
        plant.boot("a", |candidacy: &mut Candidacy| {
            (candidacy.keeps_running, candidacy.has_check) = (true, true);
        });
        plant.tell("a", Placement::healthy);
        let token = plant.status().token;
        let mut a = plant.end_session("a");
        a.set_kept(token.filter(|_| is_kept));
        plant.begin_session("a", a);
        plant.settle();
        plant.run(SETTLE);
        plant.tell("a", Placement::prepared);
        assert_eq!(plant.status().state, state);
    }
}

#[test]
fn an_entry_without_a_record_and_records_that_cannot_be_read_count_as_fit() {
    let mut plant = Plant::of(&["a"]);
    plant.put(
        ServiceKey::Candidate(LeaseId(99)).of(NAME),
        &"nonsense",
        LeaseId(99),
    );
    plant.put(ServiceKey::Order.of(NAME), &[1, 2], LeaseId::NONE);
    plant.put(entry(LeaseId(99)), &7, LeaseId(99));
    plant.crash("a", 3, Duration::ZERO);
    let status = plant.status();
    assert_eq!(
        (status.machine.as_deref(), status.state),
        (Some("7"), ServiceState::Running)
    );
}

#[test]
fn a_better_standby_that_is_between_two_entries_is_waited_for_but_not_for_long() {
    for (returns, starts) in [(true, "ab"), (false, "ac")] {
        let mut plant = Plant::of(&["a", "b"]);
        plant.boot("c", |it| it.priority = 50);
        plant.run(SETTLE);
        let mut better = plant.machines.remove("b").unwrap();
        plant.delete(entry(better.lease));
        better.seat = Seat::Outside;
        plant.power_off("a");
        assert_eq!(plant.starts, "a");
        if returns {
            plant.machines.insert("b", better);
            plant.settle();
        }
        plant.run(SETTLE);
        assert_eq!(plant.starts, starts);
    }
}
