//! Tests the dashboard of a running cluster in a real browser.

#![cfg(feature = "http")]

mod services;
mod ui;

use testkit::http::{ask, port_of};
use testkit::{Bench, Browser, PATIENCE, Process, eventually};

/// Whatever users call their things, it is text.
#[test]
fn what_users_write_stays_text() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let nasty = r#"<script>document.title='x'</script><img src=x onerror=alert(1)>"'&amp;"#;
    let flags = "--cluster plant-a --http 127.0.0.1:0 --http-token-file http.token --tag";
    let mut command = bench.command(&format!("{} {flags}", bench.lone_node("gw-1")));
    command.arg(format!("hall={nasty}"));
    let token = "a-token-for-the-tests";
    bench.write("http.token", token);
    let node = Process::start(command, &bench);
    let port = port_of(&node);
    node.expect_log("is_leader is true");
    let header = format!("Authorization: Bearer {token}\r\n");
    let name = nasty.replace('/', "|");
    for request in [
        serde_json::json!({ "op": "put", "key": nasty, "value": nasty }),
        serde_json::json!({ "op": "lock", "name": name, "owner": name, "seconds": 600 }),
    ] {
        let done = ask(port, &header, &request.to_string());
        assert_eq!(done.status, 200, "{done:?}");
    }

    browser.open(&format!("http://localhost:{port}/"));
    browser.await_text("#ask", "Token", PATIENCE);
    browser.enter("#ask input", token);
    browser.await_text("#nodes .tag", &format!("hall={nasty}"), PATIENCE);
    browser.await_text("#keys .key", nasty, PATIENCE);
    browser.await_text("#keys .value", nasty, PATIENCE);
    browser.await_text("#queues h3", &name, PATIENCE);
    browser.await_text("#queues li", &name, PATIENCE);
    let made = "return document.querySelectorAll('main img, main script').length";
    assert_eq!(browser.run(made), 0);
    let title = browser.run("return document.title");
    assert_eq!(title, "gw-1 · plant-a");

    // An operator deletes the key, and is asked before.
    browser.run("document.querySelector('#keys button.small').click()");
    browser.await_text("#ask", nasty, PATIENCE);
    browser.run("document.querySelector('#ask-yes').click()");
    await_no_keys(&browser);
}

/// Over a slow link the keys take several answers, and others write meanwhile.
#[test]
fn keys_are_shown_while_others_write() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let flags = "--cluster plant-a --http 127.0.0.1:0 --http-token-file http.token";
    let command = bench.command(&format!("{} {flags}", bench.lone_node("gw-1")));
    let token = "a-token-for-the-tests";
    bench.write("http.token", token);
    let node = Process::start(command, &bench);
    let port = port_of(&node);
    node.expect_log("is_leader is true");
    let header = format!("Authorization: Bearer {token}\r\n");
    let put = |key: &str, value: &str| {
        let request = serde_json::json!({ "op": "put", "key": key, "value": value });
        let done = ask(port, &header, &request.to_string());
        assert_eq!(done.status, 200, "{done:?}");
    };
    // Three of them fit one answer.
    for n in 0..12 {
        put(&format!("door/{n:02}"), &"x".repeat(30_000));
    }

    browser.open(&format!("http://localhost:{port}/"));
    browser.await_text("#ask", "Token", PATIENCE);
    browser.enter("#ask input", token);
    browser.await_text("#keys-count", "12", PATIENCE);
    browser.run(
        "const ask = window.fetch;
         window.fetch = async (...request) => {
           await new Promise((done) => setTimeout(done, 400));
           return ask(...request);
         };",
    );
    put("door/new", "open");
    let is_shown = testkit::wait_for(PATIENCE, || {
        put("tick", "tock");
        browser.text("#keys").contains("door/new")
    });
    assert!(is_shown, "{}", browser.text("#keys-count"));
}

/// A witness has no copy of the state: its page shows what the others have.
#[test]
fn the_page_of_a_witness_shows_the_keys() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let start = |program: &str, id: &str, flags: &str| {
        let dir = bench.path(id).display().to_string();
        let node = format!("{program} --id {id} --voters a,b,w --data-dir {dir}");
        bench.launch(&format!("{node} {flags}"))
    };
    let _nodes = [start("node", "a", "--metric 0"), start("node", "b", "")];
    let witness = start("witness", "w", "--http 127.0.0.1:0");
    bench.await_leader();
    // Shorter as Base64 than with its quotes escaped.
    let json = r#"["a","b","c","d","e","f","g","h"]"#;
    bench.ask_ok(&format!("put config {json}"));

    browser.open(&format!("http://localhost:{}/", port_of(&witness)));
    browser.await_text("#keys .value", json, PATIENCE);
    assert_eq!(browser.text("#figures"), "", "they are folded away");
    browser.run("document.querySelector('#internals summary').click()");
    browser.await_text("#figures", "Revision", PATIENCE);
    assert!(!browser.text("#figures").contains("State"));
    bench.ask_ok("put door open");
    browser.await_text("#keys", "door", PATIENCE);
    // The nodes are in the order of their roles and names; only one has a metric.
    let metrics = "return [...document.querySelectorAll('#nodes [data-label=metric]')]
        .map((cell) => cell.textContent).sort().join()";
    assert_eq!(browser.run(metrics), ",,0");
}

/// Waits until the page has read the keys and found none. It holds these words before, but hides them.
fn await_no_keys(browser: &Browser) {
    let script =
        "const e = document.querySelector('#keys-empty'); return e.hidden ? '' : e.textContent";
    let is_shown = || browser.run(script) == "There is no key yet.";
    eventually!(is_shown, "{}", browser.text("#keys"));
}

/// A lone node, and its page in the browser.
fn lone_page(bench: &Bench, browser: &Browser) -> Process {
    let node = bench.process(&format!("{} --http 127.0.0.1:0", bench.lone_node("gw-1")));
    node.expect_log("is_leader is true");
    browser.open(&format!("http://localhost:{}/", port_of(&node)));
    browser.await_text("#live", "live", PATIENCE);
    await_no_keys(browser);
    let has_services = "return !document.querySelector('#services').hidden";
    assert_eq!(browser.run(has_services), false);
    node
}

#[test]
fn keys_that_could_not_be_read_are_read_again() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = lone_page(&bench, &browser);
    browser.run(
        "window.isBroken = true;
         const ask = window.fetch;
         window.fetch = async (...request) => {
           if (isBroken) throw new Error('out of order');
           return ask(...request);
         };",
    );
    bench.ask_ok("put door open");
    browser.await_text("#keys-empty", "out of order", PATIENCE);
    browser.run("window.isBroken = false");
    browser.await_text("#keys .key", "door", PATIENCE);
    let is_hidden = browser.run("return document.querySelector('#keys-empty').hidden");
    assert_eq!(is_hidden, true);
}

/// The browser has six connections for all tabs together.
#[test]
fn a_tab_in_the_background_gives_its_connection_back() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let bench = Bench::start();
    let _node = lone_page(&bench, &browser);
    // A minute is over at once.
    browser.run(
        "const wait = window.setTimeout;
         window.setTimeout = (act, ms) => wait(act, ms === 60_000 ? 0 : ms);
         window.show = (isShown) => {
           Object.defineProperty(document, 'hidden', { value: !isShown, configurable: true });
           document.dispatchEvent(new Event('visibilitychange'));
         };
         show(false);",
    );
    browser.await_text("#live", "connecting", PATIENCE);
    bench.ask_ok("put door open");
    assert_eq!(browser.text("#keys .key"), "");
    browser.run("show(true)");
    browser.await_text("#live", "live", PATIENCE);
    browser.await_text("#keys .key", "door", PATIENCE);
}
