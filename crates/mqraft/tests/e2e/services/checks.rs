//! `--check`, `--requires` and the program's own `sd_notify`, on real processes.

#![cfg(target_os = "linux")]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use mqtt::{Options, Qos, SessionSetup};
use raft_over_mqtt::service::{ServiceState, ServiceStatus};
use rustix::process::{Pid, Signal, kill_process};
use testkit::{
    Bench, PATIENCE, Process, Text, children_of, eventually, free_port, is_dead, runtime, sized,
    wait_for, wait_for_answer,
};

/// Notes each start, with its variables, and waits.
const PROGRAM: &str =
    "env > env.new; mv env.new env; echo $MQRAFT_NODE $$ >> starts; exec sleep 600";

const QUICK: &str = "--grace 200ms --check-interval 100ms";

const HEALTHY: &str = "program is healthy";

/// Starts `mqraft run` as machine `id`. `checks` are whole arguments.
fn machine(bench: &Bench, id: &str, flags: &str, checks: &[&str]) -> Process {
    let mut command = bench.command(&format!("run --id {id} {} {flags}", bench.insecure()));
    command.args(checks).args(["--", "sh", "-c", PROGRAM]);
    command.env("TMPDIR", bench.dir.path());
    Process::start(command, bench)
}

fn lines(bench: &Bench, file: &str) -> Vec<String> {
    let text = fs::read_to_string(bench.path(file)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.parse().expect("a number")).expect("a pid")
}

/// Waits for start `number`, from 0; returns the machine and the program.
#[track_caller]
fn start(bench: &Bench, run: &Process, number: usize) -> (String, Pid) {
    run.expect_soon(|| lines(bench, "starts").len() > number);
    let line = lines(bench, "starts").swap_remove(number);
    let (machine, program) = line.split_once(' ').expect("two words");
    (machine.to_owned(), pid(program))
}

#[track_caller]
fn await_status(bench: &Bench, wanted: impl Fn(&ServiceStatus) -> bool) {
    let mut last = None;
    let is_found = runtime().block_on(async {
        let client = testkit::client(&bench.url()).await;
        let holds = async || {
            last = client.kv().service("default").await.ok().flatten();
            last.as_ref().is_some_and(&wanted)
        };
        wait_for_answer(PATIENCE, holds).await
    });
    assert!(is_found, "{last:?}");
}

#[test]
fn a_hung_program_moves_to_the_standby_and_the_record_says_why() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let check = "echo $MQRAFT_NODE $MQRAFT_FENCING_TOKEN >> checked
        if grep -qs \") T\" /proc/$(tail -n 1 starts | cut -d ' ' -f 2)/stat; then
            printf 'first\\n\\033[31mit\\thangs\\033[0m\\n\\n' >&2; exit 7
        fi";
    let a = machine(&bench, "a", QUICK, &["--check", check]);
    let (_, program) = start(&bench, &a, 0);
    let b = machine(&bench, "b", QUICK, &["--check", check]);
    await_status(&bench, |it| {
        it.state == ServiceState::Healthy && it.standbys.len() == 1
    });
    let on_a = |line: &String| {
        line.strip_prefix("a ")
            .is_some_and(|token| token.parse::<u64>().is_ok())
    };
    assert!(lines(&bench, "checked").iter().all(on_a));

    kill_process(program, Signal::STOP).expect("it runs");
    assert_eq!(start(&bench, &b, 1).0, "b");
    assert!(is_dead(program));
    a.assert_logged(": exit code 7: it hangs\n");
    await_status(&bench, |it| {
        let why = it.standbys.iter().find_map(|standby| standby.why.as_ref());
        it.state == ServiceState::Healthy && why.is_some_and(|why| why.ends_with("7: it hangs"))
    });
    a.expect_soon(|| children_of(a.child.id()).is_empty());
}

#[test]
fn without_a_standby_a_hang_is_found_in_the_failover_time_and_no_check_is_left() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    // The shortest failover time needs a quiet machine.
    let seconds = sized(8, 2);
    let failover = format!("--failover {seconds}s");
    let _node = bench.process(&format!("{} {failover}", bench.lone_node("gw-1")));
    let check = "echo >> checked; test -e hang || exit 0
        (setsid sleep 600 & echo $! >> left); trap '' TERM; echo $$ >> left; exec sleep 600";
    let mut run = machine(&bench, "a", &failover, &["--check", check]);
    let (_, program) = start(&bench, &run, 0);
    run.expect_soon(|| lines(&bench, "checked").len() > 3);

    bench.write("hang", "");
    let hung = Instant::now();
    run.expect_log("program is unhealthy");
    assert!(
        hung.elapsed() < testkit::time_limit(Duration::from_secs(seconds + 1)),
        "{}",
        run.log()
    );
    run.assert_logged("no result within");
    assert_eq!(start(&bench, &run, 1).0, "a");
    assert!(is_dead(program));

    // The check of the new program hangs too, and goes with mqraft.
    let left = || lines(&bench, "left");
    run.expect_soon(|| left().len() > 6 && left().last().is_some_and(|it| !is_dead(pid(it))));
    assert!(left()[..6].iter().all(|it| is_dead(pid(it))));
    run.kill();
    eventually!(|| left().iter().all(|it| is_dead(pid(it))));
}

#[test]
fn failures_count_only_after_the_start_period() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    // At either size the output is more than a pipe holds.
    let (bytes, seconds) = sized((100_000, 5), (1_000_000, 2));
    let check = format!("echo >> checked; yes | head -c {bytes}; false");
    let flags = format!("{QUICK} --check-start {seconds}s");
    let begun = Instant::now();
    let run = machine(&bench, "a", &flags, &["--check", &check]);
    run.expect_soon(|| !lines(&bench, "checked").is_empty());
    await_status(&bench, |it| it.state == ServiceState::Starting);
    run.expect_log("exit code 1: y\n");
    start(&bench, &run, 1);
    assert!(begun.elapsed() > Duration::from_secs(seconds));
    run.assert_not_logged(HEALTHY);
}

#[test]
fn http_and_tcp_checks_must_all_pass() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let http = format!("http://{}/up?key=secret", server.local_addr().unwrap());
    let status = Arc::new(AtomicU16::new(302));
    let answered = Arc::clone(&status);
    std::thread::spawn(move || {
        let mut unanswered = Vec::new();
        for mut client in server.incoming().flatten() {
            let head = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
            let is_right = head
                .first()
                .is_some_and(|line| line == "GET /up?key=secret HTTP/1.1");
            match answered.load(Ordering::SeqCst) {
                0 => unanswered.push(client),
                code if is_right => drop(write!(client, "HTTP/1.1 {code} X\r\n\r\n")),
                _ => {}
            }
        }
    });
    let address = (Ipv4Addr::LOCALHOST, free_port());
    let listener = TcpListener::bind(address).expect("a free port");
    let tcp = format!("tcp://localhost:{}", address.1);
    let flags = format!("{QUICK} --check-timeout 400ms");
    let run = machine(&bench, "a", &flags, &["--check", &http, "--check", &tcp]);
    let await_healthy = |times: usize| {
        run.expect_soon(|| run.log().matches(HEALTHY).count() >= times);
        // The checks pass without the program, which must note its start before it is stopped again.
        start(&bench, &run, times - 1);
    };

    await_healthy(1);
    for (times, code, why) in [
        (2, 503, "/up: status 503 Service Unavailable"),
        (3, 0, "/up: no answer within 400ms"),
    ] {
        status.store(code, Ordering::SeqCst);
        run.expect_log(why);
        status.store(200, Ordering::SeqCst);
        await_healthy(times);
    }
    drop(listener);
    run.expect_log(&format!("unhealthy: check {tcp}: "));
    start(&bench, &run, 3);
    run.assert_not_logged("secret");
}

#[test]
fn live_messages_must_keep_arriving_while_the_broker_is_there() {
    let mut bench = Bench::start();
    let _node = bench.lone_leader();
    let runtime = runtime();
    let options = Options::new(bench.url().parse().expect("a URL"));
    let setup = |_| SessionSetup::without_will("program", Vec::new());
    let connected = runtime.block_on(async { mqtt::connect(options, setup) });
    let (publisher, _events) = connected.expect("usable options");
    let publish_until = |is_done: &dyn Fn() -> bool| {
        let publish = || {
            let _ = publisher.publish("plant/a/state", "on".into(), Qos::AtMostOnce, true);
            is_done()
        };
        assert!(runtime.block_on(testkit::wait_for_async(PATIENCE, publish)));
    };
    let (interval, silence) = sized(("700ms", "2.1s"), ("300ms", "900ms"));
    let longer = Duration::from_secs(sized(3, 2));
    let flags = format!("--ttl 1m --grace 200ms --check-interval {interval}");
    let run = machine(&bench, "a", &flags, &["--check", "mqtt:plant/+/state"]);
    publish_until(&|| run.log().contains(HEALTHY));
    let is_unhealthy = || run.log().contains("unhealthy");

    bench.mosquitto().stop_signal();
    assert!(!wait_for(longer, is_unhealthy));
    bench.broker().kill();
    bench.broker().restart();
    run.expect_log("is suspended");
    // The program takes its time to connect again.
    assert!(!wait_for(longer, is_unhealthy));

    publish_until(&|| run.log().contains("goes on"));
    run.expect_log(&format!(
        "unhealthy: check mqtt:plant/+/state: no message for {silence}"
    ));
    start(&bench, &run, 1);
    // The broker has the last message retained.
    let is_healthy_again = || run.log().matches(HEALTHY).count() > 1;
    assert!(!wait_for(Duration::from_secs(1), is_healthy_again));
}

#[test]
fn a_machine_runs_the_program_only_while_it_has_what_is_required() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let requires = ["--requires", "ls adapter-$MQRAFT_NODE"];
    let a = machine(&bench, "a", QUICK, &requires);
    await_status(&bench, |it| {
        let why = it.standbys.iter().find_map(|standby| standby.why.as_ref());
        why.is_some_and(|why| why.contains("exit code") && why.contains("adapter-a"))
    });
    bench.write("adapter-b", "");
    let b = machine(&bench, "b", QUICK, &requires);
    let (first, program) = start(&bench, &b, 0);
    assert_eq!(first, "b");

    fs::remove_file(bench.path("adapter-b")).expect("it is there");
    b.expect_soon(|| is_dead(program));
    await_status(&bench, |it| it.machine.is_none());
    assert_eq!(lines(&bench, "starts").len(), 1);
    bench.write("adapter-a", "");
    assert_eq!(start(&bench, &a, 1).0, "a");
}

/// mqraft kills its orphans when it loses the watchdog, and reaps children that it has not asked for.
#[test]
fn a_lost_watchdog_or_helper_fails_no_check() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let flags = format!("{QUICK} --check-failures 1 --check-timeout 20s --check-start 0s");
    let checks = ["--check", "true", "--requires", "echo >> checked"];
    let run = machine(&bench, "a", &flags, &checks);
    for (number, name) in ["__check", "__watchdog"].into_iter().enumerate() {
        run.expect_log(HEALTHY);
        for child in children_of(run.child.id()) {
            let words = fs::read(format!("/proc/{child}/cmdline")).unwrap_or_default();
            if String::from_utf8_lossy(&words).contains(name) {
                kill_process(child, Signal::KILL).expect("it runs");
            }
        }
        start(&bench, &run, number);
        let before = lines(&bench, "checked").len();
        run.expect_soon(|| lines(&bench, "checked").len() > before + 2);
    }
    run.assert_not_logged("unhealthy");
    run.assert_not_logged("exit code 1");
}

fn variable(bench: &Bench, name: &str) -> Option<String> {
    let value = |line: String| Some(line.strip_prefix(name)?.strip_prefix('=')?.to_owned());
    lines(bench, "env").into_iter().find_map(value)
}

/// Sends a message in the program's place.
fn notify(bench: &Bench, message: &str) {
    let address = variable(bench, "NOTIFY_SOCKET").expect("the program has a socket");
    let socket = UnixDatagram::unbound().expect("a socket");
    let sent = socket.send_to(message.as_bytes(), address);
    sent.expect("mqraft listens");
}

#[test]
fn a_program_that_uses_sd_notify_is_held_to_it() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let mut command = bench.command(&format!("run {} -- sh -c", bench.insecure()));
    command.arg(PROGRAM).env("WATCHDOG_USEC", "400000");
    let mut run = Process::start(command, &bench);
    let (_, program) = start(&bench, &run, 0);
    assert_eq!(variable(&bench, "WATCHDOG_USEC").unwrap(), "400000");
    notify(&bench, "STATUS=up\nREADY=1\n");
    await_status(&bench, |it| it.state == ServiceState::Healthy);
    assert!(!wait_for(Duration::from_secs(1), || is_dead(program)));

    for (number, message, why) in [
        (1, "WATCHDOG=1", "sent no WATCHDOG=1 for 400ms"),
        (2, "WATCHDOG_USEC=50000", "sent no WATCHDOG=1 for 50ms"),
        (3, "WATCHDOG=trigger", "sent WATCHDOG=trigger"),
    ] {
        notify(&bench, message);
        run.expect_log(why);
        start(&bench, &run, number);
    }
    run.expect_exit_on(Signal::TERM, 128 + 15);
    assert!(!fs::exists(variable(&bench, "NOTIFY_SOCKET").unwrap()).unwrap());
}

#[test]
fn check_notify_demands_reports() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let (silence, period) = sized((2, 3), (1, 2));
    let interval = silence * 500;
    let flags = format!(
        "--check notify --check-interval {interval}ms --check-failures 2 --check-start {period}s"
    );
    let run = machine(&bench, "a", &flags, &[]);
    run.expect_log("in its start period");
    let (_, program) = start(&bench, &run, 1);
    assert_eq!(
        variable(&bench, "WATCHDOG_USEC").unwrap(),
        format!("{silence}000000")
    );
    let ends_although_it_reports = || {
        notify(&bench, "WATCHDOG=1");
        is_dead(program)
    };
    assert!(!wait_for(
        Duration::from_millis(period * 1_000 + 500),
        ends_although_it_reports
    ));
    run.expect_log(&format!("sent no WATCHDOG=1 for {silence}s"));
}

#[test]
fn a_check_that_cannot_work_is_refused() {
    let bench = Bench::at(format!("mqtt://127.0.0.1:{}", free_port()));
    for (flags, remedy) in [
        ("--check https://localhost", "curl -fsS"),
        ("--check 'open", "correct the command"),
        ("--requires notify", "--check notify"),
        ("--check true --check-interval 0s", "10ms to 7d"),
        ("--check true --check-failures 0", "--check-failures"),
        ("--check mqtt:a --one-session", "second MQTT session"),
    ] {
        let answer = bench.ask(&format!("run {flags} -- true"));
        answer.expect_exit(2).stderr.assert_contains(remedy);
    }
    let answer = bench.ask("run --check notify --container none");
    answer.expect_failure(2, "does not report to mqraft");
}
