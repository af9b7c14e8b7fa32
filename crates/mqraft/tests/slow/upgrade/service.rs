//! A pair with a service and a synced directory is upgraded machine by machine. The first one is taken back once.

use std::path::Path;

use rustix::process::Signal;
use testkit::recorded::{LAST_RELEASE, RecordedPair, released_program};
use testkit::{Process, todays_program};

/// Each build is once the survivor beside the other, and reads the orders and the files that the other wrote.
#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn a_service_and_its_files_move_between_a_release_and_todays_build() {
    let released = released_program();
    for restore in [RecordedPair::restore, RecordedPair::restore_direct] {
        let pair = restore(LAST_RELEASE);
        let mut machines = RecordedPair::MACHINES.map(|machine| pair.start(&released, machine));
        pair.await_healthy(&released, "gw-1", &machines);
        pair.await_whole(&released, &machines);
        let today = todays_program();
        upgrade_standby(&pair, &mut machines);
        move_service(&pair, today, ["gw-1", "gw-2"], &machines);
        replace_holder(&pair, &released, 1, &mut machines);
        move_service(&pair, &released, ["gw-2", "gw-1"], &machines);

        upgrade_standby(&pair, &mut machines);
        move_service(&pair, today, ["gw-1", "gw-2"], &machines);
        move_service(&pair, &released, ["gw-2", "gw-1"], &machines);
        replace_holder(&pair, today, 0, &mut machines);
        move_service(&pair, &released, ["gw-1", "gw-2"], &machines);
    }
}

fn upgrade_standby(pair: &RecordedPair, machines: &mut [Process]) {
    machines[1].expect_exit_on(Signal::TERM, 0);
    machines[1] = pair.start(todays_program(), "gw-2");
}

/// Kills the machine that runs the service. Once the other one has taken over, it returns with this build.
fn replace_holder(pair: &RecordedPair, build: &Path, number: usize, machines: &mut [Process]) {
    let [holder, survivor] = [number, 1 - number].map(|it| RecordedPair::MACHINES[it]);
    let files = pair.files(holder);
    machines[number].kill();
    pair.await_healthy(build, survivor, machines);
    assert_eq!(pair.files(survivor), files);

    machines[number] = pair.start(build, holder);
    pair.await_healthy(build, holder, machines);
    pair.await_whole(build, machines);
    assert_eq!(pair.files(holder), files);
    assert_eq!(pair.ask(build, "list").stdout, pair.read("keys.txt"));
}

/// Changes a file, and moves the service with this build's command.
fn move_service(pair: &RecordedPair, build: &Path, [from, to]: [&str; 2], machines: &[Process]) {
    pair.await_whole(build, machines);
    pair.bench
        .write(&format!("{from}/files/starts"), pair.read("starts"));
    let files = pair.files(from);
    let order = format!("service move collector --to {to}");
    pair.ask(build, &order).expect_exit(0);
    pair.await_healthy(build, to, machines);
    assert_eq!(pair.files(to), files);
    pair.await_whole(build, machines);
}
