//! The HTTP server of a node, as monitoring, scripts and strangers meet it: real processes, a real broker.

#![cfg(feature = "http")]

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use testkit::http::{ask, get, port_of, send};
use testkit::page::{blocks, comparable};
use testkit::{Bench, PATIENCE, Process, eventually, is_full, program_or_skip, require, sized};

use super::steady;

const DOC: &str = include_str!("../../../../../docs/mqtt-api.md");

const TOKEN: &str = "a-token-for-the-tests";

/// A node that leads its own cluster, and where it serves HTTP.
fn lone(bench: &Bench, id: &str, flags: &str) -> (Process, u16) {
    let lone = bench.lone_node(id);
    let node = bench.process(&format!("{lone} --cluster {id} --http 127.0.0.1:0 {flags}"));
    let port = port_of(&node);
    node.expect_log("is_leader is true");
    (node, port)
}

fn with_token(bench: &Bench, id: &str) -> (Process, u16) {
    bench.write("http.token", format!("{TOKEN}\n"));
    lone(bench, id, "--http-token-file http.token")
}

#[test]
fn monitoring_sees_a_node_from_its_start_on() {
    let bench = Bench::start();
    // One of three: it waits for the others.
    let flags = format!("{} --http 127.0.0.1:0", bench.insecure());
    let waiting = bench.process(&bench.node("gw-1", &flags));
    let port = port_of(&waiting);
    assert_eq!(get(port, "/healthz").status, 200);
    let unready = || get(port, "/readyz").body == "the cluster is not formed\n";
    eventually!(unready, "{:?}", get(port, "/readyz"));
    assert_eq!(get(port, "/readyz").status, 503);

    let (_node, port) = lone(&bench, "alone", "");
    assert_eq!(get(port, "/readyz").status, 200);
    bench.ask_ok("put door open --cluster alone");
    let page = get(port, "/metrics").body;
    for line in [
        "mqraft_server_has_leader 1",
        "mqraft_server_is_leader 1",
        "mqraft_server_leader_changes_seen_total 1",
        "mqraft_server_voters 1",
        "mqraft_server_voters_online 1",
        "mqraft_services_known 1",
        "mqraft_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} ",
        "mqraft_broker_connected{broker=\"mqtt://127.0.0.1:",
    ] {
        assert!(page.contains(line), "{line} is not in\n{page}");
    }
    let count = |name: &str| {
        let line = page.lines().find(|line| line.starts_with(name));
        let value = line.and_then(|line| line.rsplit_once(' '));
        value.and_then(|(_, value)| value.parse::<f64>().ok())
    };
    assert!(
        count("mqraft_server_commit_duration_seconds_count ") >= Some(1.0),
        "{page}"
    );
    assert!(
        count("mqraft_broker_round_trip_seconds{") > Some(0.0),
        "{page}"
    );
    check_by_promtool(&page);
}

/// Prometheus' own linter finds nothing.
pub(crate) fn check_by_promtool(page: &str) {
    let check = |arguments: &[&str], input: &str| {
        let mut promtool = Command::new("promtool")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        let mut stdin = promtool.stdin.take().expect("a pipe");
        stdin.write_all(input.as_bytes()).expect("it reads");
        drop(stdin);
        let output = promtool.wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success() && said.is_empty(), "{said}");
        Some(())
    };
    if check(&["check", "metrics"], page).is_none() {
        let why = "promtool is not installed (prometheus)";
        return testkit::skip(why);
    }
    let rules = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../contrib/prometheus/alerts.yml"
    );
    check(&["check", "rules", rules], "");
    let tests = rules.replace("alerts.yml", "alerts_test.yml");
    check(&["test", "rules", &tests], "");
    // Every figure that rules and dashboard use is there.
    let dashboard = include_str!("../../../../../contrib/grafana/mqraft.json");
    let texts = [
        include_str!("../../../../../contrib/prometheus/alerts.yml"),
        dashboard,
    ];
    for text in texts {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in words.filter(|word| word.starts_with("mqraft_")) {
            let name = name.trim_end_matches("_bucket");
            let is_there = page.contains(&format!("# TYPE {name} "));
            assert!(is_there, "there is no {name}");
        }
    }
}

#[test]
fn strangers_get_a_short_refusal() {
    let bench = Bench::start();
    let (_node, port) = lone(&bench, "open", "");
    let get_with =
        |headers: &str| send(port, "GET", "/api/get?key=door", headers, "").expect("an answer");
    assert_eq!(get_with("").status, 200);
    for headers in [
        "Host: evil.example\r\n",
        "Origin: http://evil.example\r\n",
        "Origin: null\r\n",
        "Sec-Fetch-Site: cross-site\r\n",
    ] {
        let refused = get_with(headers);
        assert_eq!(
            (refused.status, refused.json()["error"].as_str()),
            (403, Some("forbidden"))
        );
        assert!(refused.body.len() < 300, "{refused:?}");
    }
    let put = r#"{"op":"put","key":"door","value":"open"}"#;
    assert_eq!(ask(port, "", put).json()["error"], "read_only");
    assert_eq!(ask(port, "", r#"{"op":"transfer"}"#).status, 403);
    let large = format!(r#"{{"op":"get","key":"{}"}}"#, "x".repeat(200_000));
    let refused = ask(port, "", &large);
    assert_eq!(
        (refused.status, refused.json()["error"].as_str()),
        (413, Some("too_large"))
    );
    assert_eq!(ask(port, "", "{").status, 400);
    assert_eq!(get(port, "/etc/passwd").status, 404);

    let (_node, port) = with_token(&bench, "closed");
    let bearer =
        |token: &str| format!("Host: gw-1.plant.example\r\nAuthorization: Bearer {token}\r\n");
    assert_eq!(ask(port, &bearer(TOKEN), put).json()["applied"], true);
    assert_eq!(ask(port, "", put).status, 401);
    assert_eq!(ask(port, &bearer("a-guess-of-the-token!"), put).status, 401);
    for path in ["/metrics", "/api/leader", "/api/view"] {
        assert_eq!(get(port, path).status, 401, "{path}");
    }
    for path in ["/", "/healthz", "/readyz"] {
        assert_eq!(get(port, path).status, 200, "{path}");
    }
}

#[test]
fn other_machines_need_a_token() {
    let bench = Bench::without_broker();
    let node = "node --id a --voters a --data-dir a --insecure --broker mqtt://127.0.0.1:1";
    let refused = bench
        .run(&format!("{node} --http 0.0.0.0:7373"))
        .expect_exit(2);
    refused.assert_stderr_has("--http-token-file");
}

/// The `curl` lines of the manual, each with the answer that the page shows.
#[test]
fn the_page_is_what_happens() {
    require!(program_or_skip("curl"));
    let bench = Bench::start();
    let (_open, open) = lone(&bench, "open", "--request-write door/");
    let (_closed, closed) = with_token(&bench, "closed");
    let blocks = blocks(DOC, "curl ");
    assert!(blocks.len() >= 3, "the page has fewer commands than it had");
    for block in blocks {
        let mut said = String::new();
        for command in &block.commands {
            let port = if command.contains("http.token") {
                closed
            } else {
                open
            };
            let command = command.replace("localhost:7373", &format!("localhost:{port}"));
            let command = command.replacen("curl ", "curl -sS --max-time 20 ", 1);
            let mut shell = Command::new("sh");
            let shell = shell.current_dir(bench.dir.path()).args(["-c", &command]);
            let output = shell.output().expect("sh starts");
            assert!(output.stderr.is_empty(), "{command}: {output:?}");
            said.push_str(&String::from_utf8_lossy(&output.stdout));
        }
        let (said_alike, expected) = (comparable(&said, false), comparable(&block.says, false));
        assert_eq!(said_alike, expected, "{:#?} says\n{said}", block.commands);
    }
}

#[test]
fn a_request_that_is_sent_again_is_done_once() {
    let bench = Bench::start();
    let (_node, port) = lone(&bench, "open", "--request-write door/");
    let put = r#"{"op":"put","key":"door/1","value":"open","id":"7"}"#;
    let first = ask(port, "", put).json();
    assert_eq!(
        (&first["applied"], &first["id"]),
        (&true.into(), &"7".into())
    );
    let other = r#"{"op":"put","key":"door/1","value":"shut"}"#;
    assert_eq!(ask(port, "", other).json()["applied"], true);
    let again = ask(port, "", put).json();
    assert_eq!(again["repeated"], true, "{again}");
    assert_eq!(again["revision"], first["revision"]);
    assert_eq!(get(port, "/api/get?key=door/1").json()["value"], "shut");
}

/// A lock over HTTP and one of `mqraft lock` exclude each other, and the one that waits is next.
#[test]
fn a_lock_is_the_same_for_programs() {
    let bench = Bench::start();
    let (_node, port) = with_token(&bench, "closed");
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let lock = r#"{"op":"lock","name":"backup","owner":"nas","seconds":60}"#;
    let held = ask(port, &token, lock).json();
    assert_eq!(held["held"], true, "{held}");
    assert_eq!(
        ask(port, &token, lock).json(),
        held,
        "asked again it is the same"
    );
    let program = format!(
        "lock backup --no-wait --cluster closed {} -- true",
        bench.insecure()
    );
    bench.run(&program).expect_exit(1);
    let unlock = r#"{"op":"unlock","name":"backup","owner":"nas"}"#;
    assert_eq!(ask(port, &token, unlock).json()["released"], true);
    bench.run_ok(&program);
}

/// A lock that is asked for again for another time lives for that time, and its owner keeps its place.
#[test]
fn a_lock_lives_for_as_long_as_was_asked_last() {
    let bench = Bench::start();
    let (_node, port) = with_token(&bench, "closed");
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let lock = |owner: &str, seconds: u32| {
        let lock =
            format!(r#"{{"op":"lock","name":"backup","owner":"{owner}","seconds":{seconds}}}"#);
        ask(port, &token, &lock).json()
    };
    let times = || {
        let leases = ask(port, &token, r#"{"op":"leases"}"#).json();
        let leases = leases["leases"].as_array().expect("a list").clone();
        let times = leases.iter().filter(|lease| lease["keys"] != 0);
        let mut times: Vec<_> = times.map(|lease| lease["seconds"].as_f64()).collect();
        times.sort_by(|a, b| a.partial_cmp(b).expect("numbers"));
        times
    };
    let held = lock("nas-1", 60);
    let queued = lock("nas-2", 60);
    assert_eq!(queued["ahead"], 1, "{queued}");
    assert_eq!(lock("nas-1", 3_600), held);
    assert_eq!(lock("nas-2", 600), queued);
    assert_eq!(times(), [Some(600.0), Some(3_600.0)]);
}

/// Prometheus may scrape every second.
#[cfg(target_os = "linux")]
#[test]
fn a_scrape_takes_little() {
    let bench = Bench::start();
    let (node, port) = lone(&bench, "open", "");
    // In hundredths of a second, user and system.
    let used = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.child.id()));
        let stat = stat.expect("it runs");
        let (_, fields) = stat.rsplit_once(") ").expect("fields");
        let fields = fields.split(' ').skip(11).take(2);
        fields
            .map(|field| field.parse::<u32>().expect("a number"))
            .sum::<u32>()
    };
    let before = used();
    for _ in 0..sized(5, 100) {
        assert_eq!(get(port, "/metrics").status, 200);
    }
    let used = used() - before;
    if is_full() {
        assert!(used < 100, "100 scrapes took {used} hundredths of a second");
    }
}

/// As many requests as one process can send: most are refused, and the cluster keeps its leader.
#[test]
fn a_flood_does_not_reach_the_cluster() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::start();
    let (node, port) = lone(&bench, "open", steady());
    let (refused, served) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let begun = Instant::now();
    let until = begun + sized(PATIENCE / 6, PATIENCE);
    let (senders, enough) = sized((2, 1), (8, 500));
    std::thread::scope(|flood| {
        for _ in 0..senders {
            flood.spawn(|| {
                while refused.load(Ordering::Relaxed) < enough && Instant::now() < until {
                    let reply = send(port, "GET", "/api/list?prefix=", "", "");
                    let status = reply.map_or(0, |reply| reply.status);
                    refused.fetch_add(usize::from(status == 429), Ordering::Relaxed);
                    served.fetch_add(usize::from(status == 200), Ordering::Relaxed);
                }
            });
        }
    });
    let allowed = 200 + 100 * (begun.elapsed().as_secs() as usize + 1);
    assert!(served.into_inner() <= allowed, "the flood is let in");
    // A busy machine cannot send enough requests to reach the limit.
    assert!(refused.into_inner() >= sized(0, 500), "too few refusals");
    assert_eq!(get(port, "/healthz").status, 200);
    node.assert_not_logged("is_leader is false");
    let answers = || get(port, "/api/leader").status == 200;
    eventually!(answers);
}

/// `mqraft ui` needs no server of any node, and gives its page a token.
#[test]
fn the_page_of_a_client_may_do_what_an_operator_may() {
    let bench = Bench::start();
    let nodes = bench.cluster(&format!("{} {}", bench.insecure(), steady()));
    let leader = bench.await_leader();
    let ui = bench.launch("ui --http 127.0.0.1:0");
    ui.expect_soon(|| ui.stdout().contains('#'));
    let said = ui.stdout();
    let url = said.split_whitespace().nth(1).expect("an address");
    let (address, token) = url.split_once("/#").expect("a token");
    let (_, port) = address.rsplit_once(':').expect("a port");
    let port = port.parse().expect("a number");
    assert_eq!(get(port, "/").status, 200);
    assert_eq!(get(port, "/api/leader").status, 401);
    let token = format!("Authorization: Bearer {token}\r\n");
    let told = ask(port, &token, r#"{"op":"leader"}"#).json();
    assert_eq!(told["leader"], leader, "{told}");
    let next = if leader == "gw-2" { "gw-3" } else { "gw-2" };
    let transfer = format!(r#"{{"op":"transfer","to":"{next}"}}"#);
    let told = ask(port, &token, &transfer).json();
    assert_eq!(told["leader"], next, "{told} {}", nodes[0].log());
}
