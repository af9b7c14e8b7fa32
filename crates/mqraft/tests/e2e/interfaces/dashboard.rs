//! The dashboard of a real cluster, and `mqraft ui`. The campaign has further tests in a browser.

#![cfg(feature = "http")]

use std::net::TcpListener;
use std::time::Duration;

use testkit::http::{ask, get, port_of, ui_address};
use testkit::{Bench, Browser, PATIENCE, Text, VOTERS};

use super::steady;

/// How soon the page shows what has happened.
const SOON: Duration = Duration::from_secs(1);

#[test]
fn a_takeover_is_seen_within_a_second() {
    let _turn = testkit::Turn::timed_and_heavy();
    let Some(browser) = Browser::start() else {
        return;
    };
    // Other tests may keep the machine busy at one moment, not at three.
    let limit = testkit::time_limit(SOON);
    let mut took = Vec::new();
    while took.len() < 3 && took.last().is_none_or(|last| *last >= limit) {
        took.push(see_takeover(&browser));
    }
    assert!(took.last() < Some(&limit), "it took {took:?}");
}

/// The leader is killed, and the page shows which node took over, and why. Returns how long that took.
fn see_takeover(browser: &Browser) -> Duration {
    let bench = Bench::start();
    let flags = format!("{} --http 127.0.0.1:0 {}", bench.insecure(), steady());
    let mut nodes = bench.cluster(&flags);
    let leader = bench.await_leader();
    let at = nodes.iter().position(|node| node.is_called(&leader));
    let mut killed = nodes.swap_remove(at.expect("one of ours"));

    browser.open(&format!("http://localhost:{}/", port_of(&nodes[0])));
    browser.await_text("#leader", &leader, PATIENCE);
    browser.await_text("#verdict", "3 of 3 voters online", PATIENCE);
    browser.await_text("#nodes tbody", "leader", PATIENCE);
    // Measured in the page itself: the driver takes its time.
    browser.run(
        "window.seen = { before: document.querySelector('#leader').innerText };
         new MutationObserver(() => {
           const leader = document.querySelector('#leader').innerText;
           const cause = document.querySelector('#timeline li .why')?.innerText ?? '';
           if (leader !== seen.before && cause.includes('went offline')) seen.at ??= Date.now();
         }).observe(document.body, { subtree: true, childList: true, characterData: true });",
    );
    let killed_at = std::time::SystemTime::now();
    killed.kill();
    let cause = format!("{leader} went offline");
    browser.await_text("#cause", &cause, PATIENCE);
    browser.await_text("#timeline", &cause, PATIENCE);
    browser.await_text("#problems", &format!("voter {leader} is offline"), PATIENCE);
    let next = browser.text("#leader");
    assert!(next != leader && VOTERS.contains(&next), "{next}");
    let since_1970 = killed_at
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970");
    let seen = browser.run("return seen.at").as_u64().expect("it was seen");
    Duration::from_millis(seen).saturating_sub(since_1970)
}

/// Beside a node that has the usual port.
#[test]
fn it_starts_where_a_node_has_its_port() {
    let bench = Bench::start();
    // If this fails, another process has it.
    let _node = TcpListener::bind("127.0.0.1:7373");
    let ui = bench.launch("ui");
    let (port, token) = ui_address(&ui);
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
    let bench = Bench::start();
    let ui = bench.launch("ui --http 127.0.0.1:0");
    let (port, _) = ui_address(&ui);
    let missing = get(port, "/readyz");
    assert_eq!(
        (missing.status, missing.body.as_str()),
        (503, "no leader\n")
    );
    let node = bench.lone_voter();
    node.expect_soon(|| get(port, "/readyz").status == 200);
}
