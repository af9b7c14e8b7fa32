//! Services as load balancers and Prometheus see them.

#![cfg(feature = "http")]

use std::time::{Duration, Instant};

use rustix::process::Signal;
use testkit::http::{get, port_of, send};
use testkit::{Bench, Process, VOTERS, eventually};

use super::http::check_by_promtool;

#[track_caller]
fn await_answer(port: u16, path: &str, status: u16, body: &str) {
    let fits = || {
        let reply = get(port, path);
        reply.status == status && reply.body.starts_with(body)
    };
    eventually!(fits, "{path}: {:?}", get(port, path));
}

#[track_caller]
fn await_metrics(port: u16, lines: &[&str]) -> String {
    let mut page = String::new();
    let has_all = || {
        page = get(port, "/metrics").body;
        lines.iter().all(|line| page.contains(line))
    };
    eventually!(has_all, "{lines:?}: {}", get(port, "/metrics").body);
    page
}

#[test]
fn only_the_machine_on_which_a_service_works_is_active() {
    let bench = Bench::start();
    bench.write("http.token", "a-token-for-the-tests");
    let flags = "--http 127.0.0.1:0 --http-token-file http.token";
    let node = bench.process(&format!("{} {flags}", bench.lone_node("gw-1")));
    let port = port_of(&node);
    await_answer(port, "/active/db", 503, "there is no such service");

    let mut here = bench.launch("run --name db --id gw-1 -- sleep 600");
    await_answer(port, "/active/db", 200, "active");
    let there = "/active/db?machine=gw-2";
    await_answer(port, there, 503, "the service has no machine of this name");
    let _standby = bench.launch("run --name db --id gw-2 -- sleep 600");
    await_answer(port, there, 503, "another machine has the service");
    for method in ["HEAD", "OPTIONS"] {
        let status = |path| send(port, method, path, "", "").expect("an answer").status;
        assert_eq!((status("/active/db"), status(there)), (200, 503));
    }
    let posted = send(port, "POST", "/active/db", "", "").expect("an answer");
    assert_eq!(posted.status, 405);

    here.signal(Signal::TERM);
    eventually!(|| here.has_ended());
    assert_eq!(get(port, "/active/db").status, 503);
    await_answer(port, there, 200, "active");

    let _fails = bench.launch("run --name broken --id gw-1 -- false");
    await_answer(port, "/active/broken", 503, "the service is failing");
}

#[test]
fn services_are_reported_only_with_a_majority() {
    let bench = Bench::start();
    let mut nodes = bench.cluster(&format!("{} --http 127.0.0.1:0", bench.insecure()));
    bench.await_leader();
    let (port, machine) = (port_of(&nodes[0]), VOTERS.split(',').next().expect("one"));
    let _holder = bench.launch(&format!("run --name a\"b --id {machine} -- sleep 600"));
    await_answer(port, "/active/a%22b", 200, "active");
    let _standby = bench.launch("run --name a\"b --id other -- sleep 600");
    let page = await_metrics(
        port,
        &[
            "mqraft_server_voters_online 3",
            r#"mqraft_service_up{name="a\"b"} 1"#,
            r#"mqraft_service_state{name="a\"b",state="running"} 1"#,
            &format!(r#"mqraft_service_holder{{name="a\"b",machine="{machine}"}} 1"#),
            r#"mqraft_service_standbys_ready{name="a\"b"} 1"#,
            r#"mqraft_service_start_time_seconds{name="a\"b"} "#,
        ],
    );
    check_by_promtool(&page);

    nodes[1..].iter_mut().for_each(Process::kill);
    await_answer(port, "/active/a%22b", 503, "unknown: no ");
    let lines = [
        "mqraft_server_has_leader 0",
        "mqraft_server_voters_online 1",
        "mqraft_services_known 0",
    ];
    let page = await_metrics(port, &lines);
    assert!(!page.contains("\nmqraft_service_"), "{page}");
    // A scrape that waited for a leader would take a second, every time.
    let is_quick = || {
        let began = Instant::now();
        get(port, "/metrics").status == 200 && began.elapsed() < Duration::from_millis(500)
    };
    eventually!(is_quick);
}
