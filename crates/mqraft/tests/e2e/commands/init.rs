//! The first minute: configurations that `mqraft init` writes, and nodes that are told next to nothing.

#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::PermissionsExt;

use testkit::terminal::in_terminal;
use testkit::{Answer, Bench, Process, Text, VOTERS};

/// On one machine after the other: each is told by the one before what to type, and the nodes form a cluster.
#[test]
fn each_machine_is_told_by_the_one_before() {
    for voters in ["", &format!(" --voters {VOTERS}")] {
        follow_the_lines(voters);
    }
}

fn follow_the_lines(voters: &str) {
    let bench = Bench::start();
    let mut line = format!(
        "mqraft init --broker {} --cluster plant-a{voters}",
        bench.url()
    );
    let mut nodes = Vec::new();
    for id in VOTERS.split(',') {
        let dir = bench.path(id);
        let own = format!(
            "--id {id} --dir {} --data-dir {id}/data -o json",
            dir.display()
        );
        let words = line.strip_prefix("mqraft ").expect("a command");
        let said = bench.run_ok(&format!("{words} {own}")).json();
        let key = dir.join("cluster.key");
        let mode = fs::metadata(&key).expect("a key").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        // As a person copies it.
        fs::copy(&key, bench.path("cluster.key")).expect("copied");
        line = said["next"].as_str().expect("a line").to_owned();
        let config = said["config"].as_str().expect("a path");
        let only_joins = fs::read_to_string(config)
            .expect("a file")
            .contains("\njoin = true");
        assert_eq!(only_joins, voters.is_empty() && !nodes.is_empty(), "{id}");
        nodes.push(bench.process(&format!("node --config {config}")));
    }
    let config = bench.path("gw-1").join("mqraft.toml");
    let leads = || {
        let answer = bench.run(&format!("leader --config {}", config.display()));
        answer.code == Some(0)
    };
    nodes[0].expect_soon(leads);
}

/// A configuration and a key may be the only ones: they are never overwritten, and a key is used.
#[test]
fn nothing_that_is_there_is_overwritten() {
    let bench = Bench::without_broker();
    let dir = bench.path("etc");
    let init = format!("init --id gw-1 --dir {}", dir.display());
    bench.run(&init).expect_failure(2, "--broker URL");
    let wrong = bench.run(&format!("{init} --broker nonsense"));
    wrong.expect_exit(2);
    assert!(!dir.exists(), "what is wrong leaves nothing behind");

    let init = format!("{init} --broker mqtts://broker.example --data-dir data");
    bench.run_ok(&init);
    let (config, key) = (dir.join("mqraft.toml"), dir.join("cluster.key"));
    let written = [&config, &key].map(|path| fs::read_to_string(path).expect("a file"));
    assert!(written[0].contains("\n# "), "it has comments");
    bench.run(&init).expect_failure(6, "mqraft.toml exists");
    fs::remove_file(&config).expect("it was there");
    let again = bench.run_ok(&init);
    again.assert_stdout_has("kept");
    let now = [&config, &key].map(|path| fs::read_to_string(path).expect("a file"));
    assert_eq!(now, written);
}

/// A configuration that a node would refuse is not written; one that may not be meant is, with a warning.
#[test]
fn a_configuration_is_checked_as_its_node_will_check_it() {
    let bench = Bench::without_broker();
    let dir = bench.path("etc");
    let init = |more: &[&str]| {
        let mut command = bench.command("init --broker mqtts://broker.example --data-dir data");
        command.arg("--dir").arg(&dir).args(more);
        Answer::of(command, &bench)
    };
    let refused = [
        (["--id", "a b", "--auto", "--timeout=1s"], "a name"),
        (
            ["--id", "gw-1", "--voters", "gw-1,gw-1"],
            "gw-1 stands twice",
        ),
    ];
    for (flags, why) in refused {
        init(&flags).expect_failure(2, why);
        assert!(!dir.exists(), "what is wrong leaves nothing behind");
    }
    let warned = init(&["--id", "gw-2", "--voters", "gw-1, gw2"]).expect_exit(0);
    warned.assert_stdout_has("is gw2 the same machine?");
}

/// The next machine needs the authority too.
#[test]
fn the_next_machine_is_told_of_all_files_to_copy() {
    let bench = Bench::without_broker();
    bench.write("site-ca.pem", "an authority");
    let flags = format!("--dir {} --data-dir data", bench.path("etc").display());
    let said = bench.run(&format!(
        "init --id gw-1 {flags} --broker mqtts://broker.example --ca site-ca.pem"
    ));
    let said = said.expect_exit(0).stdout;
    said.assert_contains("cluster.key and ");
    said.assert_contains("--ca site-ca.pem");
}

/// Credentials in a broker URL stay on their machine, in a file that only its owner can read.
#[test]
fn credentials_in_a_url_stay_on_their_machine() {
    let bench = Bench::without_broker();
    for (url, mode, next) in [
        ("mqtts://broker.example", 0o644, "mqtts://broker.example"),
        (
            "mqtts://ann:secret@broker.example",
            0o600,
            "mqtts://broker.example:8883",
        ),
    ] {
        let dir = bench.path(&format!("etc-{mode:o}"));
        let flags = format!("--id gw-1 --data-dir data --dir {}", dir.display());
        let said = bench.run(&format!("init {flags} --broker {url}"));
        let said = said.expect_exit(0).stdout;
        let told = said.contains(&format!("mqraft init --broker {next} "));
        assert!(told && !said.contains("secret"), "{said}");
        assert_eq!(
            said.contains("are not in that command"),
            mode == 0o600,
            "{said}"
        );
        let config = dir.join("mqraft.toml");
        let written = fs::metadata(&config).expect("a file").permissions().mode();
        // The umask of who runs this may take more away.
        assert_eq!(written & 0o777 & !mode, 0, "{written:o}");
        let text = fs::read_to_string(&config).expect("a file");
        text.assert_contains(url);
    }
    let dir = bench.path("etc").display().to_string();
    let flags = format!("--id gw-1 --data-dir data --dir {dir} --username gw-1");
    let said = bench.run(&format!("init {flags} --broker mqtts://broker.example"));
    let said = said.expect_exit(0).stdout;
    said.assert_contains("are not in that command");
}

/// At a terminal it asks for the broker, a service and the settings of a pair, and Enter gives a pair that fails over.
#[test]
fn a_person_is_asked_what_must_be_known() {
    let bench = Bench::without_broker();
    let dir = bench.path("etc");
    let init = format!("init --id gw-1 --data-dir data --dir {}", dir.display());
    let (mut asking, terminal) = in_terminal(&bench, &init);
    asking.expect_log("MQTT broker");
    rustix::io::write(&terminal, b"mqtts://broker.example\n").expect("it reads");
    asking.expect_log("Command to keep running");
    rustix::io::write(&terminal, b"/opt/door.sh --fast\n").expect("it reads");
    asking.expect_log("Enter for door");
    rustix::io::write(&terminal, b"\n").expect("it reads");
    for question in [
        "Tiebreaker (Enter for broker)",
        "Open that port? [Y/n]",
        "(Enter for 60s)",
    ] {
        asking.expect_log(question);
        rustix::io::write(&terminal, b"\n").expect("it reads");
    }
    asking.expect_exit(0);
    let written = fs::read_to_string(dir.join("mqraft.toml")).expect("a file");
    written.assert_contains("\nbroker = \"mqtts://broker.example\"\n");
    for setting in [
        "auto = true",
        "tiebreaker = \"broker\"",
        "direct = \"0.0.0.0:7374\"",
        "take-over-after = \"60s\"",
    ] {
        written.assert_contains(&format!("\n{setting}\n"));
    }
    written.assert_contains("\n[service.door]\ncommand = \"/opt/door.sh --fast\"\n");
}

#[test]
fn a_broker_on_this_machine_is_not_recommended_and_ctrl_d_agrees_to_nothing() {
    let bench = Bench::without_broker();
    let (mut asking, terminal) = in_terminal(&bench, "init --id gw-1 --data-dir data --dir etc");
    rustix::io::write(&terminal, b"\nmqtt://localhost\n\n").expect("it reads");
    asking.expect_log("Tiebreaker (Enter for none)");
    rustix::io::write(&terminal, b"\x04").expect("it reads");
    asking.expect_exit(2);
    assert!(!bench.path("etc").exists());
}

/// A node without a data directory takes the usual one and says so; a key that others can read is warned of.
#[test]
fn a_node_says_what_it_chose_and_what_is_not_safe() {
    let bench = Bench::start();
    let key = bench.keygen("key");
    let flags = format!(
        "--id gw-1 --voters gw-1 --cluster-key-file {key} --broker {}",
        bench.url()
    );
    let start = || {
        let mut command = bench.command(&format!("node {flags}"));
        command.env("STATE_DIRECTORY", bench.path("state"));
        Process::start(command, &bench)
    };
    let warning = "every user of this machine can read";
    let mut node = start();
    node.expect_log("became leader");
    let chosen = format!("data directory {}", bench.path("state").display());
    node.assert_logged(&chosen);
    node.assert_not_logged(warning);
    node.kill();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("ours");
    let node = start();
    node.expect_log(warning);
}
