//! `mqraft ui`, as scripts and browsers meet it.

use std::net::TcpListener;

use testkit::http::{ask, get};
use testkit::{Bench, PATIENCE, Process, require_mosquitto, wait_for};

/// The port and the token of the address that it prints.
fn address(ui: &Process) -> (u16, String) {
    let is_open = wait_for(PATIENCE, || ui.stdout().contains("Ctrl-C"));
    assert!(is_open, "{}", ui.log());
    let said = ui.stdout();
    let url = said.split_whitespace().nth(1).expect("an address");
    let (address, token) = url.split_once("/#").expect("a token");
    let (_, port) = address.rsplit_once(':').expect("a port");
    (port.parse().expect("a number"), token.to_owned())
}

/// Beside a node that has the usual port.
#[test]
fn it_starts_where_a_node_has_its_port() {
    require_mosquitto!();
    let bench = Bench::start();
    // If this fails, another process has it.
    let _node = TcpListener::bind("127.0.0.1:7373");
    let ui = bench.process(&format!("ui {}", bench.insecure()));
    let (port, token) = address(&ui);
    assert_ne!(port, 7373);
    assert_eq!(get(port, "/").status, 200);
    assert_eq!(ask(port, "", r#"{"op":"leader"}"#).status, 401);
    assert!(!token.is_empty());
    // An address that is asked for is taken or refused.
    let refused = bench.run(&format!("ui --http 7373 {}", bench.insecure()));
    let refused = refused.expect_exit(2).stderr;
    assert!(
        refused.contains("cannot listen on 127.0.0.1:7373"),
        "{refused}"
    );
}

#[test]
fn it_is_ready_once_there_is_a_leader() {
    require_mosquitto!();
    let bench = Bench::start();
    let ui = bench.process(&format!("ui --http 127.0.0.1:0 {}", bench.insecure()));
    let (port, _) = address(&ui);
    let missing = get(port, "/readyz");
    assert_eq!(
        (missing.status, missing.body.as_str()),
        (503, "no leader\n")
    );
    let node = bench.process(&bench.lone_node("gw-1"));
    let is_ready = wait_for(PATIENCE, || get(port, "/readyz").status == 200);
    assert!(is_ready, "{}", node.log());
}
