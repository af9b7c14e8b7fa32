//! `--on-demote` runs after the program and before the next site, whatever happens to mqraft: real
//! processes against a real Mosquitto.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Bench, Process, eventually, is_dead};

use crate::process::watchdog::{election_of, revoke_all, watchdog_of};

const PROGRAM: &str = "echo $MQRAFT_NODE started >> notes; exec sleep 600";
const DEMOTION: &str = "echo $MQRAFT_NODE demoted >> notes";

/// A demotion that goes on until the test writes the file `finish`.
const HELD_DEMOTION: &str = "echo $$ > demotion; echo $MQRAFT_NODE demoting >> notes
                             until [ -e finish ]; do sleep 0.02; done
                             echo $MQRAFT_NODE demoted >> notes";

/// So long that nothing happens by the clock.
const PATIENT: &str = "--grace 1m --ttl 10m";

/// A cluster of one node, and the notes that programs and demotions write.
struct Plant {
    node: Process,
    bench: Bench,
}

impl Plant {
    fn start() -> Plant {
        let bench = Bench::start();
        let node = bench.lone_voter();
        Plant { node, bench }
    }

    fn site(&self, flags: &str, program: &str, demotion: &str) -> Process {
        let words = format!("run --name default {flags} {}", self.bench.insecure());
        let mut command = self.bench.command(&words);
        command.args(["--on-demote", demotion, "--", "sh", "-c", program]);
        Process::start(command, &self.bench)
    }

    /// Site `a`, once its program runs.
    fn active_site(&self, flags: &str, program: &str, demotion: &str) -> Process {
        let site = self.site(&format!("--id a {flags}"), program, demotion);
        self.expect_notes(&site, &["a started"]);
        site
    }

    fn notes(&self) -> Vec<String> {
        let text = fs::read_to_string(self.bench.path("notes")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    #[track_caller]
    fn expect_notes(&self, site: &Process, expected: &[&str]) {
        eventually!(
            || self.notes().len() >= expected.len(),
            "{:?}: {}",
            self.notes(),
            site.log()
        );
        let mut notes = self.notes();
        notes.truncate(expected.len());
        assert_eq!(notes, expected, "{}", site.log());
    }

    fn demotion_pid(&self) -> Pid {
        let text = fs::read_to_string(self.bench.path("demotion")).expect("it has begun");
        Pid::from_raw(text.trim().parse().expect("a number")).expect("a pid")
    }

    fn finish_demotion(&self) {
        self.bench.write("finish", "");
    }
}

/// The program uses up its grace, and the demotion hangs: both are over when the next site starts.
#[test]
fn a_site_that_hangs_is_demoted_before_the_next_one_starts() {
    let _turn = testkit::Turn::timed();
    let plant = Plant::start();
    let flags = "--grace 1500ms --ttl 11600ms";
    let stubborn = format!("trap '' TERM; {PROGRAM}");
    let first = plant.active_site(flags, &stubborn, HELD_DEMOTION);
    let next = "kill -0 $(cat demotion) || echo b started alone >> notes; exec sleep 600";
    let _second = plant.site(&format!("--id b {flags}"), next, "true");
    let both_stand = || election_of(&plant.bench.url()).len() == 2;
    eventually!(both_stand);
    first.signal(Signal::STOP);
    plant.expect_notes(&first, &["a started", "a demoting", "b started alone"]);
}

#[test]
fn a_site_without_its_cluster_is_demoted_at_once_and_starts_again_under_the_same_claim() {
    let _turn = testkit::Turn::timed();
    let plant = Plant::start();
    // SIGTERM is due 9 s after a renewal, and the claim lasts 7 s longer.
    let site = plant.active_site("--grace 3s --ttl 16100ms", PROGRAM, DEMOTION);
    plant.node.signal(Signal::STOP);
    plant.expect_notes(&site, &["a started", "a demoted"]);
    plant.node.signal(Signal::CONT);
    plant.expect_notes(&site, &["a started", "a demoted", "a started"]);
    site.assert_not_logged("lost election");
}

#[test]
fn a_site_whose_mqraft_is_killed_is_demoted() {
    let plant = Plant::start();
    let mut site = plant.active_site(PATIENT, PROGRAM, DEMOTION);
    let watchdog = watchdog_of(site.child.id());
    site.kill();
    eventually!(|| is_dead(watchdog));
    assert_eq!(plant.notes(), ["a started", "a demoted"]);
}

#[test]
fn a_site_that_is_killed_between_two_runs_is_demoted_once() {
    let plant = Plant::start();
    let mut site = plant.site(&format!("--id a {PATIENT}"), "exit 1", DEMOTION);
    let has_failed_often = || site.log().matches("ended by itself").count() >= 4;
    site.expect_soon(has_failed_often);
    assert_eq!(plant.notes(), [""; 0], "a restart is no demotion");
    let watchdog = watchdog_of(site.child.id());
    site.kill();
    eventually!(|| is_dead(watchdog));
    assert_eq!(plant.notes(), ["a demoted"]);
}

/// What systemd does to a service that hangs.
#[test]
fn a_site_is_demoted_after_a_sigabrt_to_its_watchdog() {
    let plant = Plant::start();
    let site = plant.active_site(PATIENT, PROGRAM, DEMOTION);
    // Held up, so that it cannot replace a watchdog that dies.
    site.signal(Signal::STOP);
    kill_process(watchdog_of(site.child.id()), Signal::ABORT).expect("it runs");
    // In place of SIGABRT, which would dump core.
    site.signal(Signal::KILL);
    plant.expect_notes(&site, &["a started", "a demoted"]);
}

/// What systemd does when the main process of a service has died.
#[test]
fn a_demotion_is_repeated_after_a_sigterm_to_all_that_is_left() {
    let plant = Plant::start();
    let mut site = plant.active_site(PATIENT, PROGRAM, HELD_DEMOTION);
    let watchdog = watchdog_of(site.child.id());
    site.kill();
    plant.expect_notes(&site, &["a started", "a demoting"]);
    for pid in [watchdog, plant.demotion_pid()] {
        kill_process(pid, Signal::TERM).expect("it runs");
    }
    plant.finish_demotion();
    plant.expect_notes(
        &site,
        &["a started", "a demoting", "a demoting", "a demoted"],
    );
}

#[test]
fn a_demotion_whose_watchdog_is_killed_is_repeated_before_the_release() {
    let plant = Plant::start();
    let mut site = plant.active_site(PATIENT, PROGRAM, HELD_DEMOTION);
    site.signal(Signal::TERM);
    plant.expect_notes(&site, &["a started", "a demoting"]);
    kill_process(watchdog_of(site.child.id()), Signal::KILL).expect("it runs");
    plant.expect_notes(&site, &["a started", "a demoting", "a demoting"]);
    assert_eq!(election_of(&plant.bench.url()), ["a"]);
    plant.finish_demotion();
    site.expect_exit(128 + 15);
    assert_eq!(plant.notes()[3..], ["a demoted"]);
}

/// The first try uses up the grace, because its watchdog is stopped and does not kill it.
#[test]
fn a_demotion_gets_no_second_grace_from_a_second_watchdog() {
    let plant = Plant::start();
    let mut site = plant.active_site("--grace 3s --ttl 10m", PROGRAM, HELD_DEMOTION);
    let watchdog = watchdog_of(site.child.id());
    site.signal(Signal::TERM);
    plant.expect_notes(&site, &["a started", "a demoting"]);
    kill_process(watchdog, Signal::STOP).expect("it runs");
    site.expect_exit(128 + 15);
    assert_eq!(plant.notes(), ["a started", "a demoting"]);
    assert!(is_dead(plant.demotion_pid()));
}

#[test]
fn a_claim_that_is_taken_away_is_demoted_with_its_own_token() {
    let plant = Plant::start();
    let program = "echo started $MQRAFT_FENCING_TOKEN >> notes; exec sleep 600";
    let site = plant.site(
        PATIENT,
        program,
        "echo demoted $MQRAFT_FENCING_TOKEN >> notes",
    );
    eventually!(|| plant.notes().len() == 1);
    revoke_all(&plant.bench.url());
    site.expect_soon(|| plant.notes().len() == 3);
    let notes = plant.notes();
    assert_eq!(notes[1], notes[0].replace("started", "demoted"));
    assert!(
        notes[2].starts_with("started") && notes[2] != notes[0],
        "{notes:?}"
    );
}

#[test]
fn what_the_demotion_lacks_is_said_at_the_start_and_refuses_nothing() {
    let bench = Bench::without_broker();
    let site = bench.process(
        "run --broker mqtt://127.0.0.1:1 --insecure --ttl 11s --on-demote no-such-tool -- true",
    );
    site.expect_log("waiting for the cluster");
    for warning in ["no-such-tool: no such program", "set --ttl 22055ms or more"] {
        site.assert_logged(warning);
    }
}
