//! Machines that start in any order, and secrets that change under a running node: no command by a person
//! is needed, and the log says what was waited for.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use testkit::{Bench, Broker, Certificates, KeyPair, free_port, require_mosquitto};

/// Makes this user the only one that a broker with this file knows.
fn admit_only(users: &Path, name: &str, password: &str) {
    let mut command = Command::new("mosquitto_passwd");
    let made = command
        .arg("-c")
        .arg("-b")
        .arg(users)
        .args([name, password]);
    assert!(made.output().expect("mosquitto_passwd").status.success());
}

#[test]
fn a_member_outlives_changed_passwords_and_a_broker_that_does_not_know_it_yet() {
    require_mosquitto!();
    let bench = Bench::without_broker();
    let (users, password, port) = (bench.path("users"), bench.path("password"), free_port());
    admit_only(&users, "gw-1", "first");
    fs::write(&password, "first\n").unwrap();
    let configuration = format!(
        "user root\nlistener {port} 127.0.0.1\nallow_anonymous false\npassword_file {}\n",
        users.display()
    );
    let mut broker = Broker::mosquitto(port, &configuration);
    let connection = format!(
        "--broker mqtt://127.0.0.1:{port} --insecure --username gw-1 --password-file {}",
        password.display()
    );
    let node = |dir: &str| {
        let dir = bench.path(dir);
        let dir = dir.display();
        bench.process(&format!(
            "node {connection} --id gw-1 --voters gw-1 --data-dir {dir}"
        ))
    };
    let put = |value: &str| {
        let put = format!("put k {value} {connection} --timeout 30s");
        bench.run_ok(&put);
    };
    let mut member = node("data");
    put("before");

    admit_only(&users, "gw-1", "second");
    fs::write(&password, "second\n").unwrap();
    broker.restart();
    put("with-the-new-password");
    member.expect_exit_on(Signal::TERM, 0);

    admit_only(&users, "nobody", "x");
    broker.restart();
    let member = node("data");
    member.expect_log("refused the connection");
    // A node that was never let in has a mistake in its settings.
    let mut first = node("another");
    first.expect_exit(3);
    // The same where it is a program's.
    let dir = bench.path("third");
    let dir = dir.display();
    let mut first = bench.process(&format!(
        "run {connection} --id gw-1 --auto --data-dir {dir} -- sleep 60"
    ));
    first.expect_exit(3);
    admit_only(&users, "gw-1", "second");
    broker.restart();
    put("after");
    assert!(member.log().matches("refused the connection").count() <= 2);
}

/// After a power cut: the nodes are up before the broker, and the broker before the service that knows its users.
#[test]
fn three_machines_start_in_any_order() {
    require_mosquitto!();
    let bench = Bench::without_broker();
    let (users, password, port) = (bench.path("users"), bench.path("password"), free_port());
    fs::write(&password, "secret\n").unwrap();
    let admit_all = || {
        admit_only(&users, "gw-1", "secret");
        for name in ["gw-2", "gw-3", "ops"] {
            let mut command = Command::new("mosquitto_passwd");
            let made = command.arg("-b").arg(&users).args([name, "secret"]);
            assert!(made.output().expect("mosquitto_passwd").status.success());
        }
    };
    admit_all();
    let configuration = format!(
        "user root\nlistener {port} 127.0.0.1\nallow_anonymous false\npassword_file {}\n",
        users.display()
    );
    let mut broker = Broker::mosquitto(port, &configuration);
    let connection = |user: &str| {
        let password = password.display();
        format!(
            "--broker mqtt://127.0.0.1:{port} --insecure --username {user} --password-file {password}"
        )
    };
    let start = |name: &&str| {
        let (connection, dir) = (connection(name), bench.path(name));
        let dir = dir.display();
        bench.process(&format!(
            "node {connection} --id {name} --voters gw-1,gw-2,gw-3 --data-dir {dir}"
        ))
    };
    let put = |value: &str| {
        let put = format!("put k {value} {} --timeout 30s", connection("ops"));
        bench.run_ok(&put);
    };
    let first = ["gw-1", "gw-2", "gw-3"]
        .iter()
        .map(start)
        .collect::<Vec<_>>();
    put("formed");
    drop(first);
    for order in [["gw-3", "gw-1", "gw-2"], ["gw-2", "gw-3", "gw-1"]] {
        broker.kill();
        let nodes: Vec<_> = order.iter().map(start).collect();
        for node in &nodes {
            node.expect_log("cannot reach the broker");
        }
        admit_only(&users, "nobody", "x");
        broker.restart();
        for node in &nodes {
            node.expect_log("refused the connection");
        }
        admit_all();
        broker.restart();
        put(order[0]);
    }
}

fn install(pair: &KeyPair, to: &KeyPair) {
    fs::copy(&pair.certificate, &to.certificate).unwrap();
    fs::copy(&pair.key, &to.key).unwrap();
}

/// The broker trusts another authority than before, so that the certificate of the node's start is of no
/// use, as if it had expired.
#[test]
fn a_renewed_certificate_is_used_without_a_restart() {
    require_mosquitto!();
    let bench = Bench::without_broker();
    let set = |name: &str| {
        let dir = bench.path(name);
        fs::create_dir(&dir).unwrap();
        Certificates::generate(&dir)
    };
    let (old, new) = (set("old"), set("new"));
    let own = KeyPair {
        certificate: bench.path("own.pem"),
        key: bench.path("own.key.pem"),
    };
    let (trusted, port) = (bench.path("trusted.pem"), free_port());
    fs::copy(&old.ca, &trusted).unwrap();
    install(&old.client("gw-1"), &own);
    let mut broker = Broker::mosquitto(
        port,
        &format!(
            "user root\nlistener {port} 127.0.0.1\nallow_anonymous true\nrequire_certificate true\n\
             certfile {}\nkeyfile {}\ncafile {}\n",
            old.server.certificate.display(),
            old.server.key.display(),
            trusted.display()
        ),
    );
    let connection = |pair: &KeyPair| {
        format!(
            "--broker mqtts://localhost:{port} --insecure --timeout 30s --ca {} --cert {} --key {}",
            old.ca.display(),
            pair.certificate.display(),
            pair.key.display()
        )
    };
    let node = bench.process(&format!(
        "node {} --id gw-1 --voters gw-1 --data-dir {}",
        connection(&own),
        bench.path("data").display()
    ));
    let put = |pair: &KeyPair, value: &str| {
        let put = format!("put k {value} {}", connection(pair));
        bench.run_ok(&put);
    };
    put(&own, "before");

    // Half written at that moment.
    fs::write(&own.certificate, "-----BEGIN CERTIFICATE-----\nMIIB").unwrap();
    broker.restart();
    put(&old.client("ops"), "meanwhile");
    node.expect_log("read from the files before stays in use");

    install(&new.client("gw-1"), &own);
    fs::copy(&new.ca, &trusted).unwrap();
    broker.restart();
    put(&own, "after");
}

/// On its first start, too: a Raspberry Pi begins each boot in the past.
#[test]
fn a_certificate_that_is_not_yet_valid_is_waited_for() {
    let bench = Bench::without_broker();
    let certificates = Certificates::generate(bench.path(""));
    let server = certificates.server_valid_after(Duration::from_secs(testkit::sized(8, 5)));
    let broker = Broker::builder()
        .tls_with(&certificates, server, false)
        .start();
    let (url, ca) = (broker.tls_url(), certificates.ca.display().to_string());
    let connection = format!("--broker {url} --insecure --ca {ca} --timeout 30s");
    let node = bench.process(&format!(
        "node {connection} --id gw-1 --voters gw-1 --data-dir {}",
        bench.path("data").display()
    ));
    node.expect_log("not yet valid");
    bench.run_ok(&format!("put k v {connection}"));
    assert_eq!(node.log().matches("not yet valid").count(), 1);
}

/// A program that waits for its claim says that the broker is away, and not that there is no leader.
#[test]
fn a_site_says_that_the_broker_is_away() {
    let mut bench = Bench::start();
    let _node = bench.lone_leader();
    let run = bench.process(&format!(
        "run {} --id a --ttl 3500ms --grace 200ms -- sleep 99",
        bench.insecure()
    ));
    run.expect_log("started");
    bench.broker().kill();
    run.expect_log("no broker: ");
    run.assert_not_logged("is there a leader");
    bench.broker().restart();
    let started = || run.log().matches("started").count() == 2;
    run.expect_soon(started);
}
