//! The HTTP server's tokens, health checks and frames.

#![cfg(feature = "http")]

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use rustix::process::Signal;
use testkit::http::{ask, get, port_of, send};
use testkit::{Bench, PATIENCE, Process, Text};

const OPERATOR: &str = "the-token-of-operators";
const READER: &str = "the-token-of-prometheus";
const PUT: &str = r#"{"op":"put","key":"door/1","value":"open"}"#;

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn status(port: u16, path: &str, token: &str) -> u16 {
    send(port, "GET", path, &bearer(token), "")
        .expect("an answer")
        .status
}

fn start(bench: &Bench, flags: &str) -> (Process, u16) {
    bench.write("token", OPERATOR);
    bench.write("read", READER);
    let http = "--http 127.0.0.1:0 --http-token-file token --http-read-token-file read";
    let node = bench.process(&format!("{} {http} {flags}", bench.lone_node("gw-1")));
    let port = port_of(&node);
    node.expect_log("is_leader is true");
    (node, port)
}

fn connect(port: u16, head: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a server");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    stream
        .write_all(format!("{head}\r\n").as_bytes())
        .expect("sent");
    stream
}

fn rest(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("it ends");
    text
}

#[test]
fn a_token_is_replaced_on_sighup_and_its_watches_end() {
    let bench = Bench::start();
    let (node, port) = start(&bench, "");
    let mut watch = connect(
        port,
        &format!("GET /api/watch?prefix= HTTP/1.0\r\n{}", bearer(OPERATOR)),
    );
    let mut first = [0; 12];
    watch.read_exact(&mut first).expect("an answer");
    assert!(first.ends_with(b"200"));

    for (unusable, why) in [("short", "at least 16"), (READER, "the same token")] {
        bench.write("token", unusable);
        node.signal(Signal::HUP);
        node.expect_log(why);
        assert_eq!(status(port, "/api/leader", OPERATOR), 200);
    }
    let (new, new_reader) = ("another-token-of-operators", "another-token-of-readers");
    bench.write("token", new);
    bench.write("read", new_reader);
    node.signal(Signal::HUP);
    node.expect_log("HTTP tokens reloaded");
    assert_eq!(ask(port, &bearer(new), PUT).status, 200);
    let statuses = [OPERATOR, READER, new_reader].map(|token| status(port, "/metrics", token));
    assert_eq!(statuses, [401, 401, 200]);
    rest(watch).assert_lacks("door/1");
}

#[test]
fn the_read_token_only_reads_and_a_stale_one_starves_neither() {
    let bench = Bench::start();
    let (_node, port) = start(&bench, "--request-write door/");
    for write in [
        PUT,
        r#"{"op":"txn","then":[{"add":"door/n"}]}"#,
        r#"{"op":"lock","name":"door","owner":"a","seconds":5}"#,
        r#"{"op":"transfer"}"#,
        r#"{"op":"stop","name":"pump"}"#,
    ] {
        let refused = ask(port, &bearer(READER), write);
        assert_eq!(refused.status, 403, "{write}: {refused:?}");
    }
    ask(port, &bearer(READER), PUT)
        .body
        .assert_contains("this token only reads");
    flood(port);
    assert_eq!(status(port, "/metrics", READER), 200);
    assert_eq!(status(port, "/api/get?key=a", READER), 200);
    assert_eq!(ask(port, &bearer(OPERATOR), PUT).status, 200);
    assert_eq!(get(port, "/").status, 200);
}

/// Sends a wrong token until that is throttled.
fn flood(port: u16) {
    let mut statuses = (0..1_000).map(|_| status(port, "/metrics", "a-token-of-last-year"));
    assert!(statuses.any(|status| status == 429));
}

#[test]
fn health_is_checked_as_balancers_do_it() {
    let bench = Bench::start();
    let (_node, port) = start(&bench, "");
    for (line, expected) in [
        ("OPTIONS /", 200),
        ("OPTIONS *", 200),
        ("OPTIONS /healthz", 200),
        ("OPTIONS /readyz", 200),
        ("HEAD /readyz/", 200),
        ("GET /healthz?t=1", 200),
        ("GET /active/pump/", 503),
    ] {
        // Without a Host, and with the sender's side closed at once.
        let check = connect(port, &format!("{line} HTTP/1.0\r\n"));
        check.shutdown(Shutdown::Write).expect("a socket");
        let answer = rest(check);
        assert!(
            answer.starts_with(&format!("HTTP/1.0 {expected}")),
            "{line}: {answer}"
        );
    }
}

#[test]
fn only_a_named_site_may_frame_the_page() {
    let bench = Bench::start();
    let (_node, port) = start(&bench, "--http-allow-frame http://ha.local:8123/");
    let framed =
        "Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: iframe\r\n";
    let page = send(port, "GET", "/", framed, "").expect("an answer");
    assert_eq!(page.status, 200);
    page.head
        .assert_contains("frame-ancestors http://ha.local:8123\r\n");
    let foreign = format!("Origin: http://ha.local:8123\r\n{}", bearer(OPERATOR));
    assert_eq!(ask(port, &foreign, PUT).status, 403);
    let refused = bench.ask("ui --http 127.0.0.1:0 --http-allow-frame ha.local");
    refused.expect_failure(2, "as in http://homeassistant.local:8123");
}
