//! The last machine of a pair, and a change of the broker, on real processes.

#![cfg(target_os = "linux")]

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::machines::now;
use testkit::{Bench, Broker, Lan, Process, eventually, logs_of, todays_program};

const MACHINES: [&str; 2] = ["gw-1", "gw-2"];

/// In seconds. A sample's claims have to outlast the pauses of a busy machine.
fn failover() -> u64 {
    testkit::sized(6, 3)
}

fn pair_flags(take_over_after: u64) -> String {
    let failover = failover();
    format!(
        "--auto --tiebreaker broker --failover {failover}s --take-over-after {take_over_after}s"
    )
}

fn connection(broker: &str) -> String {
    format!("--broker {broker} --cluster-key-file key")
}

fn start(bench: &Bench, id: &str, broker: &str, flags: &str) -> Process {
    let flags = format!("{flags} {}", connection(broker));
    Process::start(bench.machine_command(id, &flags), bench)
}

fn status(bench: &Bench, broker: &str) -> Value {
    let answer = bench.run(&format!(
        "status -o json --timeout 3s {}",
        connection(broker)
    ));
    serde_json::from_str(&answer.stdout).unwrap_or_default()
}

#[track_caller]
fn await_whole(bench: &Bench, broker: &str, machines: usize) {
    let is_whole = || {
        let promised = &status(bench, broker)["survives"]["loss_of"];
        promised.as_array().is_some_and(|all| all.len() == machines)
    };
    eventually!(is_whole, "{}", status(bench, broker));
}

/// Waits until the service has worked for this long from now on, and returns its machine.
#[track_caller]
fn await_work(bench: &Bench, time: Duration, logs: impl Fn() -> String) -> String {
    let since = now();
    let working = || bench.lives().pop().filter(|life| life.until > since + time);
    eventually!(|| working().is_some(), "{}", logs());
    working().expect("it was found").machine
}

fn stop(machine: &mut Process) {
    machine.signal(Signal::TERM);
    machine.exit_code();
}

/// A whole pair whose service runs on gw-1.
fn pair(bench: &Bench, flags: &str) -> [Process; 2] {
    bench.keygen("key");
    let first = start(bench, MACHINES[0], &bench.url(), flags);
    await_work(bench, Duration::ZERO, || first.log());
    let second = start(bench, MACHINES[1], &bench.url(), flags);
    await_whole(bench, &bench.url(), 2);
    [first, second]
}

#[test]
fn a_lone_machine_outlasts_the_broker_and_its_own_crash() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let flags = pair_flags(600);
    let [mut lone, mut peer] = pair(&bench, &flags);
    stop(&mut peer);
    await_work(&bench, Duration::from_secs(1), || lone.log());
    let starts = bench.lives().len();
    bench.broker().kill();
    await_work(&bench, Duration::from_secs(6), || lone.log());
    assert_eq!(bench.lives().len(), starts, "{}", lone.log());

    lone.kill();
    let lone = start(&bench, "gw-1", &bench.url(), &flags);
    lone.expect_soon(|| bench.lives().len() > starts);
    lone.assert_not_logged("taking over");
}

#[test]
fn an_operator_starts_the_service_without_the_broker_and_without_a_direct_path() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let after = 2 * failover();
    let (url, flags) = (bench.url(), pair_flags(after));
    let mut machines = pair(&bench, &flags);
    bench.broker().kill();
    machines.iter_mut().for_each(Process::kill);
    let mut lone = start(&bench, "gw-2", &url, &flags);
    let page = || {
        bench
            .run(&format!("status --timeout 2s {}", connection(&url)))
            .stdout
    };
    eventually!(
        || page().contains("`mqraft take-over gw-2` on gw-2"),
        "{}",
        page()
    );

    let order = bench.run_ok(&format!("take-over gw-2 --yes {}", connection(&url)));
    order.assert_stderr_has("stays off until it can reach gw-2");
    assert_eq!(
        await_work(&bench, Duration::from_secs(after + 1), || lone.log()),
        "gw-2"
    );
    let starts = bench.lives().len();
    lone.kill();
    lone = start(&bench, "gw-2", &url, &flags);
    lone.expect_soon(|| bench.lives().len() > starts);
    assert!(page().contains("works on an operator's word"), "{}", page());

    bench.broker().restart();
    lone.expect_log("connected to the broker");
    let _peer = start(&bench, "gw-1", &url, &flags);
    await_whole(&bench, &url, 2);
    eventually!(
        || status(&bench, &url)["verdict"] == "ok",
        "{}",
        status(&bench, &url)
    );
}

#[test]
fn a_standby_on_another_broker_starts_nothing() {
    let _turn = testkit::Turn::timed();
    let (bench, other) = (Bench::start(), Broker::start());
    let after = 2 * failover();
    let flags = pair_flags(after);
    let [active, mut standby] = pair(&bench, &flags);
    stop(&mut standby);
    // On a busy machine, the service may have moved while the pair was whole.
    let earlier = testkit::sized(bench.lives().len(), 0);
    let standby = start(&bench, "gw-2", &other.url(), &flags);
    standby.expect_log("gw-2 has not met gw-1 through this broker");
    await_work(&bench, Duration::from_secs(after + 2), || active.log());
    standby.assert_not_logged("taking over");
    assert!(
        bench.lives()[earlier..]
            .iter()
            .all(|life| life.machine == "gw-1")
    );
}

/// The procedure of docs/brokers.md, for two machines and for three.
#[test]
fn the_broker_is_replaced_one_machine_after_the_other() {
    let _turn = testkit::Turn::timed();
    for count in testkit::sample(1, [2, 3]) {
        let (mut bench, new) = (Bench::start(), Broker::start());
        let flags = pair_flags(60) + " --direct 127.0.0.1:0";
        let mut machines = Vec::from(pair(&bench, &flags));
        machines.extend((count == 3).then(|| start(&bench, "gw-3", &bench.url(), &flags)));
        await_whole(&bench, &bench.url(), count);
        for number in (0..count).rev() {
            let id = format!("gw-{}", number + 1);
            machines[number].expect_log("direct path to");
            stop(&mut machines[number]);
            machines[number] = start(&bench, &id, &new.url(), &flags);
            let is_ready = || {
                let service = &status(&bench, &new.url())["services"][0];
                let standbys = service["standbys"].as_array().cloned().unwrap_or_default();
                let mut standbys = standbys.iter();
                service["machine"] == json!(id)
                    || standbys.any(|it| it["machine"] == json!(id) && it["state"] == "ready")
            };
            eventually!(
                is_ready,
                "{}\n{}",
                status(&bench, &new.url()),
                logs_of(&machines)
            );
        }
        bench.broker().kill();
        await_whole(&bench, &new.url(), count);
        await_work(&bench, Duration::ZERO, || logs_of(&machines));
        let lives = bench.lives();
        let is_handed_over = lives.windows(2).all(|two| two[0].until <= two[1].from);
        assert!(is_handed_over, "{}", logs_of(&machines));
        machines
            .iter()
            .for_each(|machine| machine.assert_not_logged("taking over"));
    }
}

#[test]
fn a_node_finds_its_broker_again_while_the_name_cannot_be_looked_up() {
    testkit::require_mosquitto!();
    let lan = match Lan::create(1) {
        Ok(lan) => lan,
        Err(why) => return testkit::skip(&why),
    };
    let bench = Bench::without_broker();
    bench.keygen("key");
    bench.write("conf", "listener 1883\nallow_anonymous true\nuser root\n");
    bench.write("hosts", format!("{} broker.example\n", Lan::address(0)));
    let start_broker = || {
        let mut command = lan.command(0, "mosquitto");
        command.args(["-c", "conf"]);
        Process::start(command, &bench)
    };
    let start_node = || {
        let mut command = lan.command(1, "unshare");
        command.args([
            "--mount",
            "sh",
            "-c",
            "mount --bind hosts /etc/hosts && exec \"$@\"",
            "sh",
        ]);
        let words = format!(
            "node --id a --voters a --data-dir a {}",
            connection("mqtt://broker.example")
        );
        command.arg(todays_program()).args(words.split(' '));
        Process::start(command, &bench)
    };
    let (mut broker, mut node) = (start_broker(), start_node());
    node.expect_log("became leader");
    fs::write(bench.path("hosts"), "").expect("a file");
    broker.kill();
    let _broker = start_broker();
    node.expect_soon(|| node.log().matches("connected to the broker").count() > 1);
    stop(&mut node);
    start_node().expect_log("connected to the broker");
}
