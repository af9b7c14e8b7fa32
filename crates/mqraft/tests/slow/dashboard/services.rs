//! Services on the dashboard.

use testkit::http::port_of;
use testkit::{Bench, Browser, PATIENCE, Process};

const TOKEN: &str = "a-token-for-the-tests";

/// Offers a service on a machine.
fn offer(bench: &Bench, name: &str, machine: &str, program: &str) -> Process {
    bench.launch(&format!("run --name {name} --id {machine} -- {program}"))
}

/// A lone node, and its page with an operator's rights on a phone.
fn operators_page(bench: &Bench, browser: &Browser) -> Process {
    bench.write("http.token", TOKEN);
    let flags = "--http 127.0.0.1:0 --http-token-file http.token";
    let node = bench.process(&format!("{} {flags}", bench.lone_node("gw-1")));
    node.expect_log("is_leader is true");
    browser.as_phone();
    browser.open(&format!("http://localhost:{}/#{TOKEN}", port_of(&node)));
    node
}

#[test]
fn an_operator_moves_a_service_on_a_phone() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = operators_page(&bench, &browser);
    let (name, standby) = ("<img>&amp;", "<script>\"b\"");
    let _first = offer(&bench, name, "site-a", "sleep 600");
    browser.await_text(".service .machine", "on site-a", PATIENCE);
    browser.await_text(".service .badge", "running", PATIENCE);
    browser.await_text(".service .since", "since", PATIENCE);
    assert_eq!(browser.text(".service h2"), name);
    let button = "document.querySelector('.service button')";
    assert_eq!(browser.run(&format!("return {button}.disabled")), true);

    let _second = offer(&bench, name, standby, "sleep 600");
    browser.await_text(".standbys", &format!("{standby} ready"), PATIENCE);
    let fits = "return document.querySelector('.service').getBoundingClientRect().bottom < 760
        && document.documentElement.scrollWidth <= 390";
    assert_eq!(browser.run(fits), true);
    browser.run(&format!("{button}.click()"));
    assert_eq!(browser.text("#ask option"), standby);
    browser.run("document.querySelector('#ask-yes').click()");
    browser.await_text(".outcome", &format!("Moved to {standby}."), PATIENCE);
    assert_eq!(browser.text(".service .machine"), format!("on {standby}"));
    browser.await_text(".service dl", "an operator moved it from site-a", PATIENCE);
    let made = "return document.querySelectorAll('main img, main script').length";
    assert_eq!(browser.run(made), 0);
}

#[test]
fn a_fault_comes_first_and_a_lost_server_makes_all_unknown() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let mut node = operators_page(&bench, &browser);
    let _works = offer(&bench, "alarms", "site-a", "sleep 600");
    let mut lock = bench.command(&format!("lock backup {} -- sleep 600", bench.insecure()));
    lock.env("MQRAFT_ID", "site-c");
    let _lock = Process::start(lock, &bench);
    browser.await_text("#queues", "held by site-c", PATIENCE);
    browser.await_text(".service .badge", "running", PATIENCE);
    browser.await_text("#verdict[data-level=ok]", "1 of 1 voters", PATIENCE);

    let _fails = offer(&bench, "zigbee", "site-b", "false");
    browser.await_text(".service[data-level=down]:first-child", "zigbee", PATIENCE);
    let verdict = "#verdict[data-level=degraded]";
    browser.await_text(verdict, "Degraded: 1 problem", PATIENCE);
    browser.await_text("#problems", "service \"zigbee\" is failing", PATIENCE);
    let is_first = "return document.querySelector('#health').getBoundingClientRect().top < 100";
    assert_eq!(
        browser.run(is_first),
        true,
        "a phone shows the verdict at the top"
    );

    node.kill();
    browser.await_text(".service:last-child .badge", "unknown", PATIENCE);
    browser.await_text("#verdict", "Unknown", PATIENCE);
    browser.await_text("#queues", "The holders are unknown", PATIENCE);
    assert!(!browser.text("#queues").contains("held by"));
}

#[test]
fn a_page_that_is_opened_without_a_majority_names_the_services_as_unknown() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let mut nodes = bench.cluster(&format!("{} --http 127.0.0.1:0", bench.insecure()));
    bench.await_leader();
    let port = port_of(&nodes[0]);
    let _service = offer(&bench, "collector", "site-a", "sleep 600");
    // The page of another node: the first one has had no visitor when the others fail.
    browser.open(&format!("http://localhost:{}/", port_of(&nodes[1])));
    browser.await_text(".service .badge", "running", PATIENCE);
    assert_eq!(browser.text(".service button"), "", "it needs the token");
    let has_applied = || {
        testkit::http::get(port, "/metrics")
            .body
            .contains("mqraft_state_locks 1")
    };
    testkit::eventually!(has_applied);

    nodes[1..].iter_mut().for_each(Process::kill);
    browser.open(&format!("http://localhost:{port}/"));
    browser.await_text("#verdict", "Down: no quorum", PATIENCE);
    assert_eq!(browser.text(".service h2"), "collector");
    assert_eq!(browser.text(".service .badge"), "unknown");
}

#[test]
fn the_page_says_what_is_survived_and_how_old_the_files_are() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = operators_page(&bench, &browser);
    browser.await_text("#survives", "Does not survive: the loss of gw-1", PATIENCE);
    std::fs::create_dir(bench.path("files")).expect("a folder");
    bench.write("files/count", "1");
    let _service = bench.launch("run --name meter --id site-a --sync-dir files -- sleep 600");
    browser.await_text(".service .copied", "last change copied", PATIENCE);
    assert!(!browser.text("#summary").contains("term "));
}

/// Presses the button of an order, and confirms it.
fn order(browser: &Browser, op: &str) {
    let button = format!("[data-order={op}]");
    testkit::eventually!(|| !browser.text(&button).is_empty());
    browser.run(&format!(
        "document.querySelector('{button}').click(); document.querySelector('#ask-yes').click()"
    ));
    testkit::eventually!(|| browser.run("return document.querySelector('#ask').open") == false);
}

#[test]
fn an_operator_pauses_restarts_and_resumes_a_service() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = operators_page(&bench, &browser);
    let site = offer(&bench, "pump", "site-a", "sleep 600");
    browser.await_text(".service .badge", "running", PATIENCE);
    order(&browser, "pause");
    browser.await_text(".service[data-level=degraded] .badge", "paused", PATIENCE);
    browser.await_text("#problems", "is paused", PATIENCE);
    assert_eq!(browser.text("main").matches("is paused").count(), 1);
    order(&browser, "restart");
    site.expect_soon(|| site.log().matches("program started").count() == 2);
    order(&browser, "resume");
    browser.await_text(".service[data-level=ok] .badge", "running", PATIENCE);
}

#[test]
fn the_history_has_a_strip_and_keeps_a_checks_output_as_text() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = operators_page(&bench, &browser);
    let mut first = bench.command(&format!(
        "run --name pump --id site-a --check-interval 100ms {}",
        bench.insecure()
    ));
    first.args(["--check", "! cat sick 2>/dev/null", "--", "sleep", "600"]);
    let _first = Process::start(first, &bench);
    browser.await_text(".service .badge", "healthy", PATIENCE);
    let _second = offer(&bench, "pump", "site-b", "sleep 600");
    browser.await_text(".standbys", "no run on record", PATIENCE);
    browser.await_text(".history summary", "1 event", PATIENCE);
    browser.run("document.querySelector('.history summary').click()");

    bench.write("sick", "<img src=x>");
    browser.await_text(".history li", "Moved from site-a to site-b", PATIENCE);
    browser.await_text(".history li", "<img src=x>", PATIENCE);
    browser.await_text(".history li", "of downtime", PATIENCE);
    let count = |selector: &str| {
        browser.run(&format!(
            "return document.querySelectorAll('{selector}').length"
        ))
    };
    assert_eq!(
        [".lane .ran", ".lane .failure", "main img"].map(count),
        [2, 1, 0]
    );
    assert_eq!(
        browser.run("return document.documentElement.scrollWidth <= 390"),
        true
    );
}

#[test]
fn an_operator_drills_a_service() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = operators_page(&bench, &browser);
    let _first = offer(&bench, "pump", "site-a", "sleep 600");
    browser.await_text(".service .badge", "running", PATIENCE);
    let _second = offer(&bench, "pump", "site-b", "sleep 600");
    order(&browser, "drill");
    browser.await_text(".drill", "has passed", PATIENCE);
    browser.await_text(".drill", "site-b: ", PATIENCE);
    assert_eq!(browser.text(".service .machine"), "on site-a");
}

#[test]
fn a_crash_loop_has_one_lane_and_shows_its_error() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = operators_page(&bench, &browser);
    bench.write("crash", "echo '<b>no port' >&2; exit 1");
    let _sites = ["site-a", "site-b"].map(|site| offer(&bench, "meter", site, "sh crash"));
    browser.await_text(".lanes", "failing in turn", PATIENCE);
    browser.await_text(".service .since", "failures", PATIENCE);
    browser.await_text(".last-error", "<b>no port", PATIENCE);
    assert_eq!(
        browser.run("return document.querySelectorAll('.lane .failure').length"),
        1
    );
    assert!(!browser.text("body").contains('`'));
}
