//! `mqraft ui` in a browser.

use rustix::process::Signal;
use testkit::http::ui_address;
use testkit::{Bench, Browser, PATIENCE, Text, take_node};

#[test]
fn a_stop_is_no_failure_and_nothing_stale_is_shown_as_current() {
    let mut bench = Bench::start();
    let Some(browser) = Browser::start() else {
        return;
    };
    let mut nodes = bench.cluster_with_leader();
    let mut ui = bench.launch("ui --http 127.0.0.1:0");
    let (port, token) = ui_address(&ui);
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
