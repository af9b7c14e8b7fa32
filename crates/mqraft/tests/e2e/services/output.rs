//! The output of a service: `mqraft service logs`, and the lines that a failure leaves in the history.

#![cfg(target_os = "linux")]

use std::fs;

use serde_json::json;
use testkit::{Bench, Process, Text, sized};

use super::node_services::{configure, node};

#[track_caller]
fn await_history(bench: &Bench, node: &Process, service: &str, words: &str) -> String {
    let history = || bench.ask(&format!("service history {service}")).stdout;
    node.expect_soon(|| history().contains(words));
    history()
}

#[test]
fn a_crash_is_explained_on_any_machine_and_the_output_is_shown_on_its_own() {
    let bench = Bench::start();
    bench.write(
        "crash",
        r#"echo "out of $MQRAFT_NAME, unbuffered: $PYTHONUNBUFFERED"
           until [ -e go ]; do sleep 0.05; done
           printf '\033[2Jcannot log in with %s\n' "$DB_PASSWORD" >&2; exit 3"#,
    );
    let section = |name| {
        format!(
            "[service.{name}]\ncommand = ['sh', 'crash']\nenv = {{ DB_PASSWORD = 'hunter2' }}\n"
        )
    };
    let on_event = "on-event = 'echo \"$MQRAFT_EVENT_JSON\" >> told'\n";
    let node = node(
        &bench,
        "gw-1",
        &(section("door") + on_event + &section("shy") + "private-output = true"),
    );
    let logs = |flags: &str| bench.run(&format!("service logs door --config gw-1.toml {flags}"));
    node.expect_soon(|| logs("").stdout.contains(" | out of door, unbuffered: 1\n"));
    logs("").stdout.assert_lacks("shy");
    bench
        .run("service logs dor --config gw-1.toml")
        .expect_failure(1, "no service \"dor\"");
    configure(&bench, "gw-2", "");
    let elsewhere = bench.run("service logs door --config gw-2.toml");
    elsewhere.assert_stderr_has("runs on gw-1, and this is gw-2");

    let following = bench.process("service logs door -f --config gw-1.toml");
    following.expect_soon(|| following.stdout().contains("out of door"));
    bench.write("go", "");
    following.expect_soon(|| {
        following
            .stdout()
            .contains("\\u001b[2Jcannot log in with hunter2")
    });
    assert_eq!(logs("-n 1").stdout.lines().count(), 1);
    let output = "\n    | cannot log in with <hidden>";
    let history = await_history(&bench, &node, "door", output);
    // The row may end with a count of repeats by now.
    let rows = history.split(output).next().unwrap();
    rows.lines().last().unwrap().assert_contains("exit code 3");
    await_history(&bench, &node, "shy", "exit code 3").assert_lacks("cannot log in");
    let told = || fs::read_to_string(bench.path("told")).unwrap_or_default();
    node.expect_soon(|| told().contains(&json!(["cannot log in with <hidden>"]).to_string()));
}

#[test]
fn a_flood_that_nothing_reads_delays_no_renewal_and_leaves_a_few_lines() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::start();
    let node = bench.lone_leader();
    let (failover, flood) = sized((6, 8), (3, 5));
    let mut command = bench.command(&format!(
        "run --name flood --failover {failover}s {}",
        bench.insecure()
    ));
    // The pipe stays full for two claims. A sample only fills it, and does not keep a core busy.
    let writer = sized("sh -c 'yes flood | head -n 50000; sleep 60'", "yes flood");
    let program = format!("timeout {flood} {writer} >&2; exit 3");
    command.args(["--", "sh", "-c", &program]);
    let (unread, stderr) = std::io::pipe().expect("a pipe");
    let mut run = Process::start_with(command, |command| command.stderr(stderr));
    let history = await_history(&bench, &node, "flood", "exit code 3");
    drop(unread);
    run.kill();
    assert_eq!(history.matches("    | fl").count(), 12, "{history}");
    assert_eq!(history.matches("started on").count(), 1, "{history}");
    history.assert_lacks("renewed");
}
