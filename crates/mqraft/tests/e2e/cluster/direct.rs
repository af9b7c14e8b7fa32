//! `--direct`: nodes that go on without their broker, and nodes that never had one.

#![cfg(target_os = "linux")]

use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{Bench, Lan, Process, eventually, todays_program};

const ANY_PORT: &str = "--direct 127.0.0.1:0";

/// A program that notes each of its starts.
const PROGRAM: &str = "echo $MQRAFT_NODE >> starts; exec sleep 600";

fn status(bench: &Bench, connection: &str) -> Value {
    let answer = bench.run(&format!("status -o json --timeout 3s {connection}"));
    serde_json::from_str(&answer.stdout).unwrap_or_default()
}

#[track_caller]
fn await_page(bench: &Bench, connection: &str, words: &[&str]) {
    let page = || {
        bench
            .run(&format!("status --timeout 3s {connection}"))
            .stdout
    };
    let has_all = |page: String| words.iter().all(|words| page.contains(words));
    eventually!(|| has_all(page()), "{}", page());
}

fn port(node: &Process) -> u16 {
    const LISTENS: &str = "listening for direct paths on 127.0.0.1:";
    node.expect_log(LISTENS);
    let log = node.log();
    let rest = log.split_once(LISTENS).expect("it was logged").1;
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next();
    digits
        .and_then(|digits| digits.parse().ok())
        .expect("a port")
}

fn starts(bench: &Bench) -> usize {
    let starts = fs::read_to_string(bench.path("starts"));
    starts.unwrap_or_default().lines().count()
}

#[track_caller]
fn assert_writes(bench: &Bench, connection: &str, value: &str) {
    bench.run_ok(&format!("put door {value} {connection}"));
    assert_eq!(
        bench.run_ok(&format!("get door {connection}")).stdout,
        value
    );
}

#[test]
fn a_pair_outlasts_its_broker_a_new_key_and_a_power_cut() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let key = bench.keygen("key");
    let connection = format!("--broker {} --cluster-key-file {key}", bench.url());
    let section = format!("[service.work]\ncommand = ['sh', '-c', '{PROGRAM}']\n");
    let failover = testkit::sized("8s", "5s");
    bench.write(
        "pair.toml",
        format!(
            "direct = '127.0.0.1:0'\ntiebreaker = 'broker'\nfailover = '{failover}'\n{section}"
        ),
    );
    let start = |bench: &Bench, id| {
        bench.process(&format!(
            "node --config pair.toml --id {id} --data-dir {id} --voters a,b {connection}"
        ))
    };
    let mut nodes = ["a", "b"].map(|id| start(&bench, id));
    let whole = [
        "direct paths: a to b",
        "survives: the loss of a or b",
        "\nok: ",
    ];
    await_page(&bench, &connection, &whole);

    // A broker that hangs ends no session at once.
    bench.broker().stop_signal();
    assert_writes(&bench, &connection, "ajar");
    let away = [
        "is away, and the pair survives no loss",
        "does not survive: the loss of a or b",
        "degraded: ",
    ];
    await_page(&bench, &connection, &away);
    bench.broker().kill();

    // More than a listener keeps, of which every second one speaks as a device would.
    let strangers = (0..200).map(|count| {
        let mut stranger = TcpStream::connect(("127.0.0.1", port(&nodes[count % 2])))?;
        stranger.write_all(&b"\x10\x0D\0\x04MQTT\x04\x02\0\x3C\0\x01c"[..count / 2 % 2 * 15])?;
        std::io::Result::Ok(stranger)
    });
    let _strangers: Vec<TcpStream> = strangers.map(|it| it.expect("a connection")).collect();

    let old = raft_over_mqtt::KeyFile::read(key.as_ref()).expect("a key file");
    // A key's id is short, so a random key can have the id of the old one.
    let new_keys = (0..8).map(|_| raft_over_mqtt::generate_cluster_key().expect("a key"));
    let mut added = new_keys.filter_map(|new| old.clone().add_next(new).ok());
    let both = added.next().expect("a second key");
    let promoted = both.clone().promote().expect("the second step");
    for (step, keys) in [
        both,
        promoted.clone(),
        promoted.finish().expect("the last step"),
    ]
    .iter()
    .enumerate()
    {
        raft_over_mqtt::__private::replace_file(&key, keys.to_text().as_bytes()).expect("a file");
        for node in &nodes {
            node.signal(Signal::HUP);
            node.expect_soon(|| node.log().matches("cluster keys changed").count() > step);
        }
        assert_writes(&bench, &connection, &format!("step-{step}"));
    }
    assert_eq!(starts(&bench), 1);
    nodes
        .iter()
        .for_each(|node| node.assert_not_logged("is down"));

    let ports = nodes.each_ref().map(port);
    nodes.iter().for_each(|node| node.signal(Signal::STOP));
    nodes.iter_mut().for_each(Process::kill);
    let mut nodes = ["a", "b"].map(|id| start(&bench, id));
    assert_eq!(nodes.each_ref().map(port), ports);
    eventually!(|| starts(&bench) == 2);
    assert_writes(&bench, &connection, "open");

    bench.broker().restart();
    await_page(&bench, &connection, &whole);
    assert_eq!(starts(&bench), 2);
    nodes[0].kill();
    nodes[1].expect_log("going on without a");
}

#[test]
fn status_tells_a_node_without_its_broker_from_a_cluster_that_is_down() {
    let mut bench = Bench::start();
    let key = bench.keygen("key");
    let through = |url: &str| format!("--broker {url} --cluster-key-file {key}");
    let connection = through(&bench.url());
    let start = |bench: &Bench, id, connection: &str| {
        bench.process(&format!(
            "node --id {id} --data-dir {id} --voters a,b {ANY_PORT} {connection}"
        ))
    };
    let [mut a, mut b] = ["a", "b"].map(|id| start(&bench, id, &connection));
    await_page(&bench, &connection, &["direct paths: a to b", "\nok: "]);

    b.kill();
    let other_broker = Bench::start();
    let mut b = start(&bench, "b", &through(&other_broker.url()));
    // With another name for the broker, the command finds no local node, as on a third machine.
    let from_afar = connection.replace("127.0.0.1", "localhost");
    for (connection, problem) in [
        (&connection, "from b do not reach a through the broker"),
        (&from_afar, "no answer from b"),
    ] {
        let degraded = ["degraded: ", problem, "2 of 2 voters online"];
        await_page(&bench, connection, &degraded);
    }

    b.kill();
    a.kill();
    bench.broker().kill();
    let _a = start(&bench, "a", &connection);
    await_page(
        &bench,
        &connection,
        &["down: no node has finished starting"],
    );
}

#[test]
fn status_tells_a_refused_login_from_a_broker_that_is_away() {
    let mut bench = Bench::start();
    let key = bench.keygen("key");
    let through = |url: &str| format!("--broker {url} --cluster-key-file {key}");
    let start = |bench: &Bench, connection: &str| {
        ["a", "b"].map(|id| {
            bench.process(&format!(
                "node --id {id} --data-dir {id} --voters a,b {ANY_PORT} {connection}"
            ))
        })
    };
    let connection = through(&bench.url());
    let mut nodes = start(&bench, &connection);
    await_page(&bench, &connection, &["direct paths: a to b", "\nok: "]);
    bench.broker().kill();
    await_page(&bench, &connection, &["is away", "\ndegraded: "]);

    nodes.iter_mut().for_each(Process::kill);
    let guarded = testkit::Broker::builder().user("other", "word").start();
    let connection = through(&guarded.url());
    let _nodes = start(&bench, &connection);
    let refused = "fails: the broker refused the connection";
    await_page(&bench, &connection, &[refused, "password", "\ndegraded: "]);
}

#[test]
fn one_address_is_enough_for_a_cluster_without_a_broker() {
    let bench = Bench::without_broker();
    let key = bench.keygen("key");
    let at = |port| format!("--broker direct://127.0.0.1:{port} --cluster-key-file {key}");
    let start = |kind, id, flags: &str| {
        bench.process(&format!(
            "{kind} --id {id} --data-dir {id} --voters a,b,w {flags}"
        ))
    };
    let free = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    let first = free.expect("a port").port();
    let mut a = start(
        "node",
        "a",
        &format!("--direct 127.0.0.1:{first} {}", at(first)),
    );
    // Nothing can connect to b, as behind NAT.
    let b = start("node", "b", &at(first));
    let witness = start("witness", "w", &format!("{ANY_PORT} {}", at(first)));
    let connection = at(port(&witness));
    await_page(
        &bench,
        &connection,
        &["direct paths: a to b, a to w, b to w", "\nok: "],
    );
    let paths_of_b = || status(&bench, &connection)["nodes"][1]["direct_paths"].clone();
    eventually!(|| paths_of_b() == json!(["a", "w"]), "{}", paths_of_b());
    assert_writes(&bench, &connection, "open");

    let other = bench.keygen("other");
    let stranger =
        format!("get door --broker direct://127.0.0.1:{first} --cluster-key-file {other}");
    bench
        .run(&stranger)
        .expect_failure(3, "has another cluster key");
    let mut namesake = bench.process(&format!(
        "node --id a --data-dir copy --voters a,b,w {}",
        at(first)
    ));
    assert_ne!(namesake.exit_code(), Some(0));
    assert!(!a.has_ended(), "{}", a.log());

    a.kill();
    b.expect_log("direct path to a is down");
    await_page(&bench, &connection, &["offline", "degraded: "]);
    assert_writes(&bench, &at(first), "shut");
}

#[test]
fn a_changed_address_is_learned_and_a_floating_one_never() {
    let lan = match Lan::create(2) {
        Ok(lan) => lan,
        Err(why) => return testkit::skip(&why),
    };
    let bench = Bench::start();
    let key = bench.keygen("key");
    bench.write("broker.conf", "listener 1883\nallow_anonymous true\n");
    let mut command = lan.command(0, "mosquitto");
    command.args(["-c", "broker.conf"]);
    let mut broker = Process::start(command, &bench);
    let ip = |machine, words: &str| {
        let status = lan.command(machine, "ip").args(words.split(' ')).status();
        assert!(status.expect("ip runs").success());
    };
    let start = |machine: usize, id: &str| {
        let line = format!(
            "run --id {id} --data-dir {id} --voters a,b --failover 5s --direct 0.0.0.0:0 --address 10.214.0.77/24 \
             --broker mqtt://{} --cluster-key-file {key} -- sh -c",
            Lan::address(0)
        );
        let mut command = lan.command(machine, todays_program());
        command.args(line.split(' ')).arg(PROGRAM);
        Process::start(command, &bench)
    };
    let books = || {
        ["a", "b"]
            .map(|id| fs::read_to_string(bench.path(id).join(".direct.json")).unwrap_or_default())
            .concat()
    };
    let nodes = [start(1, "a"), start(2, "b")];
    nodes[0].expect_log("direct path to b is up");
    eventually!(|| starts(&bench) == 1);

    broker.kill();
    for machine in [1, 2] {
        let address = format!("10.214.0.5{machine}");
        ip(machine, &format!("address add {address}/24 dev eth0"));
        eventually!(|| books().contains(&address), "{}", books());
    }
    assert!(!books().contains("10.214.0.77"), "{}", books());
    assert_eq!(starts(&bench), 1);

    ip(2, "address flush dev eth0");
    ip(2, "address add 10.214.0.99/24 dev eth0");
    eventually!(
        || books().contains("10.214.0.99") && !books().contains("10.214.0.52"),
        "{}",
        books()
    );
}

/// At how many sockets a process listens.
fn listeners(node: &Process) -> usize {
    let process = format!("/proc/{}", node.child.id());
    let files = fs::read_dir(format!("{process}/fd")).expect("it runs");
    let links = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
    let links: Vec<String> = links.map(|link| link.display().to_string()).collect();
    // The table, the column and the value that mean listening, and the column of the inode.
    let tables = [
        ("tcp", 3, "0A", 9),
        ("tcp6", 3, "0A", 9),
        ("unix", 3, "00010000", 6),
    ];
    let count = |(table, state, listening, inode): (&str, usize, &str, usize)| {
        let table = fs::read_to_string(format!("{process}/net/{table}")).unwrap_or_default();
        let rows = table
            .lines()
            .map(|row| row.split_whitespace().collect::<Vec<_>>());
        rows.filter(|row| {
            row[state] == listening && links.contains(&format!("socket:[{}]", row[inode]))
        })
        .count()
    };
    tables.into_iter().map(count).sum()
}

#[test]
fn a_node_without_the_flag_listens_nowhere_and_works_beside_one_with_it() {
    let bench = Bench::start();
    let a = bench.launch_node("a", &format!("--voters a,b {ANY_PORT}"));
    let b = bench.launch_node("b", "--voters a,b");
    let page = [
        "direct paths: none",
        "give b the setting --direct",
        "\nok: ",
    ];
    await_page(&bench, &bench.insecure(), &page);
    assert_eq!((listeners(&a), listeners(&b)), (2, 0));
    assert!(!bench.path("b/.direct.json").exists());
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let bench = Bench::without_broker();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("an address");
    let (broker, node) = (
        format!("--insecure --broker mqtt://{taken}"),
        format!("--insecure --broker direct://{taken}"),
    );
    let cases = [
        (format!("{broker} --direct 7374"), "such as 0.0.0.0:7374"),
        (
            format!("{broker} --direct 0.0.0.0:0"),
            "would let in anyone",
        ),
        (format!("{broker} --direct {taken}"), "choose another port"),
        (
            format!("--trust-broker --broker mqtts://{taken} {ANY_PORT}"),
            "--trust-broker has none",
        ),
        (
            format!("{broker},ws://{taken},ws://{taken}/a,ws://{taken}/b {ANY_PORT}"),
            "at most 3 brokers",
        ),
        (
            format!("{node} --tiebreaker broker"),
            "needs an MQTT broker",
        ),
        (format!("{node} --requests"), "needs an MQTT broker"),
    ];
    for (flags, words) in cases {
        let answer = bench.run(&format!("node --id a --auto --data-dir a {flags}"));
        answer.expect_failure(2, words);
    }
    bench
        .run(&format!("doctor --id a {node}"))
        .expect_failure(2, "no broker to examine");
}
