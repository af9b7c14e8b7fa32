//! Windows builds of the examples beside Linux builds. `scripts/platforms.sh wine` runs these tests.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use testkit::{Broker, PlainClient, Process, temp_dir, wait_for};

use crate::common::SOON;
use crate::examples::built;

const SYSTEMS: [&str; 2] = ["windows", "linux"];

fn start(system: &str, example: &str, arguments: &[&str], home: &Path) -> Process {
    let mut command = Command::new(built().join(example));
    command.env("XDG_STATE_HOME", home);
    if system == "windows" {
        let examples = std::env::var("MQRAFT_WINDOWS_EXAMPLES").expect("the Windows builds");
        command = Command::new("wine");
        command.arg(format!("{examples}/{example}.exe"));
        command.env("XDG_STATE_HOME", format!("Z:{}", home.display()));
    }
    command.args(arguments);
    Process::start_with(command, |command| command)
}

#[test]
#[ignore = "needs Wine: .ci/release platforms"]
fn a_forwarder_fails_over_between_the_systems_without_losing_a_message() {
    testkit::require_mosquitto!();
    let (broker, home) = (Broker::builder().nodelay(true).start(), temp_dir());
    let forwarder = |system| start(system, "forwarder", &[&broker.url(), system], home.path());
    let [mut sensor, mut collector] = [(); 2].map(|()| PlainClient::connect(&broker.url()));
    collector.subscribe("out/+");
    let mut forwarders = SYSTEMS.map(forwarder);
    assert!(wait_for(2 * SOON, || {
        sensor.publish("in", "probe");
        !collector.messages().is_empty()
    }));

    let (mut missing, mut numbers) = (BTreeSet::new(), 0..);
    let mut send = |missing: &mut BTreeSet<String>| {
        for number in numbers.by_ref().take(300) {
            sensor.retain("in", number.to_string());
            missing.insert(number.to_string());
        }
    };
    // Returns the system that forwarded the last of them.
    let mut collect = |missing: &mut BTreeSet<String>| loop {
        let message = collector.receive(Duration::from_mins(1));
        let message = message.unwrap_or_else(|| panic!("lost: {missing:?}"));
        if missing.remove(&message.payload) && missing.is_empty() {
            break usize::from(message.topic == "out/linux");
        }
    };
    send(&mut missing);
    let mut leader = collect(&mut missing);
    for _ in 0..4 {
        send(&mut missing);
        forwarders[leader].kill();
        send(&mut missing);
        assert_eq!(collect(&mut missing), 1 - leader);
        println!(
            "{} took over, and none of 600 messages was lost",
            SYSTEMS[1 - leader]
        );
        forwarders[leader] = forwarder(SYSTEMS[leader]);
        leader = 1 - leader;
    }
}

#[test]
#[ignore = "needs Wine: .ci/release platforms"]
fn a_data_directory_of_each_system_opens_on_the_other() {
    for [writer, reader] in [["windows", "linux"], ["linux", "windows"]] {
        let (mut broker, home) = (Broker::start(), temp_dir());
        let url = broker.url();
        let mut node = start(writer, "watch", &[&url, "gw", writer], home.path());
        node.expect_soon(|| node.stdout().contains(&format!("door/gw became {writer}")));
        node.kill();
        broker.restart();
        let node = start(reader, "watch", &[&url, "gw", reader], home.path());
        node.expect_soon(|| node.stdout().contains(&format!("door/gw is {writer}")));
        node.expect_soon(|| node.stdout().contains(&format!("door/gw became {reader}")));
    }
}
