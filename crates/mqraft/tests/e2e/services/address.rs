//! `--address` beside the machine's own addresses, in a network namespace.

#![cfg(target_os = "linux")]

use rustix::process::Signal;
use testkit::{Answer, Bench, Lan, Process, require_mosquitto, todays_program};

#[test]
fn the_machines_own_address_is_never_taken_or_removed_and_missing_rights_are_named() {
    require_mosquitto!();
    let bench = Bench::without_broker();
    let lan = match Lan::create(1) {
        Ok(lan) => lan,
        Err(why) => return testkit::skip(&why),
    };
    let shell = |line: &str| {
        let mut command = lan.command(1, "sh");
        command.args(["-c", line]).arg(todays_program());
        command
    };
    let ask = |line: &str| Answer::of(shell(line), &bench);
    let run = |flags: &str| {
        format!(
            r#""$0" run --auto --data-dir data --insecure --broker mqtt://127.0.0.1 --address {flags} -- sleep 600"#
        )
    };
    ask(&run(&format!("{}/24", Lan::address(1)))).expect_failure(2, "has the address as its own");
    ask(&run("192.0.2.7/24@eth0 --on-outage keep")).expect_failure(2, "two machines would have");
    for right in ["net_admin", "net_raw"] {
        ask(&format!(
            "setpriv --bounding-set -{right} {}",
            run("192.0.2.7/24@eth0")
        ))
        .expect_failure(2, "with CAP_NET_ADMIN and CAP_NET_RAW");
    }

    ask("ip link set lo up && echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries")
        .expect_exit(0);
    let _broker = Process::start(shell("exec mosquitto"), &bench);
    let mut machine = Process::start(shell(&format!("exec {}", run("192.0.2.7/24@eth0"))), &bench);
    machine.expect_log("program started");
    // As a late DHCP would.
    ask("ip address add 192.0.2.1/24 dev eth0 && ip address").assert_stdout_has("192.0.2.7/24");
    machine.expect_exit_on(Signal::TERM, 143);
    let left = ask("ip address").stdout;
    assert!(
        left.contains("192.0.2.1/24") && !left.contains("192.0.2.7"),
        "{left}"
    );
}

#[test]
fn a_bare_address_needs_no_program_and_returns_after_enough_successes() {
    require_mosquitto!();
    let bench = Bench::without_broker();
    let lan = match Lan::create(1) {
        Ok(lan) => lan,
        Err(why) => return testkit::skip(&why),
    };
    let shell = |line: &str| {
        let mut command = lan.command(1, "sh");
        command.args(["-c", line]).arg(todays_program());
        command
    };
    let ask = |line: &str| Answer::of(shell(line), &bench);
    ask("ip link set lo up && ip address add 192.0.2.1/24 dev eth0").expect_exit(0);
    let _broker = Process::start(shell("exec mosquitto"), &bench);
    let line = r#"exec "$0" run --auto --data-dir data --insecure --broker mqtt://127.0.0.1 --address 192.0.2.7 \
        --requires 'test ! -e broken && echo >>passed' --check-interval 50ms --check-successes 20"#;
    let mut machine = Process::start(shell(line), &bench);
    let has_address = || ask("ip address show eth0").stdout.contains("192.0.2.7/32");
    machine.expect_soon(has_address);
    machine.expect_log("program started");
    ask("ip route get 192.0.2.2").assert_stdout_has("src 192.0.2.1 ");

    bench.write("broken", "");
    machine.expect_soon(|| !has_address());
    ask("rm passed broken").expect_exit(0);
    machine.expect_soon(has_address);
    ask("test $(wc -l <passed) -ge 20").expect_exit(0);
    machine.signal(Signal::TERM);
    assert!(machine.exit_code().is_some() && !has_address());
}
