//! Runs one table of requests against the command line, MQTT, HTTP, Node.js and Python.
//!
//! These interfaces, called *faces*, share one cluster. Each pass gives each row to a different
//! one, so every interface answers every request, on a state that the others have written. A
//! sample runs only the first pass.

mod command_line;
mod openapi;
mod packages;
mod requests;

use std::time::Duration;

use serde_json::{Value, json};
use testkit::{Bench, PlainClient, Process, http, sample};

/// An `error` of JSON, with its HTTP status, its exit code and its code in the packages.
const ERRORS: [(&str, u16, i32, &str); 3] = [
    ("bad_request", 400, 2, "OPTION"),
    ("too_large", 413, 2, "TOO_LARGE"),
    ("refused", 409, 1, "REFUSED"),
];

/// Answers a request. An error is `error` in JSON, `exit` on the command line and `code` in the packages.
type Face<'a> = Box<dyn FnMut(&Value) -> Value + 'a>;

/// The requests of table.txt and their answers, with `name` for `$`.
fn table(name: &str) -> Vec<(Value, Value)> {
    let rows = include_str!("table.txt")
        .lines()
        .filter(|row| row.starts_with('{'));
    let parse = |text: &str| {
        let mut text = text.replace('$', name);
        while let Some((before, rest)) = text.split_once('#') {
            let (bytes, after) = rest.split_at(rest.find('"').expect("the end of a text"));
            text = [before, &"x".repeat(bytes.parse().expect("a length")), after].concat();
        }
        serde_json::from_str(&text).expect("JSON")
    };
    let rows = rows.map(|row| row.split_once(" => ").expect("a request and an answer"));
    rows.map(|(request, answer)| (parse(request), parse(answer)))
        .collect()
}

/// Whether `answer` has all fields of `expected`, at every depth.
fn has(answer: &Value, expected: &Value) -> bool {
    match (answer, expected) {
        (Value::Object(answer), Value::Object(expected)) => expected
            .iter()
            .all(|(name, field)| answer.get(name).is_some_and(|found| has(found, field))),
        (Value::Array(answer), Value::Array(expected)) => {
            answer.len() == expected.len() && answer.iter().zip(expected).all(|(a, b)| has(a, b))
        }
        _ => answer == expected,
    }
}

fn is_expected(answer: &Value, expected: &Value) -> bool {
    let error = [&answer["error"], &answer["exit"], &answer["code"]];
    match ERRORS
        .iter()
        .find(|(error, ..)| expected["error"] == *error)
    {
        Some((name, _, exit, code)) => {
            let code = expected["code"].as_str().unwrap_or(code);
            *error[0] == *name || *error[1] == *exit || *error[2] == *code
        }
        None => error.iter().all(|field| field.is_null()) && has(answer, expected),
    }
}

/// A lone node with an HTTP server, whose requests may use names that begin with `pass`, and what `rights` add.
fn node(bench: &Bench, rights: &str) -> (Process, u16) {
    let flags = format!("--requests --request-write pass {rights} --http 127.0.0.1:0");
    let node = bench.process(&format!("{} {flags}", bench.lone_node("gw-1")));
    let port = http::port_of(&node);
    bench.await_leader();
    (node, port)
}

const OPERATOR: &str =
    "--request-write _/lease/ --request-write _/leader/ --request-write _/service/";

/// The service of the table, `pump`, once it runs on its only machine, `site-a`.
fn service(bench: &Bench) -> Process {
    let site = bench.launch("run --name pump --id site-a -- sleep 600");
    site.expect_soon(|| bench.ask("service list").stdout.contains("running"));
    site
}

fn over_http(port: u16, request: &Value) -> Value {
    let reply = http::ask(port, "", &request.to_string());
    let answer = reply.json();
    if let Some((_, status, ..)) = ERRORS.iter().find(|(error, ..)| answer["error"] == *error) {
        assert_eq!(reply.status, *status, "{answer}");
    }
    answer
}

/// Asks as a plain MQTT client, again while the leader does not listen yet or finds the requests too frequent.
fn over_mqtt(bench: &Bench, request: &Value) -> Value {
    let mut answer = json!({ "error": "busy" });
    let is_answered = || {
        let (client, timeout) = (PlainClient::connect(&bench.url()), Duration::from_secs(6));
        let payload = client.request("raft/default/req/plc", &request.to_string(), timeout);
        serde_json::from_str(&payload).is_ok_and(|read| {
            answer = read;
            answer["error"] != "busy"
        })
    };
    assert!(
        testkit::wait_for(testkit::PATIENCE, is_answered),
        "{request}: {answer}"
    );
    answer
}

#[test]
fn every_face_answers_the_table_alike() {
    let bench = Bench::start();
    let Some([node_js, python]) = packages::faces(&bench) else {
        return;
    };
    let (_node, port) = node(&bench, OPERATOR);
    let _site = service(&bench);
    let mut faces: [(&str, Face); 5] = [
        ("the command line", command_line::face(&bench)),
        ("MQTT", Box::new(|request| over_mqtt(&bench, request))),
        ("HTTP", Box::new(|request| over_http(port, request))),
        ("Node.js", node_js),
        ("Python", python),
    ];
    for pass in sample(1, 0..faces.len()) {
        for (row, (request, expected)) in table(&format!("pass-{pass}")).iter().enumerate() {
            // A claim is released by the face that took it.
            let turn = request["owner"]
                .as_str()
                .map_or(row, |owner| owner.as_bytes()[0].into());
            let (name, face) = &mut faces[(pass + turn) % 5];
            let answer = face(request);
            assert!(
                is_expected(&answer, expected),
                "{name}: {:.300} gave {:.300}, not {expected}",
                request.to_string(),
                answer.to_string()
            );
        }
    }
}
