//! Clients that know nothing of a cluster but MQTT. Mosquitto's own tools run the commands of docs/mqtt-api.md,
//! word for word but for the broker's address.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use testkit::page::{Block, blocks, comparable};
use testkit::{
    Bench, Broker, Message, PATIENCE, PlainClient, Process, Text, VOTERS, eventually,
    mosquitto_clients_or_skip, require, require_mosquitto, sized, wait_for,
};

use super::steady;

const DOC: &str = include_str!("../../../../../docs/mqtt-api.md");

const PANEL: &str = "raft/plant-a/req/panel";

/// How long to wait for an answer to a request that is repeated, or that must get none.
const BRIEFLY: Duration = Duration::from_secs(1);

const FLAGS: &str = "--requests --request-write door/ --mirror door/";

/// Three voters of plant-a, of which gw-1 is the best to lead.
fn cluster(bench: &Bench, flags: &str) -> Vec<Process> {
    let node = |(number, id): (usize, &str)| {
        let metric = 10 * (number + 1);
        let flags = format!("--cluster plant-a --metric {metric} {flags} {}", steady());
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
    require!(mosquitto_clients_or_skip());
    let mut bench = Bench::start();
    let _nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    check(DOC, 7, &mut bench);
}

fn client(bench: &Bench) -> PlainClient {
    PlainClient::connect(&bench.url())
}

/// The answer to a request that is sent once.
fn answer_to(bench: &Bench, json: &str) -> String {
    client(bench).request(PANEL, json, PATIENCE)
}

/// The answer, or an empty string if there is none within [`BRIEFLY`].
fn ask(bench: &Bench, json: &str) -> String {
    client(bench).request(PANEL, json, BRIEFLY)
}

/// The retained copies of keys, as `KEY=VALUE`.
fn mirror(bench: &Bench) -> Vec<String> {
    let retained = client(bench).retained("raft/plant-a/kv/#");
    let line =
        |kept: &Message| format!("{}={}", kept.topic, kept.payload).replace("raft/plant-a/kv/", "");
    retained.iter().map(line).collect()
}

/// Until gw-1 answers: any other leader would soon hand over to it.
fn await_answers(bench: &Bench) {
    let answered = || ask(bench, r#"{"op":"leader"}"#).contains("gw-1");
    eventually!(answered, "gw-1 does not answer");
}

/// A file is sent as it is, and Windows saves it in its own ways.
#[test]
fn a_request_is_read_however_it_was_saved() {
    let bench = Bench::start();
    let lone = bench.lone_node("gw-1");
    let _node = bench.process(&format!("{lone} --cluster plant-a --requests"));
    await_answers(&bench);
    let request = "{\"op\":\"get\",\r\n\"key\":\"Köln\"}\r\n";
    let marked = format!("\u{feff}{request}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut panel = client(&bench);
    panel.subscribe(&format!("{PANEL}/answer"));
    let mut send = |bytes: Vec<u8>| {
        panel.publish(PANEL, bytes);
        panel.receive(PATIENCE).expect("an answer").payload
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
    let bench = Bench::start();
    let mut nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    for key in ["door/1", "door/2", "door/+"] {
        let put = format!(r#"{{"op":"put","key":"{key}","value":"open"}}"#);
        assert!(answer_to(&bench, &put).contains("true"));
    }
    let kept = || mirror(&bench);
    let all = ["door/%2B=open", "door/1=open", "door/2=open"];
    eventually!(|| kept() == all, "{:?}", kept());
    let leader = await_leader(&bench);
    let at = nodes
        .iter()
        .position(|node| node.is_called(&leader))
        .expect("one of ours");
    nodes[at].kill();
    for (key, value) in [("door/2", "forged"), ("door/3", "foreign"), ("door/1", "")] {
        client(&bench).retain(&format!("raft/plant-a/kv/{key}"), value);
    }
    let delete = r#"{"op":"delete","key":"door/+","id":"once"}"#;
    eventually!(|| ask(&bench, delete).contains("true"));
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
    let bench = Bench::start();
    let mut listener = client(&bench);
    listener.subscribe("raft/#");
    listener.subscribe("elsewhere");
    let _nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    let wrong = [
        "raft/plant-a/leader",
        "raft/plant-a/rpc/all/gw-1",
        "raft/plant-a/req/other/1",
        "elsewhere",
    ];
    let mut panel = client(&bench);
    for topic in wrong {
        panel.publish_request(PANEL, topic, r#"{"op":"get","key":"secret"}"#);
    }
    panel.retain(
        "raft/plant-a/req/other",
        r#"{"op":"put","key":"door/1","value":"x"}"#,
    );
    let is_refusal = |heard: &&Message| heard.payload.contains("an answer goes below");
    eventually!(|| listener.messages().iter().filter(is_refusal).count() == wrong.len());
    let heard = listener.messages();
    for refusal in heard.iter().filter(is_refusal) {
        assert_eq!(refusal.topic, "raft/plant-a/req/panel/answer");
        assert!(
            refusal.payload.starts_with(r#"{"error":"bad_request""#),
            "{refusal:?}"
        );
    }
    assert!(heard.iter().all(|heard| heard.topic != "elsewhere"));
    // What is retained is a request once, while it is new; the copy that the broker keeps is ignored.
    let done = || ask(&bench, r#"{"op":"get","key":"door/1"}"#).contains("\"x\"");
    eventually!(done);
    assert!(answer_to(&bench, r#"{"op":"put","key":"door/1","value":"y"}"#).contains("true"));
    let leader = await_leader(&bench);
    let to = if leader == "gw-2" { "gw-3" } else { "gw-2" };
    bench.ask_ok(&format!("transfer {to} --cluster plant-a"));
    eventually!(|| ask(&bench, r#"{"op":"leader"}"#).contains(to));
    assert!(answer_to(&bench, r#"{"op":"get","key":"door/1"}"#).contains("\"y\""));
}

/// A flood of one name is refused, costs the others nothing, and the cluster does not lose its leader.
#[test]
fn a_flood_is_refused_and_the_cluster_goes_on() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::start();
    let nodes = cluster(&bench, &format!("{} {FLAGS}", bench.insecure()));
    await_answers(&bench);
    let term = answer_to(&bench, r#"{"op":"leader"}"#);
    let (mut listener, mut loud) = (client(&bench), client(&bench));
    listener.subscribe("raft/plant-a/req/loud/answer");
    let flood = std::thread::spawn(move || {
        for _ in 0..sized(400, 20_000) {
            loud.publish("raft/plant-a/req/loud", r#"{"op":"list","prefix":""}"#);
        }
        // Waits until the broker has read them all.
        loud.messages();
    });
    let is_busy = |heard: &Message| heard.payload.contains("ask again in a second");
    eventually!(|| listener.messages().iter().any(is_busy));
    let is_led = || ask(&bench, r#"{"op":"leader"}"#) == term;
    nodes[0].expect_soon(is_led);
    flood.join().expect("the broker takes the flood");
    assert_eq!(
        answer_to(&bench, r#"{"op":"leader"}"#),
        term,
        "it led all the time"
    );
    // Ten a second of each kind, and what may come at once, for as long as this may take.
    let heard = listener.messages().len();
    let most = sized(399, 700);
    assert!((1..=most).contains(&heard), "{heard} answers to the flood");
}

/// The page's ACL, on a broker that enforces it: each may do what the page says, and no more.
#[test]
fn the_acl_of_the_page_is_enough_and_binds_the_name() {
    require_mosquitto!();
    let acl = DOC
        .split("```acl\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let broker = Broker::builder()
        .user("node", "n")
        .user("panel", "p")
        .user("screen", "s")
        .acl(acl.expect("the page has an ACL"))
        .start();
    let bench = Bench::of(broker);
    bench.write("password", "n");
    let password = bench.path("password").display().to_string();
    let login = format!("--username node --password-file {password}");
    let _nodes = cluster(&bench, &format!("{} {login} {FLAGS}", bench.insecure()));
    let panel = || PlainClient::log_in(&bench.url(), "panel", "p");
    let screen = || PlainClient::log_in(&bench.url(), "screen", "s");
    let put = r#"{"op":"put","key":"door/1","value":"open"}"#;
    eventually!(|| panel().request(PANEL, put, BRIEFLY).contains("true"));
    // Under another name the panel gets no answer.
    let (mut as_other, answers) = (panel(), format!("{PANEL}/1"));
    as_other.subscribe(&answers);
    as_other.publish_request("raft/plant-a/req/other", &answers, put);
    assert!(as_other.receive(BRIEFLY).is_none());
    eventually!(|| screen().retained_payload("raft/plant-a/kv/door/1") == "open");
    screen()
        .retained_payload("raft/plant-a/leader")
        .assert_contains("gw-");
    assert_eq!(screen().retained("raft/plant-a/nodes/+/status").len(), 3);
    assert_eq!(
        screen().request(PANEL, put, BRIEFLY),
        "",
        "a screen does not ask"
    );
}

/// Off is off: without the flags no node answers and nothing is mirrored.
#[test]
fn it_is_off_by_default() {
    let mut bench = Bench::start();
    let flags = format!("{} --cluster plant-a", bench.insecure());
    let node = bench.process(&format!(
        "{} {flags}",
        bench.lone_node_without_flags("gw-1")
    ));
    node.expect_log("became leader");
    bench.run_ok(&format!("put door/1 open {flags}"));
    assert_eq!(ask(&bench, r#"{"op":"leader"}"#), "");
    let clients = bench.broker().log();
    assert!(!clients.contains("-out-"), "no session of that kind");
    assert_eq!(mirror(&bench), [""; 0]);
}

/// A key that goes with a lease is its holder's: requests read it, and do not change it.
#[test]
fn a_key_with_a_lease_is_its_holders() {
    let bench = Bench::start();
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
    let broker = Broker::builder().line("max_packet_size 20000").start();
    let bench = Bench::of(broker);
    let flags = format!("{} --cluster plant-a", bench.insecure());
    let lone = bench.lone_node_without_flags("gw-1");
    // The value never comes in a packet of this broker: the node wrote it with another broker.
    {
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
    }
    let node = bench.process(&format!("{lone} {flags} {FLAGS}"));
    node.expect_log("door/1 is not mirrored");
    eventually!(|| mirror(&bench) == ["door/2=open"]);
}
