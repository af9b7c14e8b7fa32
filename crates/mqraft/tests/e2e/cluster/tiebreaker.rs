//! A pair as its operator meets it: settings, `status`, `take-over`, `doctor` and `init`.

#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};
use testkit::terminal::in_terminal;
use testkit::{Bench, Broker, Process, Text, eventually, require_mosquitto};

fn node(bench: &Bench, id: &str, flags: &str) -> Process {
    bench.launch(&format!(
        "node --id {id} --data-dir {id} --voters a,b {flags}"
    ))
}

fn status(bench: &Bench) -> Value {
    serde_json::from_str(&bench.ask("status -o json").stdout).unwrap_or_default()
}

fn await_ready(bench: &Bench) {
    let is_ready = || status(bench)["survives"]["loss_of"] == json!(["a", "b"]);
    eventually!(is_ready, "{}", status(bench));
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let bench = Bench::without_broker();
    let node = "node --id a --auto --data-dir a --insecure --broker mqtt://127.0.0.1:1";
    let cases = [
        (
            "--tiebreaker broker --broker mqtt://127.0.0.1:2",
            "trusts one broker, and 2 are given",
        ),
        ("--tiebreaker brocker", "is `broker` or `none`"),
        ("--tiebreaker broker --fence true", "--fence"),
        ("--fence=", "fence"),
    ];
    for (flags, words) in cases {
        bench
            .run(&format!("{node} {flags}"))
            .expect_failure(2, words);
    }
}

#[test]
fn an_operator_is_told_what_to_do_and_asked_before_it_is_done() {
    let bench = Bench::start();
    let start = |id| node(&bench, id, "--tiebreaker broker");
    let (mut a, mut b) = (start("a"), start("b"));
    await_ready(&bench);
    let page = || bench.ask_ok("status").stdout;
    let verdict = "survives: the loss of a or b, with the broker as tiebreaker\nok: ";
    eventually!(|| page().contains(verdict), "{}", page());
    assert!(!page().contains("writes stop"), "{}", page());
    bench
        .ask("take-over b --yes")
        .assert_stderr_has("there is nothing to take over");
    bench.ask_ok("put door open");

    // Both lose their power, and only b boots.
    for node in [&a, &b] {
        node.signal(rustix::process::Signal::STOP);
    }
    a.kill();
    b.kill();
    let b = start("b");
    b.expect_log("`mqraft take-over b` lets b go on alone");
    bench
        .ask("status")
        .assert_stdout_has("`mqraft take-over b`");
    bench
        .ask("take-over b")
        .expect_failure(2, "Confirm with --yes");
    for (answer, is_done) in [("\n", false), ("yes\n", true)] {
        let (mut asking, terminal) =
            in_terminal(&bench, &format!("take-over b {}", bench.insecure()));
        asking.expect_log("Type yes");
        asking.assert_logged("services will run twice");
        rustix::io::write(&terminal, answer.as_bytes()).expect("it reads");
        assert_eq!(asking.exit_code() == Some(0), is_done, "{}", asking.log());
    }
    assert_eq!(bench.ask_ok("get door").stdout, "open");
    eventually!(|| bench
        .ask("status")
        .stdout
        .contains("does not survive: the loss of b\ndegraded: "));

    // The other machine returns with a new disk.
    bench.replace_disk("a");
    let a = start("a");
    a.expect_log("the tiebreaker is ready");
    await_ready(&bench);
}

#[test]
fn writes_that_a_take_over_leaves_behind_can_be_saved() {
    let bench = Bench::start();
    let start = |id| node(&bench, id, "--tiebreaker broker");
    let (mut a, mut b) = (start("a"), start("b"));
    await_ready(&bench);
    b.kill();
    a.expect_log("going on without b");
    bench.ask_ok("put only-on-a 1");
    a.kill();
    let b = start("b");
    b.expect_log("`mqraft take-over b`");
    bench.ask_ok("take-over b --yes");
    bench.ask_ok("put only-on-b 1");

    let a = start("a");
    a.expect_log("b goes on: this node keeps its data");
    b.expect_log("b goes on: a keeps its data");
    assert_eq!(bench.ask_ok("list only- --keys-only").stdout, "only-on-b\n");
    let is_saved = || {
        let _ = fs::remove_file(bench.path("a.snapshot"));
        bench.ask("snapshot save a.snapshot --from a --stale");
        let saved = fs::read(bench.path("a.snapshot")).unwrap_or_default();
        String::from_utf8_lossy(&saved).contains("only-on-a")
    };
    eventually!(is_saved);
}

#[test]
fn the_log_has_the_reason_of_a_fence_command_that_fails() {
    let bench = Bench::start();
    bench.write(
        "fence.sh",
        "test -e plug || { echo no plug for $MQRAFT_PEER; exit 7; }",
    );
    let start = |id| {
        let line = format!(
            "node --id {id} --data-dir {id} --voters a,b {}",
            bench.insecure()
        );
        let mut command = bench.command(&line);
        command.args(["--fence", "sh fence.sh"]);
        Process::start(command, &bench)
    };
    let (mut a, b) = (start("a"), start("b"));
    await_ready(&bench);
    a.kill();
    b.expect_log("exit code 7: no plug for a");
    b.assert_not_logged("going on without");
    bench.write("plug", "");
    b.expect_log("going on without a: the fence command has confirmed");
    bench.ask_ok("put door open");
}

#[test]
fn the_doctor_tests_the_flags_and_leaves_those_of_running_nodes() {
    let bench = Bench::start();
    // The doctor also judges the round trip, which is long on a busy machine.
    let limits = testkit::sized("--election-timeout 60s --timeout 60s", "");
    let doctor = &format!("doctor --id a --tiebreaker broker {limits}");
    let report = bench.ask_ok(doctor);
    report.assert_stdout_has("is one process");
    report.assert_stdout_has("each subscription gets the flag on raft/default/pair/a");
    report.assert_stdout_has("the broker runs on this machine");
    // Nodes warn of a pause that exceeds their election timeout.
    let flags = testkit::sized("--tiebreaker broker --failover 10s", "--tiebreaker broker");
    let nodes = ["a", "b"].map(|id| node(&bench, id, flags));
    await_ready(&bench);
    let logged = nodes[0].log();
    let report = bench.ask_ok(doctor);
    report.assert_stdout_has("each subscription gets the flag");
    report.assert_stdout_has("stored and read in order");
    nodes[0].log()[logged.len()..].assert_lacks("WARN");
    assert_eq!(nodes[1].log().matches("the tiebreaker is ready").count(), 1);

    let hosted = bench.run("doctor --service hivemq-cloud --tiebreaker broker");
    hosted.expect_exit(1).assert_stdout_has("is a cluster");
}

#[test]
fn a_broker_that_keeps_no_flags_is_named_by_the_doctor_and_the_nodes() {
    require_mosquitto!();
    let acl = "topic readwrite #\ntopic deny raft/default/pair/#\n";
    let bench = Bench::of(Broker::builder().acl(acl).start());
    let report = bench
        .ask("doctor --id a --tiebreaker broker")
        .expect_exit(1);
    report.assert_stdout_has("the pair would not fail over");
    let nodes = ["a", "b"].map(|id| node(&bench, id, "--tiebreaker broker"));
    nodes[0].expect_log("the broker does not work as tiebreaker");
    bench
        .ask("status")
        .assert_stdout_has("does not survive: the loss of a or b");
}

#[test]
fn no_access_list_hides_a_bridge_from_the_doctor() {
    require_mosquitto!();
    let other = Broker::start();
    let print = "doctor --print-acl mosquitto -o json --voters a,b --tiebreaker broker";
    let printed = Bench::without_broker().run_ok(print).json();
    let printed = printed["mqraft.acl"].as_str().expect("a list");
    let lists = [
        (
            format!("topic readwrite #\n{printed}"),
            "the broker has 1 bridge",
        ),
        (
            "pattern readwrite #\n".to_owned(),
            "its bridges could not be looked for",
        ),
    ];
    for (list, words) in lists {
        let bench = Bench::of(
            Broker::builder()
                .acl(&list)
                .bridge(&other)
                .line("notifications true")
                .start(),
        );
        let report = || {
            bench
                .ask("doctor --id a --username a --tiebreaker broker")
                .stdout
        };
        eventually!(|| report().contains(words), "{}", report());
    }
}

#[test]
fn init_asks_a_pair_and_tells_the_next_machine() {
    let cases = [
        (
            &["brocker", "broker"][..],
            "tiebreaker = \"broker\"",
            "--tiebreaker broker",
        ),
        (
            &["fence", "plug $MQRAFT_PEER"],
            "fence = \"plug $MQRAFT_PEER\"",
            "--fence 'plug $MQRAFT_PEER'",
        ),
        (
            &["fence", "plug 2"],
            "fence = \"plug 2\"",
            "--fence COMMAND-THAT",
        ),
    ];
    for (answers, setting, flag) in cases {
        let bench = Bench::without_broker();
        let (mut asking, terminal) = in_terminal(&bench, "init --id a --data-dir data --dir etc");
        let typed = format!("mqtts://broker.example\n\n{}\n\n\n", answers.join("\n"));
        rustix::io::write(&terminal, typed.as_bytes()).expect("it reads");
        asking.expect_exit(0);
        let written = fs::read_to_string(bench.path("etc/mqraft.toml")).expect("a file");
        written.assert_contains(&format!("\n{setting}\n"));
        asking.stdout().assert_contains(flag);
    }
}

#[test]
fn init_asks_a_pair_for_a_direct_path_and_a_take_over_time() {
    let bench = Bench::without_broker();
    let (mut asking, terminal) = in_terminal(&bench, "init --id a --data-dir data --dir etc");
    let typed = b"mqtts://broker.example\n\nbroker\nyes\n90\n90s\n";
    rustix::io::write(&terminal, typed).expect("it reads");
    asking.expect_exit(0);
    asking.assert_logged("90 has no unit");
    let written = fs::read_to_string(bench.path("etc/mqraft.toml")).expect("a file");
    written.assert_contains("\ndirect = \"0.0.0.0:7374\"\n");
    written.assert_contains("\ntake-over-after = \"90s\"\n");
    asking
        .stdout()
        .assert_contains("--direct 0.0.0.0:7374 --take-over-after 90s");
}

#[test]
fn init_names_the_settings_that_a_configuration_lacks_and_can_have() {
    let (direct, take_over) = ("optional: direct = ", "optional: take-over-after = ");
    let cases = [
        ("--tiebreaker broker", [true, true]),
        ("", [true, false]),
        ("--tiebreaker broker --insecure", [false, true]),
        ("--fence true --broker mqtt://127.0.0.1:2", [true, false]),
        (
            "--tiebreaker broker --direct 0.0.0.0:0 --take-over-after 1m",
            [false, false],
        ),
    ];
    let init = "init --id a --data-dir data --dir etc --broker mqtt://127.0.0.1:1";
    for (flags, is_offered) in cases {
        let said = Bench::without_broker()
            .run_ok(&format!("{init} {flags}"))
            .stdout;
        assert_eq!(
            [direct, take_over].map(|offer| said.contains(offer)),
            is_offered,
            "{said}"
        );
    }
    let own = Bench::without_broker().run_ok(&format!("{init} --direct 192.0.2.11:7000"));
    own.assert_stdout_has("--direct ADDRESS-OF-THIS-MACHINE:7000");
}

#[test]
fn init_refuses_the_placeholder_for_a_fence_command() {
    let bench = Bench::without_broker();
    let init = "init --id b --data-dir data --dir etc --broker mqtt://127.0.0.1:1";
    bench
        .run(&format!(
            "{init} --fence COMMAND-THAT-SWITCHES-THE-FIRST-MACHINE-OFF"
        ))
        .expect_failure(2, "replace COMMAND-THAT");
    assert!(!bench.path("etc").exists());
}

#[test]
fn init_keeps_a_password_in_the_fence_command_from_other_users() {
    let bench = Bench::without_broker();
    let mut init =
        bench.command("init --id b --data-dir data --dir etc --broker mqtt://127.0.0.1:1");
    init.args(["--fence", "plug http://ann:sesame@127.0.0.1"]);
    testkit::Answer::of(init, &bench).expect_exit(0);
    let file = fs::metadata(bench.path("etc/mqraft.toml")).expect("a file");
    assert_eq!(file.mode() & 0o077, 0);
}
