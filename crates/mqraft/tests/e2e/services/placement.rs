//! Where a service runs: priorities, crash loops, an operator's orders and outages. Real processes against a real
//! Mosquitto.

#![cfg(target_os = "linux")]

use std::fs;

use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::{MoveReason, ServiceState, ServiceStatus, StandbyState};
use rustix::process::Signal;
use testkit::recorded::released_program;
use testkit::{Bench, Process, Text, eventually, runtime, sized};

const NAME: &str = "collector";

/// Works until the file `broken-MACHINE` exists.
fn program() -> String {
    let nap = crate::process::nap(0.02);
    format!(
        "echo $MQRAFT_NODE started >> notes; echo $$ > pid-$MQRAFT_NODE
                       until [ -e broken-$MQRAFT_NODE ]; do {nap}; done; exit 3"
    )
}

const DEMOTION: &str = "echo $MQRAFT_NODE demoted >> notes; ! [ -e stuck ]";

/// So long that nothing happens by the clock.
const PATIENT: &str = "--ttl 10m";

/// A cluster of one node, an operator's client, and the notes that programs and demotions write.
struct Plant {
    kv: Kv,
    runtime: tokio::runtime::Runtime,
    node: Process,
    bench: Bench,
}

impl Plant {
    fn start() -> Plant {
        let (bench, runtime) = (Bench::start(), runtime());
        let node = bench.lone_leader();
        let kv = runtime.block_on(testkit::client(&bench.url())).kv();
        Plant {
            kv,
            runtime,
            node,
            bench,
        }
    }

    /// A machine, once the cluster lists it.
    fn machine(&self, id: &str, flags: &str) -> Process {
        let machine = self.machine_at(&self.bench.url(), id, flags);
        self.expect(&machine, |service| {
            let mut online = service
                .standbys
                .iter()
                .filter(|it| it.state != StandbyState::Offline);
            service.machine.as_deref() == Some(id) || online.any(|it| it.machine == id)
        });
        machine
    }

    fn machine_at(&self, url: &str, id: &str, flags: &str) -> Process {
        let words = format!("run --name {NAME} --id {id} {flags} --insecure --broker {url}");
        let mut command = self.bench.command(&words);
        command.args(["--on-demote", DEMOTION, "--", "sh", "-c", &program()]);
        Process::start(command, &self.bench)
    }

    fn service(&self) -> Option<ServiceStatus> {
        self.runtime.block_on(self.kv.service(NAME)).ok()?
    }

    #[track_caller]
    fn expect(&self, logged: &Process, holds: impl Fn(&ServiceStatus) -> bool) -> ServiceStatus {
        let mut service = None;
        let is_so = || {
            service = self.service();
            service.as_ref().is_some_and(&holds)
        };
        eventually!(is_so, "{service:?}\n{}", logged.log());
        service.expect("it was seen")
    }

    /// Waits until the program works on this machine, and returns why it came there.
    #[track_caller]
    fn expect_on(&self, machine: &Process, id: &str) -> Option<MoveReason> {
        let service = self.expect(machine, |it| {
            it.machine.as_deref() == Some(id) && it.state.works() && it.since_ms.is_some()
        });
        machine.expect_soon(|| self.notes().ends_with(&format!("{id} started")));
        service.last_move?.reason
    }

    fn notes(&self) -> String {
        let text = fs::read_to_string(self.bench.path("notes")).unwrap_or_default();
        text.lines().collect::<Vec<_>>().join(", ")
    }

    fn program_lives(&self, id: &str) -> bool {
        let pid = fs::read_to_string(self.bench.path(&format!("pid-{id}"))).unwrap_or_default();
        let pid = pid
            .trim()
            .parse()
            .ok()
            .and_then(rustix::process::Pid::from_raw);
        pid.is_some_and(|pid| !testkit::is_dead(pid))
    }

    #[track_caller]
    fn order<T>(&self, order: impl Future<Output = raft_over_mqtt::Result<T>>) -> T {
        self.runtime.block_on(order).expect("the order is taken")
    }
}

#[test]
fn the_standby_with_the_highest_priority_takes_over_and_only_failback_takes_back() {
    let plant = Plant::start();
    let mut a = plant.machine("a", PATIENT);
    plant.expect_on(&a, "a");
    let _b = plant.machine("b", "--ttl 10m --priority 110");
    let c = plant.machine("c", "--ttl 10m --priority 120");
    a.expect_exit_on(Signal::TERM, 143);
    assert_eq!(plant.expect_on(&c, "c"), Some(MoveReason::ShutDown));
    let d = plant.machine("d", "--ttl 10m --priority 130 --failback 300ms");
    assert_eq!(plant.expect_on(&d, "d"), Some(MoveReason::Failback));
    assert_eq!(
        plant.notes(),
        "a started, a demoted, c started, c demoted, d started"
    );
}

#[test]
fn a_crash_loop_gives_way_and_stays_where_all_machines_fail() {
    let plant = Plant::start();
    let a = plant.machine("a", PATIENT);
    plant.expect_on(&a, "a");
    let b = plant.machine("b", PATIENT);
    plant.bench.write("broken-a", "");
    assert_eq!(plant.expect_on(&b, "b"), Some(MoveReason::Failed));
    let service = plant.expect(&a, |it| it.standbys[0].state == StandbyState::Failed);
    assert_eq!(
        service.last_move.unwrap().text,
        "it kept failing on a: exit code 3"
    );

    plant.bench.write("broken-b", "");
    b.expect_soon(|| plant.notes().matches("b started").count() >= 6);
    plant.notes().assert_lacks("b demoted");
    let service = plant.expect(&b, |it| it.state == ServiceState::Failing);
    assert_eq!(service.why.as_deref(), Some("exit code 3"));

    fs::remove_file(plant.bench.path("broken-a")).unwrap();
    plant.order(plant.kv.move_service(NAME, Some("a")));
    plant.expect_on(&a, "a");
}

#[test]
fn orders_are_carried_out_in_order_and_outlast_restarts() {
    let plant = Plant::start();
    let a = plant.machine("a", "--ttl 10m --priority 150 --failback 0s");
    plant.expect_on(&a, "a");
    let mut b = plant.machine("b", PATIENT);
    assert_eq!(plant.order(plant.kv.move_service(NAME, None)), "b");
    assert_eq!(plant.expect_on(&b, "b"), Some(MoveReason::Moved));

    plant.order(plant.kv.stop_service(NAME));
    plant.expect(&b, |it| it.state == ServiceState::Stopped);
    b.expect_exit_on(Signal::TERM, 0);
    let b = plant.machine("b", PATIENT);
    plant.order(plant.kv.drain("a"));
    assert_eq!(plant.notes(), "a started, a demoted, b started, b demoted");
    plant.order(plant.kv.start_service(NAME));
    plant.expect_on(&b, "b");

    let refused = plant
        .runtime
        .block_on(plant.kv.move_service(NAME, Some("a")));
    refused
        .unwrap_err()
        .to_string()
        .assert_contains("it is drained");
    plant.order(plant.kv.drain("b"));
    plant.expect(&b, |it| it.state == ServiceState::Down);
    plant.order(plant.kv.undrain("a"));
    assert_eq!(plant.expect_on(&a, "a"), Some(MoveReason::Drained));
}

#[test]
fn a_failed_demotion_blocks_the_service_until_it_is_started() {
    let plant = Plant::start();
    let flags = "--ttl 10m --on-demote-failure block";
    let a = plant.machine("a", flags);
    plant.expect_on(&a, "a");
    let mut b = plant.machine("b", flags);
    plant.bench.write("stuck", "");
    plant.order(plant.kv.move_service(NAME, Some("b")));
    let service = plant.expect(&a, |it| it.state == ServiceState::Blocked);
    assert_eq!(
        service.why.unwrap(),
        "--on-demote ended with exit code 1 on a"
    );
    assert_eq!(plant.notes(), "a started, a demoted");
    plant.order(plant.kv.start_service(NAME));
    plant.expect_on(&b, "b");

    plant.expect(&a, |it| it.standbys[0].state == StandbyState::Ready);
    b.expect_exit_on(Signal::TERM, 143);
    plant.expect(&b, |it| {
        it.state == ServiceState::Blocked && it.machine.is_none()
    });
    assert_eq!(plant.notes(), "a started, a demoted, b started, b demoted");
}

#[test]
fn the_watchdog_releases_the_claim_of_an_mqraft_that_was_killed() {
    let plant = Plant::start();
    let mut a = plant.machine("a", PATIENT);
    plant.expect_on(&a, "a");
    let b = plant.machine("b", PATIENT);
    a.kill();
    assert_eq!(plant.expect_on(&b, "b"), Some(MoveReason::Lost));
    assert_eq!(plant.notes(), "a started, a demoted, b started");
}

#[test]
fn a_program_that_is_kept_outlasts_an_outage_of_the_cluster() {
    let plant = Plant::start();
    let flags = format!("--failover {}s --on-outage keep", sized(8, 4));
    let a = plant.machine("a", &flags);
    plant.expect_on(&a, "a");
    let b = plant.machine("b", &flags);
    a.assert_logged("may run twice");
    plant.node.signal(Signal::STOP);
    a.expect_log("left the program running");
    b.expect_log("cannot wait for election");
    plant.node.signal(Signal::CONT);
    a.expect_log("the program runs on");
    assert!(plant.program_lives("a"));
    assert_eq!(plant.notes(), "a started");
}

#[test]
fn of_two_programs_that_were_kept_the_lower_token_ends_on_contact() {
    let plant = Plant::start();
    let flags = format!("--failover {}s --on-outage keep", sized(8, 4));
    let a = plant.machine("a", &flags);
    plant.expect_on(&a, "a");
    let b = plant.machine("b", &flags);
    a.signal(Signal::STOP);
    plant.expect_on(&b, "b");
    assert!(plant.program_lives("a"));
    a.signal(Signal::CONT);
    a.expect_soon(|| plant.notes() == "a started, b started, a demoted");
    assert!(!plant.program_lives("a") && plant.program_lives("b"));
}

#[test]
fn a_service_stays_listed_after_a_shutdown_but_not_after_ctrl_c() {
    let plant = Plant::start();
    let mut a = plant.machine("a", PATIENT);
    plant.expect_on(&a, "a");
    a.expect_exit_on(Signal::TERM, 143);
    plant.expect(&a, |it| it.state == ServiceState::Down);
    let mut a = plant.machine("a", PATIENT);
    plant.expect_on(&a, "a");
    a.expect_exit_on(Signal::INT, 130);
    assert_eq!(plant.order(plant.kv.services()), []);
}

/// A machine of a release has priority 100, and neither gives way nor is passed over.
#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn a_released_machine_takes_part_in_a_service() {
    let plant = Plant::start();
    let a = plant.machine("a", PATIENT);
    plant.expect_on(&a, "a");
    let _low = plant.machine("low", "--ttl 10m --priority 50");
    let words = format!(
        "run --name {NAME} --id old {PATIENT} {}",
        plant.bench.insecure()
    );
    let mut old = plant.bench.command_of(&released_program(), &words);
    old.args(["--", "sh", "-c", &program()]);
    let mut old = Process::start(old, &plant.bench);
    plant.expect(&old, |it| it.standbys[0].machine == "old");
    plant.bench.write("broken-a", "");
    old.expect_soon(|| plant.notes().ends_with("a demoted, old started"));
    plant.expect(&old, |it| {
        it.machine.as_deref() == Some("old") && it.state.works()
    });
    old.expect_exit_on(Signal::TERM, 143);
    old.expect_soon(|| plant.notes().ends_with("old started, low started"));
}
