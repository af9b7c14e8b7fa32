//! The first minute: configurations that `mqraft init` writes, and nodes that are told next to nothing.

#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::PermissionsExt;

use testkit::terminal::in_terminal;
use testkit::{Answer, Bench, PATIENCE, Process, VOTERS, require_mosquitto, wait_for};

/// On one machine after the other: each is told by the one before what to type, and the nodes form a cluster.
#[test]
fn each_machine_is_told_by_the_one_before() {
    require_mosquitto!();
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
        let said = bench.run(&format!("{words} {own}")).expect_exit(0).json();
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
    assert!(wait_for(PATIENCE, leads), "{}", nodes[0].log());
}

/// A configuration and a key may be the only ones: they are never overwritten, and a key is used.
#[test]
fn nothing_that_is_there_is_overwritten() {
    let bench = Bench::without_broker();
    let dir = bench.path("etc");
    let init = format!("init --id gw-1 --dir {}", dir.display());
    let nameless = bench.run(&init).expect_exit(2);
    assert!(nameless.stderr.contains("--broker URL"), "{nameless:?}");
    let wrong = bench.run(&format!("{init} --broker nonsense"));
    wrong.expect_exit(2);
    assert!(!dir.exists(), "what is wrong leaves nothing behind");

    let init = format!("{init} --broker mqtts://broker.example --data-dir data");
    bench.run(&init).expect_exit(0);
    let (config, key) = (dir.join("mqraft.toml"), dir.join("cluster.key"));
    let written = [&config, &key].map(|path| fs::read_to_string(path).expect("a file"));
    assert!(written[0].contains("\n# "), "it has comments");
    let refused = bench.run(&init).expect_exit(6);
    assert!(refused.stderr.contains("mqraft.toml exists"), "{refused:?}");
    fs::remove_file(&config).expect("it was there");
    let again = bench.run(&init).expect_exit(0);
    assert!(again.stdout.contains("kept"), "{again:?}");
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
        let answer = init(&flags).expect_exit(2);
        assert!(answer.stderr.contains(why), "{answer:?}");
        assert!(!dir.exists(), "what is wrong leaves nothing behind");
    }
    let warned = init(&["--id", "gw-2", "--voters", "gw-1, gw2"]).expect_exit(0);
    assert!(
        warned.stdout.contains("is gw2 the same machine?"),
        "{warned:?}"
    );
}

/// The next machine needs the authority too.
#[test]
fn the_next_machine_is_told_of_all_files_to_copy() {
    let bench = Bench::without_broker();
    fs::write(bench.path("site-ca.pem"), "an authority").expect("a file");
    let flags = format!("--dir {} --data-dir data", bench.path("etc").display());
    let said = bench.run(&format!(
        "init --id gw-1 {flags} --broker mqtts://broker.example --ca site-ca.pem"
    ));
    let said = said.expect_exit(0).stdout;
    assert!(said.contains("cluster.key and "), "{said}");
    assert!(said.contains("--ca site-ca.pem"), "{said}");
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
        assert!(text.contains(url), "{text}");
    }
    let dir = bench.path("etc").display().to_string();
    let flags = format!("--id gw-1 --data-dir data --dir {dir} --username gw-1");
    let said = bench.run(&format!("init {flags} --broker mqtts://broker.example"));
    let said = said.expect_exit(0).stdout;
    assert!(said.contains("are not in that command"), "{said}");
}

/// At a terminal it asks for the broker, and for nothing else.
#[test]
fn a_person_is_asked_what_must_be_known() {
    let bench = Bench::without_broker();
    let dir = bench.path("etc");
    let init = format!("init --id gw-1 --data-dir data --dir {}", dir.display());
    let (mut asking, terminal) = in_terminal(&bench, &init);
    assert!(asking.await_log("MQTT broker"), "{}", asking.log());
    rustix::io::write(&terminal, b"mqtts://broker.example\n").expect("it reads");
    assert_eq!(asking.exit_code(), Some(0), "{}", asking.log());
    let written = fs::read_to_string(dir.join("mqraft.toml")).expect("a file");
    assert!(
        written.contains("\nbroker = \"mqtts://broker.example\"\n"),
        "{written}"
    );
    assert!(written.contains("\nauto = true\n"), "{written}");
}

/// A node without a data directory takes the usual one and says so; a key that others can read is warned of.
#[test]
fn a_node_says_what_it_chose_and_what_is_not_safe() {
    require_mosquitto!();
    let bench = Bench::start();
    let key = bench.path("key").display().to_string();
    bench.run(&format!("keygen {key}")).expect_exit(0);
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
    assert!(node.await_log("became leader"), "{}", node.log());
    let chosen = format!("data directory {}", bench.path("state").display());
    assert!(node.log().contains(&chosen), "{}", node.log());
    assert!(!node.log().contains(warning), "{}", node.log());
    node.kill();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("ours");
    let node = start();
    assert!(node.await_log(warning), "{}", node.log());
}
