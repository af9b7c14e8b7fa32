//! The command line as a face: each request as the command that a user would type.

use std::collections::BTreeMap;
use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{Answer, Bench, PATIENCE, Process, wait_for};

use super::Face;

pub(super) fn face(bench: &Bench) -> Face<'_> {
    let mut claims: BTreeMap<String, Process> = BTreeMap::new();
    Box::new(move |request| {
        let field = |name: &str| request[name].as_str().unwrap_or_default();
        let [key, value, name, owner] = ["key", "value", "name", "owner"].map(field);
        let claim = format!("{name}/{owner}");
        let words = match field("op") {
            "lock" | "campaign" => {
                let words = match request["op"] == "lock" {
                    true => format!(
                        "lock {name} --no-wait -n {}",
                        request["permits"].as_u64().unwrap_or(1)
                    ),
                    false => format!("run --name {name} --id {owner}"),
                };
                let (answer, holder) = hold(bench, &words);
                claims.extend(holder.map(|holder| (claim, holder)));
                return answer;
            }
            "unlock" | "resign" => {
                let released = claims.remove(&claim).map(|mut holder| {
                    holder.signal(Signal::TERM);
                    holder.exit_code()
                });
                return json!({ "released": released.is_some() });
            }
            "txn" => {
                let mut document = request.clone();
                document.as_object_mut().expect("an object").remove("op");
                fs::write(bench.path("txn.json"), document.to_string()).expect("a file");
                "txn txn.json".to_owned()
            }
            "cas" => match request["expected"].as_str() {
                Some(expected) => format!("cas {key} {value} --expect {expected}"),
                None => format!("cas {key} {value} --absent"),
            },
            "elected" => format!("election {name}"),
            "members" => "member list".to_owned(),
            "services" => "service list".to_owned(),
            op @ ("remove" | "accept-copy" | "history") => format!("service {op} {name}"),
            op @ ("move" | "stop" | "start" | "drain" | "undrain" | "restart" | "pause"
            | "resume" | "drill") => {
                let to = request["to"].as_str().map(|to| format!("--to {to}"));
                let clear = if request["clear"] == true {
                    "--clear"
                } else {
                    ""
                };
                let (machine, to) = (field("machine"), to.unwrap_or_default());
                format!("service {op} {name} {machine} {to} {clear} --no-wait")
            }
            "leases" => "lease list".to_owned(),
            "revoke" => format!("lease revoke {}", request["lease"]),
            op => format!("{op} {key} {value} {} {}", field("prefix"), field("to")),
        };
        let answer = bench.run(&format!("{words} -o json {}", bench.insecure()));
        let mut answer = translated(&answer);
        if let Some(services) = answer.get_mut("services").and_then(Value::as_array_mut) {
            services.retain(|service| service["name"] == name);
        }
        answer
    })
}

/// A negative answer has exit code 1 and is printed; an error prints nothing.
fn translated(answer: &Answer) -> Value {
    if answer.stdout.is_empty() {
        return json!({ "exit": answer.code, "message": answer.stderr });
    }
    let json = answer.json();
    match json.get("winner") {
        Some(winner) => json!({ "value": winner["value"] }),
        None => json,
    }
}

/// Runs a program under a claim. Returns its process while it holds the claim.
fn hold(bench: &Bench, words: &str) -> (Value, Option<Process>) {
    let mut command = bench.command(&format!("{words} {}", bench.insecure()));
    command.args(["--", "sh", "-c", "echo held; exec sleep 600"]);
    let mut holder = Process::start(command, bench);
    assert!(wait_for(PATIENCE, || holder.has_ended()
        || !holder.stdout().is_empty()));
    if !holder.has_ended() {
        return (json!({ "held": true }), Some(holder));
    }
    match (
        holder.exit_code(),
        holder.log().contains("is held by another client"),
    ) {
        (Some(1), true) => (json!({ "held": false }), None),
        (exit, _) => (json!({ "exit": exit, "message": holder.log() }), None),
    }
}
