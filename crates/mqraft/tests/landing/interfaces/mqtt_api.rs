//! Clients that know nothing of a cluster but MQTT: Mosquitto's own tools, as docs/mqtt-api.md and the
//! README have them, word for word but for the broker's address.

use std::process::{Command, Stdio};

use serde_json::Value;
use testkit::page::{Block, blocks, comparable};
use testkit::{
    Bench, Mosquitto, PATIENCE, Process, Text, VOTERS, bench_or_skip, eventually,
    mosquitto_clients_or_skip, require, require_mosquitto, wait_for,
};

const DOC: &str = include_str!("../../../../../docs/mqtt-api.md");
const README: &str = include_str!("../../../../../README.md");

const FLAGS: &str = "--requests --request-write door/ --mirror door/";

/// Three voters of plant-a, of which gw-1 is the best to lead.
fn cluster(bench: &Bench, flags: &str) -> Vec<Process> {
    let node = |(number, id): (usize, &str)| {
        let metric = 10 * (number + 1);
        let flags = format!("--cluster plant-a --metric {metric} {flags}");
        bench.process(&bench.node(id, &flags))
    };
    VOTERS.split(',').enumerate().map(node).collect()
}

/// A running mosquitto_sub.
struct Listener(Process);

impl Listener {
    /// Returns once the broker has the subscription.
    fn start(bench: &mut Bench, words: &str) -> Listener {
        // The broker logs each filter of a subscription in a line of its own.
        let filter = words
            .split(" -t ")
            .nth(1)
            .and_then(|rest| rest.split(' ').next());
        let filter = format!("\t{} (QoS", filter.expect("a topic").trim_matches('\''));
        let before = bench.broker().log().matches(&filter).count();
        let process = Process::start(shell(&format!("exec {words}")), bench);
        let subscribed = || bench.broker().log().matches(&filter).count() > before;
        eventually!(subscribed, "{words}");
        Listener(process)
    }

    fn heard(&self) -> String {
        self.0.stdout()
    }

    /// Waits for the end, and returns all messages.
    fn finish(mut self) -> String {
        eventually!(
            || self.0.has_ended(),
            "still waiting, after {:?}",
            self.heard()
        );
        self.heard()
    }
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]).stdin(Stdio::null());
    command
}

/// What a command says.
fn output(script: &str) -> String {
    let output = shell(script).output().expect("sh starts");
    assert!(
        output.stderr.is_empty(),
        "{script}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("text")
}

/// Runs a block; what is in the background is heard to its end.
fn run(block: &Block, bench: &mut Bench) -> String {
    let address = format!("-h 127.0.0.1 -p {}", bench.broker().port());
    let (mut said, mut listeners) = (String::new(), Vec::new());
    for command in &block.commands {
        let command = command.replace("-h broker.example", &address);
        match command.strip_suffix(" &") {
            Some(command) => listeners.push(Listener::start(bench, command)),
            None => said.push_str(&output(&format!("timeout 20 {command}"))),
        }
    }
    said.extend(listeners.into_iter().map(Listener::finish));
    said
}

fn check(page: &str, least: usize, bench: &mut Bench) {
    let blocks = blocks(page, "mosquitto_");
    assert!(
        blocks.len() >= least,
        "the page has fewer commands than it had"
    );
    for block in blocks {
        let any_order = block.commands.iter().any(|command| command.contains("/+/"));
        let expected = comparable(&block.says, any_order);
        // What is retained may be a moment behind; nothing else is asked twice.
        let listens =
            |command: &String| command.starts_with("mosquitto_sub") && !command.ends_with('&');
        let repeatable = block.commands.iter().all(listens);
        let mut said = String::new();
        let mut once = || {
            said = run(&block, bench);
            comparable(&said, any_order) == expected
        };
        let same = match repeatable {
            true => wait_for(PATIENCE, once),
            false => once(),
        };
        assert!(
            same,
            "{:#?} says\n{said}and not\n{}",
            block.commands, block.says
        );
    }
}

/// The page's commands in its order, each with the answer that the page shows.
#[test]
fn the_page_is_what_happens() {
    let mut bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let _nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    check(DOC, 7, &mut bench);
    check(README, 1, &mut bench);
}

/// The answer to a request that is sent once.
fn answer_to(bench: &Bench, json: &str) -> String {
    ask_within(PATIENCE.as_secs(), bench, "", json)
}

/// The answer, or nothing if there is none in a second: for requests that are repeated, or that must get none.
fn ask(bench: &Bench, flags: &str, json: &str) -> String {
    ask_within(1, bench, flags, json)
}

fn ask_within(seconds: u64, bench: &Bench, flags: &str, json: &str) -> String {
    let port = bench.mosquitto().port();
    output(&format!(
        "mosquitto_rr -h 127.0.0.1 -p {port} -W {seconds} -t raft/plant-a/req/panel \
         -e raft/plant-a/req/panel/1 {flags} -m '{json}' 2>/dev/null"
    ))
}

/// Until gw-1 answers: any other leader would soon hand over to it.
fn await_answers(bench: &Bench) {
    let answered = || ask(bench, "", r#"{"op":"leader"}"#).contains("gw-1");
    eventually!(answered, "gw-1 does not answer");
}

/// A file is sent as it is, and Windows saves it in its own ways.
#[test]
fn a_request_is_read_however_it_was_saved() {
    let mut bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let lone = bench.lone_node("gw-1");
    let _node = bench.process(&format!("{lone} --cluster plant-a --requests"));
    await_answers(&bench);
    let request = "{\"op\":\"get\",\r\n\"key\":\"Köln\"}\r\n";
    let marked = format!("\u{feff}{request}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (port, file) = (bench.broker().port(), bench.path("request"));
    let (address, topic) = (format!("-h 127.0.0.1 -p {port}"), "raft/plant-a/req/panel");
    let mut send = |bytes: Vec<u8>| {
        std::fs::write(&file, bytes).expect("a file");
        let hear = format!("mosquitto_sub {address} -t {topic}/answer -C 1");
        let listener = Listener::start(&mut bench, &hear);
        let file = file.display();
        output(&format!(
            "mosquitto_pub {address} -q 1 -t {topic} -f {file}"
        ));
        listener.finish()
    };
    let clean = send(request.into());
    clean.assert_contains("Köln");
    clean.assert_lacks("error");
    assert_eq!(send(marked.clone().into()), clean);
    assert_eq!(send(utf16), clean);
    let refused = send(b"{\"op\":\"get\",\"key\":\"K\xf6ln\"}".to_vec());
    refused.assert_contains("bad_request");
    refused.assert_contains("save it as UTF-8");
}

/// After kill -9 of the leader the next one answers, and brings the mirror up to date: also what was
/// deleted, and what another client put there, while there was no leader.
#[test]
fn the_next_leader_answers_and_mirrors() {
    let mut bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let mut nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    for key in ["door/1", "door/2", "door/+"] {
        let put = format!(r#"{{"op":"put","key":"{key}","value":"open"}}"#);
        assert!(answer_to(&bench, &put).contains("true"));
    }
    let port = bench.broker().port();
    let kept = || {
        let words = format!(
            "mosquitto_sub -h 127.0.0.1 -p {port} -t 'raft/plant-a/kv/#' -F '%t=%p' \
             --retained-only -W 1 2>/dev/null"
        );
        let text = output(&words).replace("raft/plant-a/kv/", "");
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    let all = ["door/%2B=open", "door/1=open", "door/2=open"];
    eventually!(|| kept() == all, "{:?}", kept());
    let leader = await_leader(&bench);
    let at = nodes
        .iter()
        .position(|node| node.is_called(&leader))
        .expect("one of ours");
    nodes[at].kill();
    for message in ["door/2 -m forged", "door/3 -m foreign", "door/1 -n"] {
        output(&format!(
            "mosquitto_pub -p {port} -r -q 1 -t raft/plant-a/kv/{message}"
        ));
    }
    let delete = r#"{"op":"delete","key":"door/+","id":"once"}"#;
    eventually!(|| ask(&bench, "", delete).contains("true"));
    let rest = ["door/1=open", "door/2=open"];
    eventually!(|| kept() == rest, "{:?}", kept());
}

fn await_leader(bench: &Bench) -> String {
    let answer = answer_to(bench, r#"{"op":"leader"}"#);
    let json: Value = serde_json::from_str(&answer).expect("JSON");
    json["leader"].as_str().expect("a name").to_owned()
}

/// No client that may ask can have a node publish elsewhere than below that name, ask as another, or
/// have a request done twice by the broker's keeping it.
#[test]
fn a_request_cannot_reach_beyond_its_own_topic() {
    let mut bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let port = bench.broker().port();
    let everything =
        format!("mosquitto_sub -p {port} -v -t 'raft/#' -t elsewhere -T 'raft/plant-a/rpc/#'");
    let listener = Listener::start(&mut bench, &everything);
    let _nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    let wrong = [
        "raft/plant-a/leader",
        "raft/plant-a/rpc/all/gw-1",
        "raft/plant-a/req/other/1",
        "elsewhere",
    ];
    for topic in wrong {
        output(&format!(
            "mosquitto_pub -p {port} -V mqttv5 -q 1 -t raft/plant-a/req/panel \
             -D publish response-topic {topic} -m '{{\"op\":\"get\",\"key\":\"secret\"}}'"
        ));
    }
    output(&format!(
        "mosquitto_pub -p {port} -r -q 1 -t raft/plant-a/req/other -m '{{\"op\":\"put\",\"key\":\"door/1\",\"value\":\"x\"}}'"
    ));
    let refusals = || listener.heard().matches("an answer goes below").count() == wrong.len();
    eventually!(refusals, "{}", listener.heard());
    let heard = listener.heard();
    for line in heard
        .lines()
        .filter(|line| line.contains("an answer goes below"))
    {
        assert!(
            line.starts_with("raft/plant-a/req/panel/answer {\"error\":\"bad_request\""),
            "{line}"
        );
    }
    assert!(
        !heard.lines().any(|line| line.starts_with("elsewhere")),
        "{heard}"
    );
    // What is retained is a request once, while it is new; the copy that the broker keeps is ignored.
    let done = || ask(&bench, "", r#"{"op":"get","key":"door/1"}"#).contains("\"x\"");
    eventually!(done);
    assert!(answer_to(&bench, r#"{"op":"put","key":"door/1","value":"y"}"#).contains("true"));
    let leader = await_leader(&bench);
    let to = if leader == "gw-2" { "gw-3" } else { "gw-2" };
    bench.ask_ok(&format!("transfer {to} --cluster plant-a"));
    eventually!(|| ask(&bench, "", r#"{"op":"leader"}"#).contains(to));
    assert!(answer_to(&bench, r#"{"op":"get","key":"door/1"}"#).contains("\"y\""));
}

/// A flood of one name is refused, costs the others nothing, and the cluster does not lose its leader.
#[test]
fn a_flood_is_refused_and_the_cluster_goes_on() {
    let mut bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    let term = answer_to(&bench, r#"{"op":"leader"}"#);
    let port = bench.broker().port();
    let answers = format!("mosquitto_sub -p {port} -t raft/plant-a/req/loud/answer");
    let listener = Listener::start(&mut bench, &answers);
    // 20,000 requests by one process, as fast as it can.
    let flood = format!(
        "yes '{{\"op\":\"list\",\"prefix\":\"\"}}' | head -n 20000 | mosquitto_pub -p {port} -t raft/plant-a/req/loud -l"
    );
    let mut flood = shell(&flood).spawn().expect("sh starts");
    let busy = || listener.heard().contains("ask again in a second");
    eventually!(busy, "heard: {}", listener.heard());
    let is_led = || ask(&bench, "", r#"{"op":"leader"}"#) == term;
    nodes[0].expect_soon(is_led);
    assert!(flood.wait().expect("it ends").success());
    assert_eq!(
        answer_to(&bench, r#"{"op":"leader"}"#),
        term,
        "it led all the time"
    );
    // Ten a second of each kind, and what may come at once, for as long as this may take.
    let heard = listener.heard().lines().count();
    assert!(
        (1..=700).contains(&heard),
        "{heard} answers to 20,000 requests"
    );
}

/// The page's ACL, on a broker that enforces it: each may do what the page says, and no more.
#[test]
fn the_acl_of_the_page_is_enough_and_binds_the_name() {
    require_mosquitto!();
    require!(mosquitto_clients_or_skip());
    let acl = DOC
        .split("```acl\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let broker = Mosquitto::builder()
        .user("node", "n")
        .user("panel", "p")
        .user("screen", "s")
        .acl(acl.expect("the page has an ACL"))
        .start();
    let mut bench = Bench::of(broker);
    bench.write("password", "n");
    let password = bench.path("password").display().to_string();
    let login = format!("--username node --password-file {password}");
    let _nodes = cluster(&bench, &format!("{} {login} {FLAGS}", bench.insecure()));
    let panel = "-u panel -P p";
    let put = r#"{"op":"put","key":"door/1","value":"open"}"#;
    eventually!(|| ask(&bench, panel, put).contains("true"));
    let port = bench.broker().port();
    // Under another name the panel gets no answer.
    let as_other = format!(
        "mosquitto_rr -p {port} -u panel -P p -W 1 -t raft/plant-a/req/other \
         -e raft/plant-a/req/panel/1 -m '{put}' 2>/dev/null"
    );
    assert_eq!(output(&as_other), "");
    let seen = |topic: &str| {
        let words = "-u screen -P s --retained-only -W 1";
        output(&format!(
            "mosquitto_sub -p {port} {words} -t '{topic}' -v 2>/dev/null"
        ))
    };
    let mirrored = || seen("raft/plant-a/#").contains("raft/plant-a/kv/door/1 open\n");
    eventually!(mirrored);
    assert!(seen("raft/plant-a/leader").contains("gw-"));
    assert_eq!(seen("raft/plant-a/nodes/+/status").lines().count(), 3);
    assert_eq!(
        ask(&bench, "-u screen -P s", put),
        "",
        "a screen does not ask"
    );
}

/// Off is off: without the flags no node answers and nothing is mirrored.
#[test]
fn it_is_off_by_default() {
    let mut bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let flags = format!("{} --cluster plant-a", bench.insecure());
    let node = bench.process(&format!(
        "{} {flags}",
        bench.lone_node_without_flags("gw-1")
    ));
    node.expect_log("became leader");
    bench.run_ok(&format!("put door/1 open {flags}"));
    assert_eq!(ask(&bench, "", r#"{"op":"leader"}"#), "");
    let port = bench.broker().port();
    let clients = bench.broker().log();
    assert!(!clients.contains("-out-"), "no session of that kind");
    let kept =
        format!("mosquitto_sub -p {port} -t 'raft/plant-a/kv/#' --retained-only -W 1 2>/dev/null");
    assert_eq!(output(&kept), "");
}

/// A key that goes with a lease is its holder's: requests read it, and do not change it.
#[test]
fn a_key_with_a_lease_is_its_holders() {
    let bench = bench_or_skip!();
    require!(mosquitto_clients_or_skip());
    let flags = format!("{} --cluster plant-a", bench.insecure());
    let lone = bench.lone_node_without_flags("gw-1");
    let _node = bench.process(&format!("{lone} {flags} {FLAGS}"));
    await_answers(&bench);
    let grant = bench.run(&format!("lease grant 1m -o json {flags}"));
    let lease = grant.expect_exit(0).json()["lease"].clone();
    let put = format!("put door/1 held --lease {lease} {flags}");
    bench.run_ok(&put);
    for change in [
        r#"{"op":"put","key":"door/1","value":"taken"}"#,
        r#"{"op":"cas","key":"door/1","expected":"held","value":"taken"}"#,
        r#"{"op":"delete","key":"door/1"}"#,
    ] {
        let answer = answer_to(&bench, change);
        assert!(answer.contains("belongs to a lease"), "{change}: {answer}");
    }
    let get = r#"{"op":"get","key":"door/1"}"#;
    assert!(answer_to(&bench, get).contains("\"held\""));
    bench.run_ok(&format!("lease revoke {lease} {flags}"));
    let put = r#"{"op":"put","key":"door/1","value":"free"}"#;
    assert!(answer_to(&bench, put).contains("\"applied\":true"));
}

/// A broker may take less than a value has. Its key is not mirrored; the others are, and it is said.
#[test]
fn a_value_too_large_for_the_broker_does_not_hold_up_the_mirror() {
    require_mosquitto!();
    require!(mosquitto_clients_or_skip());
    let broker = Mosquitto::builder().line("max_packet_size 20000").start();
    let mut bench = Bench::of(broker);
    let flags = format!("{} --cluster plant-a", bench.insecure());
    let lone = bench.lone_node_without_flags("gw-1");
    // The value never comes in a packet of this broker: the node wrote it with another broker.
    let port = {
        let wide = Bench::start();
        let wide_flags = format!("{} --cluster plant-a", wide.insecure());
        let mut node = bench.process(&format!("{lone} {wide_flags}"));
        node.expect_log("became leader");
        let value = "x".repeat(30_000);
        wide.run(&format!("put door/1 {value} {wide_flags}"))
            .expect_exit(0);
        wide.run(&format!("put door/2 open {wide_flags}"))
            .expect_exit(0);
        node.kill();
        bench.broker().port()
    };
    let node = bench.process(&format!("{lone} {flags} {FLAGS}"));
    node.expect_log("door/1 is not mirrored");
    let mirrored = || {
        let words = format!(
            "mosquitto_sub -p {port} -t 'raft/plant-a/kv/#' --retained-only -W 1 -F %t 2>/dev/null"
        );
        output(&words) == "raft/plant-a/kv/door/2\n"
    };
    eventually!(mirrored);
}
