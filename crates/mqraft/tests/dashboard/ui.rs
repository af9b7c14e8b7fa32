//! `mqraft ui`, as scripts and browsers meet it.

use std::net::TcpListener;

use testkit::http::{ask, get};
use testkit::{Process, Text, bench_or_skip};

/// The port and the token of the address that it prints.
fn address(ui: &Process) -> (u16, String) {
    ui.expect_soon(|| ui.stdout().contains("Ctrl-C"));
    let said = ui.stdout();
    let url = said.split_whitespace().nth(1).expect("an address");
    let (address, token) = url.split_once("/#").expect("a token");
    let (_, port) = address.rsplit_once(':').expect("a port");
    (port.parse().expect("a number"), token.to_owned())
}

/// Beside a node that has the usual port.
#[test]
fn it_starts_where_a_node_has_its_port() {
    let bench = bench_or_skip!();
    // If this fails, another process has it.
    let _node = TcpListener::bind("127.0.0.1:7373");
    let ui = bench.launch("ui");
    let (port, token) = address(&ui);
    assert_ne!(port, 7373);
    assert_eq!(get(port, "/").status, 200);
    assert_eq!(ask(port, "", r#"{"op":"leader"}"#).status, 401);
    assert!(!token.is_empty());
    // An address that is asked for is taken or refused.
    let refused = bench.ask("ui --http 7373");
    let refused = refused.expect_exit(2).stderr;
    refused.assert_contains("cannot listen on 127.0.0.1:7373");
}

#[test]
fn it_is_ready_once_there_is_a_leader() {
    let bench = bench_or_skip!();
    let ui = bench.launch("ui --http 127.0.0.1:0");
    let (port, _) = address(&ui);
    let missing = get(port, "/readyz");
    assert_eq!(
        (missing.status, missing.body.as_str()),
        (503, "no leader\n")
    );
    let node = bench.lone_voter();
    node.expect_soon(|| get(port, "/readyz").status == 200);
}
