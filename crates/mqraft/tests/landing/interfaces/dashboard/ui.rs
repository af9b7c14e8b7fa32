//! `mqraft ui`, as scripts and browsers meet it.

use std::net::TcpListener;

use rustix::process::Signal;
use testkit::http::{ask, get};
use testkit::{PATIENCE, Process, Text, bench_or_skip, take_node};

use super::browser::Browser;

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

#[test]
fn a_stop_is_no_failure_and_nothing_stale_is_shown_as_current() {
    let mut bench = bench_or_skip!();
    let Some(browser) = Browser::start() else {
        return;
    };
    let mut nodes = bench.cluster_with_leader();
    let mut ui = bench.launch("ui --http 127.0.0.1:0");
    let (port, token) = address(&ui);
    browser.open(&format!("http://127.0.0.1:{port}/#{token}"));
    browser.await_text("#verdict", "3 of 3 voters online", PATIENCE);

    let stopped = browser.text("#leader");
    take_node(&mut nodes, &stopped).expect_exit_on(Signal::TERM, 0);
    browser.await_text(
        "#problems",
        &format!("voter {stopped} was stopped"),
        PATIENCE,
    );
    browser.await_text("#nodes tbody", "voter, stopped", PATIENCE);
    browser.await_text("#cause", &format!("{stopped} was stopped"), PATIENCE);
    browser.text("main").assert_lacks("offline");

    bench.broker().kill();
    browser.await_text("#leader", "unknown", PATIENCE);
    browser.await_text("#lead", "last seen: gw-", PATIENCE);
    let doctor = format!("mqraft doctor --broker {}", bench.url());
    browser.await_text("#problems", &doctor, PATIENCE);
    browser.text("#nodes tbody").assert_lacks("leader");

    bench.broker().restart();
    browser.await_text("#nodes tbody", "leader", PATIENCE);
    ui.kill();
    browser.await_text("#leader", "unknown", PATIENCE);
    browser.text("#nodes tbody").assert_lacks("follower");
    assert_eq!(
        browser.run("return document.title"),
        "leader unknown · default"
    );
}
