//! The command line as its users meet it: real processes, a real Mosquitto, text and exit codes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use testkit::{Answer, Bench, Broker, Certificates, Process, Text, VOTERS, eventually, sized};

/// The flag for a command that is meant to time out. A sample leaves a slow machine the time to connect first.
fn short_timeout(exact: &str) -> String {
    format!("--timeout {}", sized("2s", exact))
}

/// Three voters that keep their leader on a slow machine.
fn steady_cluster(bench: &Bench) -> Vec<Process> {
    let timing = sized("--election-timeout 3s", "");
    bench.cluster(&format!("{} {timing}", bench.insecure()))
}

// The quick start.

/// The lines of the README, word for word but for port and directory: three nodes form a cluster,
/// and a put from the same machine is answered by their leader.
#[test]
fn the_quick_start_works_as_written() {
    let bench = Bench::start();
    let url = bench.url();
    let _nodes: Vec<Process> = ["gw-1", "gw-2", "gw-3"]
        .into_iter()
        .map(|id| {
            let dir = bench.path(id);
            bench.process(&format!(
                "node --broker {url} --cluster plant-a --id {id} --voters gw-1,gw-2,gw-3 \
                 --data-dir {} --insecure",
                dir.display()
            ))
        })
        .collect();
    let put = format!("put door open --broker {url} --cluster plant-a --insecure");
    let put = bench.run_ok(&put);
    assert!(put.stdout.starts_with("revision "), "{put:?}");
    let get = bench.run(&format!(
        "get door --broker {url} --cluster plant-a --insecure"
    ));
    assert_eq!(get.expect_exit(0).stdout, "open");
}

/// With a key file instead of `--insecure` the same works, and without the key nothing does.
#[test]
fn a_cluster_key_opens_the_cluster_and_nothing_else_does() {
    let bench = Bench::start();
    let key = bench.path("key");
    let written = bench.run_ok(&format!("keygen {}", key.display()));
    written.assert_stdout_has("--cluster-key-file");
    assert_eq!(fs::read_to_string(&key).unwrap().lines().count(), 1);
    let again = bench.run(&format!("keygen {}", key.display()));
    again.expect_failure(6, "exists");
    let flags = format!("--broker {} --key-file {}", bench.url(), key.display());
    let _nodes = bench.cluster(&flags);
    bench.run_ok(&format!("put door open {flags}"));
    assert_eq!(bench.run(&format!("get door {flags}")).stdout, "open");

    bench
        .ask(&format!("get door {}", short_timeout("300ms")))
        .expect_exit(4);
    let other = bench.path("other-key");
    bench.run_ok(&format!("keygen {}", other.display()));
    let url = bench.url();
    let foreign = format!("status --broker {url} --key-file {}", other.display());
    bench.run(&foreign).expect_failure(4, "key");
}

// Asking and writing.

/// Every question has a text and a JSON answer, and a negative answer is exit code 1.
#[test]
fn every_question_is_answered_as_text_and_as_json() {
    let bench = Bench::start();
    let _nodes = steady_cluster(&bench);
    bench.await_leader();
    let run = |command: &str| bench.ask(command);
    let json = |command: &str| run(&format!("{command} -o json")).json();

    let open = run("put door open").expect_exit(0).stdout;
    let open = open.strip_prefix("revision ").expect("a revision");
    let open: u64 = open.trim_end().parse().expect("a number");
    let shut = json("put door shut")["revision"].as_u64();
    assert!(shut > Some(open));
    assert_eq!(run("get door").expect_exit(0).stdout, "shut");
    let read = json("get door");
    assert_eq!(
        (&read["key"], &read["value"]),
        (&"door".into(), &"shut".into())
    );
    // Nodes that come and go make revisions as well.
    assert_eq!(read["modified"].as_u64(), shut);
    assert!(read["revision"].as_u64() >= shut);
    assert_eq!(run("get window").expect_exit(1).stdout, "");
    assert_eq!(json("get window")["value"], Value::Null);

    let file = bench.write("value", [0xff, 0x00]);
    run(&format!("put bytes --file {}", file.display())).expect_exit(0);
    assert_eq!(json("get bytes")["value_base64"], "/wA=");

    run("cas lock me --absent").expect_exit(0);
    run("cas lock you --absent").expect_exit(1);
    assert_eq!(json("cas lock you --expect me")["applied"], true);
    run("delete lock").expect_exit(0);
    assert_eq!(json("delete lock")["applied"], false);

    // A node's own copy may be a moment behind.
    let stale = || json("get --stale --from gw-2 door")["value"] == "shut";
    eventually!(stale);
    assert_eq!(json("get --stale door")["key"], "door");
    let timeout = short_timeout("300ms");
    run(&format!("get --stale --from gw-9 door {timeout}")).expect_failure(4, "gw-9");

    let leader = run("leader").expect_exit(0).stdout;
    assert!(
        VOTERS
            .split(',')
            .any(|voter| leader == format!("{voter}\n")),
        "{leader}"
    );
    assert_eq!(json("leader")["leader"], leader.trim_end());
    // A node that answers late is left out, so each check waits for an answer with all three.
    let mut status = Value::Null;
    let has_all = || {
        status = json("status");
        status["nodes"].as_array().unwrap().len() == 3
    };
    eventually!(has_all, "{status}");
    assert_eq!(status["leader"], leader.trim_end());
    let lease = json("settings")["lease_ms"].clone();
    eventually!(|| lease.is_u64() && json("status")["lease_ms"] == lease);
    let mut table = String::new();
    let has_all = || {
        table = run("status").expect_exit(0).stdout;
        table.ends_with("3 of 3 voters online\n")
    };
    eventually!(has_all, "{table}");
    assert_eq!(table.lines().count(), 6, "{table}");
    assert!(table.lines().all(|line| line.len() <= 80), "{table}");
    let voter = |member: &Value| member["voter"] == true && member["present"] == true;
    let has_all = || {
        let members = json("members");
        members["members"].as_array().unwrap().iter().all(voter)
    };
    eventually!(has_all, "{}", json("members"));
}

/// `leader --watch` prints a line for the leader, and another one when it changes.
#[test]
fn a_watcher_sees_the_leader_change() {
    let bench = Bench::start();
    let mut nodes = steady_cluster(&bench);
    let first = bench.await_leader();
    let watch = bench.launch("leader --watch");
    let lines = || {
        watch
            .stdout()
            .lines()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    eventually!(|| lines() == [first.clone()], "{:?}", lines());
    let leading = nodes
        .iter_mut()
        .find(|node| node.is_called(&first))
        .unwrap();
    leading.kill();
    let next = || {
        lines()
            .last()
            .is_some_and(|last| *last != first && last != "none")
    };
    eventually!(next, "{:?}", lines());
}

/// A single node of three cannot form the cluster: a write is not "unknown" but was never sent,
/// and the message names the nodes that it waits for.
#[test]
fn a_cluster_that_is_not_formed_says_whom_it_waits_for() {
    let bench = Bench::start();
    let node = bench.process(&bench.node("gw-1", &bench.insecure()));
    node.expect_log("connected to the broker");
    let put = format!("put door open --timeout 2s {}", bench.insecure());
    let mut said = String::new();
    let named = || {
        let answer = bench.run(&put).expect_exit(4);
        said = answer.stderr;
        said.contains("gw-2") && said.contains("gw-3")
    };
    eventually!(named, "{said}");
}

// Settings.

/// Flag over environment over file over default, seen in what the node says of itself.
#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let bench = Bench::start();
    let text = format!(
        "broker = \"{}\"\ncluster = \"from-file\"\ninsecure = true\nid = \"gw-1\"\n\
         voters = [\"gw-1\"]\ndata-dir = \"data\"\nmetric = 1\nelection-timeout = \"500ms\"\n",
        bench.url()
    );
    let config = bench.write("node.toml", text);
    let config = config.display().to_string();
    let shown = |node: &Process| {
        let line = || node.stdout().lines().last().map(str::to_owned);
        eventually!(|| line().is_some_and(|l| l.contains("\"connected\":true")));
        let status: Value = serde_json::from_str(&line().unwrap()).unwrap();
        status["metric"].as_f64()
    };
    let from_file = bench.process(&format!("node --config {config} -o json"));
    assert_eq!(shown(&from_file), Some(1.0));
    assert!(bench.path("data").is_dir(), "relative to the file");
    drop(from_file);
    let node = |args: &str| {
        let mut command = bench.command(&format!("node -o json {args}"));
        command
            .env("MQRAFT_CONFIG", &config)
            .env("MQRAFT_METRIC", "2");
        Process::start(command, &bench)
    };
    let from_env = node("");
    assert_eq!(shown(&from_env), Some(2.0));
    drop(from_env);
    let from_flag = node("--metric 3");
    assert_eq!(shown(&from_flag), Some(3.0));
    // The client commands read the same file.
    let leads = || bench.run(&format!("leader --config {config}")).stdout == "gw-1\n";
    eventually!(leads);
}

/// What cannot work is refused before anything is started, with the name of what is wrong.
#[test]
fn wrong_settings_are_named() {
    let bench = Bench::without_broker();
    let node = "node --broker mqtt://127.0.0.1:1 --insecure --voters a,b,c";
    let dir = bench.path("never-made").display().to_string();
    let long = "x".repeat(300);
    let mut table = vec![
        ("status --insecure".to_owned(), "--broker"),
        (
            "status --broker mqtt://127.0.0.1:1".to_owned(),
            "--cluster-key-file",
        ),
        ("status --broker nonsense --insecure".to_owned(), "mqtt://"),
        (
            "status --broker mqtt://10.1.2.3 --insecure".to_owned(),
            "keygen",
        ),
        (
            format!("{node} --id a --data-dir {dir} --broker mqtt://10.1.2.3"),
            "on this machine",
        ),
        (
            "status --broker mqtt://localhost --insecure --key-file k".to_owned(),
            "--cluster-key-file",
        ),
        (
            "status --broker mqtt://localhost --key-file /absent".to_owned(),
            "/absent",
        ),
        (
            "status --broker mqtt://localhost --insecure --config /absent".to_owned(),
            "/absent",
        ),
        (
            "status --broker mqtt://localhost --insecure --ca /absent".to_owned(),
            "mqtts://",
        ),
        (
            "status --broker mqtt://h --insecure --password-file /absent".to_owned(),
            "/absent",
        ),
        (
            format!("{node} --id a --data-dir {dir} --expect 3"),
            "--expect",
        ),
        (
            format!("{node} --id a --data-dir {dir} --election-timeout 5"),
            "5 has no unit: write 5ms, 5s",
        ),
        (
            format!("{node} --id a --data-dir {dir} --election-timeout 1ms"),
            "50 ms",
        ),
        (
            format!("{node} --id a --data-dir {dir} --heartbeat-interval 9s"),
            "9s",
        ),
        ("put door".to_owned(), "VALUE"),
        (
            "cas door open --broker mqtt://localhost --insecure".to_owned(),
            "--expect",
        ),
        (
            "demo --nodes 2 --kill-leader-after 1s".to_owned(),
            "--nodes 3",
        ),
    ];
    for expect in ["0", "10", "many"] {
        let lone = node.replace(" --voters a,b,c", "");
        table.push((
            format!("{lone} --id a --data-dir {dir} --expect {expect}"),
            expect,
        ));
    }
    for metric in ["NaN", "inf", "-inf", "much"] {
        table.push((
            format!("{node} --id a --data-dir {dir} --metric {metric}"),
            "metric",
        ));
    }
    for id in ["a:b", "a/b", "+", "#", &long] {
        table.push((format!("{node} --id {id} --data-dir {dir}"), "a name"));
        table.push((
            format!("{node} --id a --data-dir {dir} --cluster {id}"),
            "a name",
        ));
    }
    for (command, word) in table {
        bench.run(&command).expect_failure(2, word);
    }
    let mut empty = bench.command(&format!("{node} --data-dir {dir}"));
    empty.args(["--id", ""]);
    let refused = Answer::of(empty, &bench).expect_exit(2);
    refused.assert_stderr_has("a name must not be empty");
    assert!(
        !Path::new(&dir).exists(),
        "nothing was made for a node that never was"
    );
}

/// A misspelt key in the file is not ignored: it is named, with its line.
#[test]
fn an_unknown_key_in_the_file_is_named_with_its_line() {
    let bench = Bench::without_broker();
    let config = bench.write("c.toml", "cluster = \"a\"\nmetrik = 3\n");
    let status = format!("status --config {}", config.display());
    let refused = bench.run(&status).expect_exit(2).stderr;
    refused.assert_contains("metrik");
    refused.assert_contains("line 2");
    let mut command = bench.command("status --insecure --broker mqtt://localhost");
    command.env("MQRAFT_TIMEOUT", "soon");
    let refused = Answer::of(command, &bench).expect_exit(2).stderr;
    refused.assert_contains("MQRAFT_TIMEOUT=soon");
}

/// What is probably a mistake is told, and the node starts: services have run with such settings.
#[test]
fn a_node_starts_with_doubtful_settings_and_names_them() {
    let bench = Bench::start();
    bench.write("node.toml", "[tags]\ncluster = \"plant-a\"\n");
    let words = bench.lone_node("gw-1");
    let doubtful = "--voters gw-1,gw-1 --config node.toml --log warm";
    let node = bench.process(&words.replace("--voters gw-1", doubtful));
    node.expect_log("became leader");
    for told in [
        "`cluster` stands below [tags]: move it above the first table",
        "gw-1 stands twice in the list of voters",
        "\"warm\" is not a level and is ignored: write error, warn, info",
    ] {
        assert!(node.log().contains(told), "{told}: {}", node.log());
    }
}

/// A node that is not in the list of voters may be meant to be an observer, or be misspelt.
#[test]
fn a_node_says_that_it_is_not_among_the_voters() {
    let bench = Bench::start();
    let words = bench.lone_node("gw-2");
    let words = words.replace("--voters gw-2", "--voters gw-1,gw2");
    let node = bench.process(&words);
    node.expect_log("is gw2 the same machine?");
}

/// A misspelt variable is named with the one that was meant; what `mqraft run` and others set is no mistake.
#[test]
fn a_misspelt_variable_is_named() {
    let bench = Bench::without_broker();
    let answer = |variables: &[(&str, &str)]| {
        let mut command =
            bench.command("status --broker mqtt://127.0.0.1:1 --insecure --timeout 200ms");
        command.envs(variables.iter().copied());
        Answer::of(command, &bench).expect_exit(3).stderr
    };
    let told = answer(&[("MQRAFT_VOTER", "gw-1")]);
    told.assert_contains(
        "MQRAFT_VOTER is not a setting and is ignored: did you mean MQRAFT_VOTERS?",
    );
    let quiet = answer(&[
        ("MQRAFT_NODE", "gw-1"),
        ("MQRAFT_EVENT_KEY", "door"),
        ("MQRAFT_FENCING_TOKEN", "7"),
        ("MQRAFT_SERVICE_HOST", "10.0.0.1"),
        ("MQRAFT_PORT_1883_TCP", "tcp://10.0.0.1:1883"),
    ]);
    quiet.assert_lacks("MQRAFT_");
}

/// After `mqraft init` a command needs no flag. Where the file cannot be read, the command says so.
#[cfg(target_os = "linux")]
#[test]
fn commands_find_the_configuration_in_its_usual_place() {
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::process::CommandExt;
    let bench = Bench::without_broker();
    let home = bench.path("home");
    let config = home.join(".config/mqraft/mqraft.toml");
    fs::create_dir_all(config.parent().unwrap()).unwrap();
    fs::write(
        &config,
        "broker = \"mqtt://127.0.0.1:1\"\ninsecure = true\n",
    )
    .unwrap();
    let is_root = rustix::process::geteuid().is_root();
    let open = |path: &Path, mode| {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    };
    open(bench.dir.path(), 0o755);
    // Root has its files in /etc, which is none of ours: the command runs as another user there.
    let program = bench.path("mqraft");
    testkit::copy_program(env!("CARGO_BIN_EXE_mqraft"), &program);
    let ask = |words: &str| {
        let mut command = bench.command_of(&program, words);
        command
            .env("HOME", &home)
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("XDG_STATE_HOME");
        if is_root {
            command.uid(65534).gid(65534);
        }
        Answer::of(command, &bench)
    };
    ask(&format!("status {}", short_timeout("200ms"))).expect_failure(3, "cannot reach the broker");
    let flag = ask("status --timeout 200ms --broker nonsense --insecure").expect_exit(2);
    assert!(flag.stderr.contains("--broker: "), "a flag wins: {flag:?}");
    let shown = config.display().to_string();
    ask("node --id gw-1 --voters gw-1").expect_failure(2, &shown);
    assert!(!home.join(".local").exists(), "no node was started");
    open(&config, 0o000);
    let closed = ask("status").expect_exit(2);
    let told = closed.stderr.contains(&shown) && closed.stderr.contains("cannot be read");
    assert!(told, "{closed:?}");
}

/// In JSON a failure is an object too.
#[test]
fn a_failure_is_json_where_json_was_asked_for() {
    let bench = Bench::without_broker();
    let status = "status -o json --broker mqtt://127.0.0.1:1 --insecure";
    let status = format!("{status} {}", short_timeout("200ms"));
    let failed = bench.run(&status).expect_exit(3);
    let failure: Value = serde_json::from_str(&failed.stderr).unwrap();
    assert_eq!(failure["exit_code"], 3);
    assert!(
        failure["error"]
            .as_str()
            .unwrap()
            .contains("cannot reach the broker")
    );
}

// The broker.

/// A node waits for a broker that is not there, says so once, and joins when it comes.
#[test]
fn a_node_waits_for_its_broker() {
    let mut bench = Bench::start();
    bench.broker().kill();
    let node = bench.lone_voter();
    node.expect_log("cannot reach the broker");
    bench.broker().restart();
    node.expect_log("became leader");
    assert_eq!(
        node.log().matches("cannot reach the broker").count(),
        1,
        "{}",
        node.log()
    );
    bench.ask_ok("put door open");
}

/// The log of a node begins with how the run before it ended, where that was not a shutdown.
#[test]
fn a_run_that_was_killed_is_told_from_one_that_was_stopped() {
    let bench = Bench::start();
    let warning = "the last run ended without a shutdown";
    for (signal, is_warned) in [
        (Signal::TERM, false),
        (Signal::KILL, false),
        (Signal::TERM, true),
        (Signal::TERM, false),
    ] {
        let mut node = bench.lone_voter();
        node.expect_log("is_leader is true");
        assert_eq!(node.log().contains(warning), is_warned, "{}", node.log());
        node.signal(signal);
        node.exit_code();
    }
}

/// SIGTERM ends a node at once, also while its broker is not reachable.
#[test]
fn a_node_without_a_broker_ends_when_told() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::without_broker();
    let dir = bench.path("data").display().to_string();
    let mut node = bench.process(&format!(
        "node --broker mqtt://127.0.0.1:1 --insecure --id a --voters a --data-dir {dir}"
    ));
    node.expect_log("cannot reach the broker");
    let told = Instant::now();
    node.expect_exit_on(Signal::TERM, 0);
    assert!(
        told.elapsed() < testkit::time_limit(Duration::from_secs(1)),
        "{:?}",
        told.elapsed()
    );
}

/// SIGINT is a farewell: the others see the node gone before any timeout.
#[test]
fn an_interrupted_node_says_farewell() {
    let bench = Bench::start();
    let mut nodes = bench.cluster(&bench.insecure());
    let leader = bench.await_leader();
    let leading = nodes
        .iter_mut()
        .find(|node| node.is_called(&leader))
        .unwrap();
    leading.expect_exit_on(Signal::INT, 0);
    let next = || {
        let now = bench.ask("leader");
        now.code == Some(0) && now.stdout.trim_end() != leader
    };
    eventually!(next);
}

/// A broker that refuses us is no broker to wait for: the reason, and exit code 3.
#[test]
fn a_refusal_names_its_reason() {
    let bench = Bench::of(Broker::builder().user("ann", "right").start());
    let good = bench.path("good");
    let bad = bench.path("bad");
    fs::write(&good, "right\n").unwrap();
    fs::write(&bad, "wrong\n").unwrap();
    let with = |command: &str, file: &Path| {
        let file = file.display();
        format!(
            "{command} --username ann --password-file {file} {}",
            bench.insecure()
        )
    };
    for command in ["status".to_owned(), bench.lone_node_without_flags("gw-1")] {
        let refused = bench.run(&with(&command, &bad)).expect_exit(3);
        let reason = refused.stderr.contains("password") && refused.stderr.contains("refused");
        assert!(reason, "{refused:?}");
        refused.stderr.assert_lacks("retrying");
        assert!(
            !refused.stderr.contains("wrong"),
            "a password is never shown"
        );
    }
    let node = bench.process(&with(&bench.lone_node_without_flags("gw-1"), &good));
    node.expect_log("became leader");
    let mut command = bench.command(&format!("status --username ann {}", bench.insecure()));
    command.env("MQRAFT_PASSWORD", "right");
    Answer::of(command, &bench).expect_exit(0);
}

/// TLS: the right authority lets us in; a wrong one and a wrong host name are told apart.
#[test]
fn tls_faults_name_their_reason() {
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(dir.path());
    let wrong_host = certificates.wrong_host.clone();
    let good = Bench::of(Broker::builder().mutual_tls(&certificates).start());
    let other = Broker::builder()
        .tls_with(&certificates, wrong_host, false)
        .start();
    let tls_url = good.broker.as_ref().expect("a broker").tls_url();
    let client = certificates.client("gw-1");
    let own = format!(
        "--cert {} --key {}",
        client.certificate.display(),
        client.key.display()
    );
    let status = |url: &str, ca: &Path, own: &str| {
        let ca = ca.display();
        good.run(&format!(
            "status --insecure --timeout 5s --broker {url} --ca {ca} {own}"
        ))
    };
    let nobody = status(&tls_url, &certificates.ca, &own).expect_exit(4);
    nobody.assert_stderr_has("no node answered");
    let table = [
        (
            tls_url.clone(),
            &certificates.wrong_ca,
            own.as_str(),
            "authority",
        ),
        (other.tls_url(), &certificates.ca, "", "host name localhost"),
        (tls_url, &certificates.ca, "", "certificate"),
    ];
    for (url, ca, own, word) in table {
        status(&url, ca, own).expect_failure(3, word);
    }
}

// Names and directories.

/// Two processes of one name: the second stops and says why, the first goes on.
#[test]
fn a_name_is_for_one_process() {
    let bench = Bench::start();
    let first = bench.lone_voter();
    first.expect_log("became leader");
    let dir = bench.path("another").display().to_string();
    let second = bench
        .ask(&format!("node --id gw-1 --voters gw-1 --data-dir {dir}"))
        .expect_exit(7);
    second.assert_stderr_has("another process is running as gw-1");
    bench.ask_ok("put door open");
}

/// A data directory that cannot be used is exit code 6, and says what it is.
#[test]
fn an_unusable_data_directory_is_told_from_a_usable_one() {
    let bench = Bench::without_broker();
    let node = |dir: &Path| {
        let dir = dir.display();
        format!("node --broker mqtt://127.0.0.1:1 --insecure --id a --voters a --data-dir {dir}")
    };
    let file = bench.write("file", "");
    bench.run(&node(&file)).expect_failure(6, "file");

    let foreign = bench.path("foreign");
    fs::create_dir(&foreign).unwrap();
    fs::write(foreign.join("holiday.jpg"), "").unwrap();
    bench.run(&node(&foreign)).expect_failure(6, "holiday.jpg");

    let good = bench.path("good");
    let mut first = bench.process(&node(&good));
    first.expect_log("cannot reach the broker");
    bench.run(&node(&good)).expect_failure(6, "in use");
    first.expect_exit_on(Signal::TERM, 0);
    // It has found no cluster yet: the name may have been a mistake.
    let mut renamed = bench.process(&node(&good).replace("--id a", "--id b"));
    renamed.expect_log("cannot reach the broker");
    renamed.expect_exit_on(Signal::TERM, 0);

    write_newer_format(&good.join("identity"));
    let refused = bench.run(&node(&good)).expect_exit(6);
    refused.assert_stderr_has("newer version");
    refused.assert_stderr_has(&good.display().to_string());
}

#[test]
fn the_data_directory_of_a_member_is_no_other_nodes() {
    let bench = Bench::start();
    let command = bench.lone_node("gw-1");
    let mut node = bench.process(&command);
    node.expect_log("is_leader is true");
    node.expect_exit_on(Signal::TERM, 0);
    let other = command.replace("--id gw-1", "--id gw-2");
    bench.run(&other).expect_failure(6, "belongs to node");
}

/// Three nodes that were told how many voters there are, not which: two wait and say so, the third
/// completes them, and a fourth follows.
#[test]
fn expected_nodes_choose_their_voters() {
    let bench = Bench::start();
    let insecure = bench.insecure();
    let start = |id: &str| bench.launch_node(id, "--expect 3");
    let mut nodes = vec![start("gw-1"), start("gw-2")];
    let put = format!("put door open {insecure} --timeout 1s");
    let waits = || {
        bench
            .run(&put)
            .stderr
            .contains("waits for 1 more of 3 nodes")
    };
    eventually!(waits, "{:?}", bench.run(&put));
    nodes.push(start("gw-3"));
    bench.await_leader();
    nodes.push(start("gw-0"));
    let shown = || bench.ask("members").stdout;
    let expected =
        "gw-0  observer  yes\ngw-1  voter     yes\ngw-2  voter     yes\ngw-3  voter     yes\n";
    eventually!(|| shown().contains(expected), "{}", shown());
    bench.ask_ok("put door open");
}

/// The tags of a node stand in what all have agreed on; a node that goes is told of.
#[test]
fn members_shows_tags_and_watches_who_comes_and_goes() {
    let bench = Bench::start();
    let insecure = bench.insecure();
    let _nodes = bench.cluster_with_leader();
    let watch = bench.launch("members --watch");
    let told = || watch.stdout();
    eventually!(|| told().matches("voter").count() >= 3, "{}", told());
    let dir = bench.path("cam-7").display().to_string();
    let mut camera = bench.launch(&format!(
        "node --id cam-7 --voters {VOTERS} --data-dir {dir} --tag zone=north --tag kind=camera \
         --metric 4"
    ));
    let listed = "cam-7  observer  4       kind=camera zone=north";
    let shown = || bench.ask("members").stdout;
    eventually!(|| shown().contains(listed), "{}", shown());
    let agreed = bench.ask("members -o json").json();
    assert_eq!(agreed["agreed"]["nodes"][0]["tags"]["zone"], "north");
    camera.kill();
    let gone = || told().contains("cam-7 arrived observer 4") && told().contains("cam-7 departed");
    eventually!(gone, "{}", told());
    let bad = format!("node --id x --voters x --data-dir {dir} --tag zone {insecure}");
    bench.run(&bad).expect_failure(2, "KEY=VALUE");
}

/// What an operator has to look at stands below the table, and in the document.
#[test]
fn a_trouble_is_shown_with_the_status() {
    let bench = Bench::start();
    let start = |id: &str, choice: &str| bench.launch_node(id, choice);
    let _nodes = [
        start("gw-1", "--voters gw-1,gw-2"),
        start("gw-2", "--expect 2"),
    ];
    let shown = || bench.ask("status").stdout;
    let line = "gw-2: gw-1 and this node were started differently";
    eventually!(|| shown().contains(line), "{}", shown());
    // gw-1 may notice the difference later than gw-2.
    let mut json = Value::Null;
    let has_noticed = || {
        json = bench.ask("status -o json").json();
        json["nodes"][0]["trouble"].is_string()
    };
    eventually!(has_noticed, "{json}");
    let trouble = json["nodes"][0]["trouble"].as_str().expect("a trouble");
    trouble.assert_contains("started differently");
}

/// One of two brokers is down: the other is cleared all the same, and the first is named.
#[test]
fn the_home_assistant_device_is_removed_where_a_broker_answers() {
    let mut bench = Bench::start();
    let (url, port) = (bench.url(), testkit::free_port());
    let remove = format!(
        "homeassistant remove --timeout 4s --insecure --broker mqtt://127.0.0.1:{port} --broker {url}"
    );
    let removed = bench.run(&remove).expect_exit(3);
    let said = format!("removed at {url}; the device remains at mqtt://127.0.0.1:{port}");
    removed.assert_stderr_has(&said);
    let log = bench.broker().log();
    log.assert_contains("'homeassistant/device/");
}

/// A voter that lost its disk is a new node under the old name: there, but not as the voter.
#[test]
fn a_wiped_voter_is_not_shown_as_a_voter() {
    let bench = Bench::start();
    let mut nodes = bench.cluster_with_leader();
    nodes[2].kill();
    fs::remove_dir_all(bench.path("gw-3")).unwrap();
    let _wiped = bench.process(&bench.node("gw-3", &bench.insecure()));
    let shown = || bench.ask("members").stdout;
    let expected = "gw-3  observer  yes\ngw-3  voter     no\n";
    let advice = "gw-3: the voter gw-3 is gone: this node has the same name but a new node id";
    let has_both = |page: &str| page.contains(expected) && page.contains(advice);
    eventually!(|| has_both(&shown()), "{}", shown());
}

// The small commands.

#[test]
fn the_short_help_fits_a_screen_and_says_where_to_start() {
    let bench = Bench::without_broker();
    let short = bench.run_ok("-h").stdout;
    assert_eq!(
        bench.run("").expect_exit(2).stderr.trim_end(),
        short.trim_end()
    );
    // The prompt takes the last line of the screen.
    assert!(
        short.lines().count() < 24 && short.lines().all(|line| line.len() <= 80),
        "{short}"
    );
    for words in [
        "mqraft setup mqtt://",
        "\n  join ",
        "\n  status ",
        "mqraft --help",
    ] {
        assert!(short.contains(words), "{short}");
    }
    for long in ["--help", "help"] {
        bench.run_ok(long).assert_stdout_has("\n  take-over ");
    }
}

#[test]
fn help_names_the_exit_codes_and_shells_can_complete() {
    let bench = Bench::without_broker();
    for command in ["--help", "exit-codes"] {
        assert!(bench.run_ok(command).stdout.contains("outcome unknown"));
    }
    for shell in ["bash", "zsh", "fish"] {
        let script = bench.run_ok(&format!("completions {shell}")).stdout;
        assert!(script.contains("election-timeout"), "{shell}");
    }
    let keys: BTreeSet<String> = (0..3).map(|_| bench.run("keygen").stdout).collect();
    assert_eq!(keys.len(), 3, "no two keys are the same");
}

/// docs/cli.md holds the same table of exit codes as the program.
#[test]
fn the_documented_exit_codes_are_the_programs() {
    let bench = Bench::without_broker();
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/cli.md");
    let docs = fs::read_to_string(docs).unwrap();
    for line in bench.run("exit-codes").stdout.lines().skip(1) {
        let (code, meaning) = line.trim().split_once("  ").unwrap();
        assert!(docs.contains(&format!("| {code} | {meaning} |")), "{line}");
    }
}

// The system.

/// Makes an identity file look as if the next format had written it: docs/internals/disk.md.
fn write_newer_format(identity: &Path) {
    let mut bytes = fs::read(identity).expect("an identity");
    bytes[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    let covered = [&bytes[..12], &bytes[16..]].concat();
    bytes[12..16].copy_from_slice(&crc32c(&covered).to_le_bytes());
    fs::write(identity, bytes).expect("write the identity");
}

fn crc32c(bytes: &[u8]) -> u32 {
    let bit = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1));
    let byte = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), bit);
    !bytes.iter().fold(!0, byte)
}
