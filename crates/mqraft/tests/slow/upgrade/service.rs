//! A pair with a service and a synced directory is upgraded machine by machine, and taken back.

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
        for build in [todays_program(), &released] {
            machines[1].expect_exit_on(Signal::TERM, 0);
            machines[1] = pair.start(build, "gw-2");
            move_service(&pair, todays_program(), ["gw-1", "gw-2"], &machines);
            move_service(&pair, &released, ["gw-2", "gw-1"], &machines);

            let files = pair.files("gw-1");
            machines[0].kill();
            pair.await_healthy(build, "gw-2", &machines);
            assert_eq!(pair.files("gw-2"), files);

            machines[0] = pair.start(build, "gw-1");
            pair.await_healthy(build, "gw-1", &machines);
            pair.await_whole(build, &machines);
            assert_eq!(pair.files("gw-1"), files);
            assert_eq!(pair.ask(build, "list").stdout, pair.read("keys.txt"));
        }
    }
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
