//! `mqraft setup`, `invite` and `join` with `--dir`, where they start nothing. packages/deb/setup.sh has them under
//! systemd, and `repository::tutorial` with a broker on another machine.

#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use testkit::{Answer, Bench, Broker, Certificates, Process, SlowPath, Text, eventually};

/// The flags that make a folder of the bench a machine.
fn machine(id: &str) -> String {
    format!("--id {id} --dir {id} --data-dir {id}/data")
}

fn setup(bench: &Bench, words: &str) -> Answer {
    bench.run(&format!("setup {words} --direct 127.0.0.1:0"))
}

fn join(bench: &Bench, invitation: &str, words: &str) -> Answer {
    let stdin = File::open(bench.write("pasted", invitation)).expect("a file");
    let command = bench.command(&format!("join {words}"));
    Answer::of_process(Process::start_with(command, |command| {
        command.current_dir(bench).stdin(stdin)
    }))
}

/// Runs the command that an answer has printed for starting the node.
fn start(bench: &Bench, answer: &Answer) -> Process {
    let (_, rest) = answer
        .stdout
        .split_once("Start the node:\n  mqraft ")
        .expect("a command");
    bench.process(rest.lines().next().expect("a line"))
}

fn invite(bench: &Bench, id: &str) -> String {
    bench
        .run_ok(&format!("invite --config {id}/mqraft.toml"))
        .stdout
}

fn read(bench: &Bench, name: &str) -> String {
    fs::read_to_string(bench.path(name)).expect("a file")
}

#[test]
fn each_machine_invites_the_next_and_the_third_is_a_witness() {
    let bench = Bench::start();
    let first = setup(
        &bench,
        &format!(
            "{} --yes --cluster plant-a {}",
            bench.url(),
            machine("gw-1")
        ),
    )
    .expect_exit(0);
    first.assert_stdout_has("the broker runs on this machine");
    read(&bench, "gw-1/mqraft.toml").assert_contains("\ntiebreaker");
    let invitation = invite(&bench, "gw-1");
    assert!(invitation.starts_with("-----BEGIN") && first.stdout.ends_with(&invitation));

    // All that `setup` has printed will do, and the first node need not run yet.
    let second = join(&bench, &first.stdout, &machine("gw-2")).expect_exit(0);
    second.assert_stdout_has("no node of the cluster is running");
    for answer in [&first, &second] {
        answer.assert_stdout_has("loopback address");
    }
    read(&bench, "gw-2/mqraft.toml").assert_contains("\njoin = true\n");
    let key = fs::metadata(bench.path("gw-2/cluster.key")).expect("a key");
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
    assert_eq!(invite(&bench, "gw-2"), invitation);
    let third = join(&bench, &invitation, &format!("--witness {}", machine("w"))).expect_exit(0);
    third.assert_stdout_has("mqraft witness --config");

    let _nodes = [&first, &second, &third].map(|answer| start(&bench, answer));
    let status = || bench.run("status --config w/mqraft.toml").stdout;
    eventually!(|| status().contains("3 of 3 voters online"), "{}", status());
}

#[test]
fn a_repeated_command_changes_nothing() {
    let bench = Bench::start();
    let first = format!("{} {}", bench.url(), machine("gw-1"));
    let invitation = setup(&bench, &first).expect_exit(0).stdout;
    join(&bench, &invitation, &machine("gw-2")).expect_exit(0);
    let files = || {
        ["gw-1", "gw-2"].map(|id| {
            ["mqraft.toml", "cluster.key"].map(|file| read(&bench, &format!("{id}/{file}")))
        })
    };
    let before = files();

    let again = setup(&bench, &format!("{first} -o json"))
        .expect_exit(0)
        .json();
    assert!(invitation.contains(again["invitation"].as_str().expect("text")));
    assert_eq!(again["started"], false);
    join(&bench, &invitation, &machine("gw-2"))
        .expect_exit(0)
        .assert_stdout_has("if it has joined as a witness");
    setup(&bench, &format!("{first} --service x --set command=true"))
        .expect_failure(6, "`mqraft service add`");
    setup(&bench, &format!("{first} --failover 17s")).expect_failure(6, "with another `failover`");
    let other = setup(&bench, &format!("{} {}", bench.url(), machine("other"))).expect_exit(0);
    join(&bench, &other.stdout, &machine("gw-2")).expect_failure(6, "another cluster");
    assert_eq!(files(), before);
}

#[test]
fn a_refused_machine_gets_no_file() {
    let bench = Bench::start();
    let first = setup(&bench, &format!("{} {}", bench.url(), machine("gw-1"))).expect_exit(0);
    let stale = setup(&bench, &format!("{} {}", bench.url(), machine("stale")))
        .expect_exit(0)
        .stdout;
    let node = start(&bench, &first);
    node.expect_log("became leader");
    let (invitation, second) = (invite(&bench, "gw-1"), machine("gw-2"));
    let mut lines = Vec::from_iter(invitation.lines());
    lines.remove(2);

    join(&bench, &lines.join("\n"), &second).expect_failure(2, "checksum");
    join(&bench, "", &second).expect_failure(2, "no invitation");
    join(&bench, &stale, &second).expect_failure(1, "gw-1 has another cluster key");
    join(
        &bench,
        &invitation,
        "--id gw-1 --dir gw-2 --data-dir gw-2/data",
    )
    .expect_failure(7, "is called gw-1 too");
    let port = format!("{second} --direct 127.0.0.1:{}", bench.mosquitto().port());
    join(&bench, &invitation, &port).expect_failure(2, "another program listens on TCP port");
    for argument in [&invitation, &lines[1..lines.len() - 1].concat()] {
        let mut command = bench.command(&format!("join {second}"));
        command.arg(argument);
        let refused = Answer::of(command, &bench).expect_exit(2).stderr;
        refused.assert_contains("at its prompt or on stdin");
        refused.assert_lacks(lines[1]);
    }
    setup(&bench, &format!("{} {second}", bench.url())).expect_failure(1, "`mqraft join` here");
    setup(&bench, &format!("{} {second} --join", bench.url()))
        .expect_failure(2, "run `mqraft join`");
    setup(&bench, &second).expect_failure(2, "a broker is required");
    setup(
        &bench,
        &format!("mqtt://127.0.0.1:{} {second}", testkit::free_port()),
    )
    .expect_failure(3, "cannot reach the broker");
    assert!(!bench.path("gw-2").exists());
}

#[test]
fn the_authority_comes_along_and_the_login_does_not() {
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(dir.path());
    let bench = Bench::of(
        Broker::builder()
            .tls(&certificates)
            .user("gw-1", "one")
            .user("gw-2", "two")
            .start(),
    );
    bench.write("one.txt", "one");
    bench.write("two.txt", "two");
    let (url, ca) = (bench.mosquitto().tls_url(), certificates.ca.display());
    let first = setup(
        &bench,
        &format!(
            "{url} --ca {ca} --username gw-1 --password-file one.txt {}",
            machine("gw-1")
        ),
    )
    .expect_exit(0);
    first.assert_stdout_has("`mqraft join` --username NAME --password-file FILE");

    let second = machine("gw-2");
    join(&bench, &first.stdout, &second).expect_failure(
        3,
        "logs in with a user name, and an invitation holds no login",
    );
    let login = format!("{second} --username gw-2 --password-file");
    join(&bench, &first.stdout, &format!("{login} one.txt"))
        .expect_failure(3, "check its --password-file");
    let second = join(&bench, &first.stdout, &format!("{login} two.txt")).expect_exit(0);
    read(&bench, "gw-2/mqraft.toml").assert_contains("gw-2/broker-ca.pem");
    let nodes = [&first, &second].map(|answer| start(&bench, answer));
    nodes[1].expect_log("following gw-1");
}

#[test]
fn a_user_with_one_session_is_not_shared() {
    testkit::require_mosquitto!();
    let broker = Broker::builder()
        .user("gw-1", "one")
        .line("use_username_as_clientid true");
    let bench = Bench::of(broker.start());
    bench.write("one.txt", "one");
    let login = "--username gw-1 --password-file one.txt";
    let first = setup(
        &bench,
        &format!("{} {login} {}", bench.url(), machine("gw-1")),
    )
    .expect_exit(0);
    join(
        &bench,
        &first.stdout,
        &format!("{login} {}", machine("gw-2")),
    )
    .expect_failure(2, "another node has this user");
}

#[test]
fn a_cluster_without_a_broker_is_joined_before_it_runs() {
    let bench = Bench::without_broker();
    let url = format!("direct://127.0.0.1:{}", testkit::free_port());
    let first = setup(&bench, &format!("{url} {}", machine("gw-1"))).expect_exit(0);
    join(&bench, &first.stdout, &machine("gw-2")).expect_exit(0);
    read(&bench, "gw-2/mqraft.toml").assert_contains(&url);
}

#[test]
fn a_fence_command_is_not_passed_on() {
    let bench = Bench::start();
    let first = setup(
        &bench,
        &format!("{} --fence first-switch {}", bench.url(), machine("gw-1")),
    )
    .expect_exit(0);
    join(&bench, &first.stdout, &machine("gw-2")).expect_failure(2, "add --fence");
    join(
        &bench,
        &first.stdout,
        &format!("--fence second-switch {}", machine("gw-2")),
    )
    .expect_exit(0);
    read(&bench, "gw-2/mqraft.toml").assert_contains("\nfence = \"second-switch\"\n");
}

#[test]
fn a_slow_link_gets_a_longer_failover_time() {
    let bench = Bench::start();
    let path = SlowPath::to(bench.mosquitto().port(), Duration::from_millis(60));
    let said = setup(
        &bench,
        &format!("{} {} -o json", path.url(), machine("gw-1")),
    )
    .expect_exit(0)
    .json();
    let seconds = said["failover"]
        .as_str()
        .and_then(|time| time.strip_suffix('s')?.parse::<u32>().ok());
    assert!(seconds >= Some(5), "{said}");
}

#[test]
fn init_makes_up_no_key_for_a_machine_that_joins() {
    let bench = Bench::without_broker();
    let said = bench.run_ok(&format!(
        "init --join --broker mqtt://broker.example {}",
        machine("gw-2")
    ));
    said.assert_stdout_has("cluster.key is missing");
    read(&bench, "gw-2/mqraft.toml").assert_contains("\ncluster-key-file = \"cluster.key\"\n");
    assert!(!bench.path("gw-2/cluster.key").exists());
}

#[test]
fn the_remains_of_another_cluster_stop_setup_and_join() {
    let (bench, trial) = (Bench::start(), Bench::start());
    let first = setup(&bench, &format!("{} {}", bench.url(), machine("gw-1"))).expect_exit(0);
    let mut node = start(&bench, &first);
    bench.run_ok("put door shut --config gw-1/mqraft.toml");
    let forgotten = bench.process(&format!(
        "node --auto --id gw-2 --data-dir old {}",
        trial.insecure()
    ));
    trial.ask_ok("put door open");
    drop(forgotten);

    let second = "--id gw-2 --dir gw-2 --data-dir old --direct 127.0.0.1:0";
    join(&bench, &first.stdout, second).assert_stderr_has("holds another cluster");
    assert!(!bench.path("gw-2/mqraft.toml").exists());
    fs::rename(bench.path("old"), bench.path("old.old")).expect("a move");
    let joined = start(&bench, &join(&bench, &first.stdout, second).expect_exit(0));
    joined.expect_soon(|| {
        bench
            .run("member list --config gw-1/mqraft.toml")
            .stdout
            .contains("gw-2")
    });
    drop(joined);

    // Its own directory is no obstacle to a machine that has lost its configuration.
    fs::remove_dir_all(bench.path("gw-2")).expect("a removal");
    join(&bench, &first.stdout, second).expect_exit(0);

    node.kill();
    let again = format!(
        "{} --yes --id gw-1 --dir new --data-dir new/data",
        bench.url()
    );
    setup(&bench, &again).expect_failure(1, "whose data may still be on gw-2");
    let anew = setup(&bench, &format!("{again} --start-anew")).expect_exit(0);
    start(&bench, &anew).expect_log("became leader");
}

#[test]
fn machines_leave_one_by_one_and_the_broker_keeps_nothing_of_them() {
    let bench = Bench::start();
    let set_up = |id, flags| setup(&bench, &format!("{} {} {flags}", bench.url(), machine(id)));
    let first = set_up("gw-1", "--yes").expect_exit(0);
    let _first = start(&bench, &first);
    bench.run_ok("put door shut --config gw-1/mqraft.toml");
    let second = start(
        &bench,
        &join(&bench, &first.stdout, &machine("gw-2")).expect_exit(0),
    );
    second.expect_log("the tiebreaker is ready");
    set_up("gw-3", "--start-anew").assert_stderr_has("is still running");
    bench
        .run("leave --dir gw-1")
        .expect_failure(2, "Confirm with --yes");

    bench.run_ok("leave --yes --dir gw-1");
    bench
        .run_ok("member list --config gw-2/mqraft.toml")
        .stdout
        .assert_lacks("gw-1");
    bench
        .run_ok("get door --config gw-2/mqraft.toml")
        .assert_stdout_has("shut");
    assert!(
        bench.path("gw-1/.left-1/cluster.key").exists()
            && bench.path("gw-1/data/.left-1/identity").exists()
    );

    bench
        .run_ok("leave --yes --dir gw-2")
        .assert_stdout_has("the cluster ends");
    start(&bench, &set_up("gw-1", "").expect_exit(0)).expect_log("became leader");
    bench
        .run_ok("leave --yes --force --dir gw-1")
        .assert_stdout_has(".left-2");
}

/// Runs the calling test again in a mount namespace that has systemd's folder and a writable `/proc/cpuinfo`.
/// Returns true inside that namespace.
fn on_fake_board() -> bool {
    if std::env::var_os("FAKE_BOARD").is_some() {
        return true;
    }
    let unshare = || {
        let script = "mount -n -t tmpfs tmpfs /run; mkdir -p /run/systemd/system; echo 'Serial: 1' >/run/cpuinfo
            mount -n --bind /run/cpuinfo /proc/cpuinfo; FAKE_BOARD=1 exec \"$@\"";
        let mut command = std::process::Command::new("unshare");
        command.args(["--mount", "sh", "-ec", script, "sh"]);
        command
    };
    if !unshare()
        .arg("true")
        .output()
        .is_ok_and(|it| it.status.success())
    {
        testkit::skip("it needs root for a mount namespace");
        return false;
    }
    let done = unshare()
        .arg(std::env::current_exe().expect("the test program"))
        .args([
            "--exact",
            std::thread::current().name().expect("the test's name"),
        ])
        .output()
        .expect("unshare");
    assert!(
        String::from_utf8_lossy(&done.stdout).contains("ok. 1 passed"),
        "{done:?}"
    );
    false
}

#[test]
fn a_clone_starts_nothing_until_it_joins_and_a_moved_disk_keeps_its_data() {
    if !on_fake_board() {
        return;
    }
    let bench = Bench::start();
    let first = setup(&bench, &format!("{} {}", bench.url(), machine("gw-1"))).expect_exit(0);
    let mut node = start(&bench, &first);
    bench.run_ok("put door shut --config gw-1/mqraft.toml");
    node.kill();
    fs::write("/run/cpuinfo", "Serial: 2").expect("another board");
    for id in ["gw-2", "gw-3", "gw-4"] {
        let mut copy = std::process::Command::new("cp");
        copy.args(["-a", "gw-1", id]).current_dir(&bench);
        assert!(copy.status().expect("cp").success());
        let config = format!("{id}/mqraft.toml");
        bench.write(
            &config,
            read(&bench, &config).replace("gw-1/", &format!("{id}/")),
        );
    }
    for command in ["node", "witness", "run --name a -- true"] {
        bench
            .run(&format!("--config gw-2/mqraft.toml {command}"))
            .expect_failure(7, "`mqraft setup --moved --dir");
    }
    bench
        .run("setup --dir gw-2")
        .expect_failure(7, "`mqraft join --dir");

    bench.run_ok("setup --moved --dir gw-1");
    let _node = start(&bench, &first);
    bench
        .run_ok("get door --config gw-1/mqraft.toml")
        .assert_stdout_has("shut");
    bench
        .run("setup --moved --dir gw-2")
        .expect_failure(7, "is a clone");
    bench
        .run_ok("leave --yes --dir gw-4")
        .assert_stdout_has("stays a member");

    join(&bench, &first.stdout, "--id gw-1 --dir gw-2").expect_failure(7, "is called gw-1 too");
    assert!(bench.path("gw-2/data/identity").exists());
    fs::remove_file(bench.path("gw-3/mqraft.toml")).expect("a removal");
    let _clones = ["gw-2", "gw-3"].map(|id| {
        let joined = join(&bench, &first.stdout, &machine(id)).expect_exit(0);
        assert!(bench.path(&format!("{id}/data/.left-1/identity")).exists());
        start(&bench, &joined)
    });
    let status = || bench.run("status --config gw-1/mqraft.toml").stdout;
    eventually!(|| status().contains("3 of 3 voters online"), "{}", status());
}

#[test]
fn machines_that_have_all_joined_can_start_anew() {
    let bench = Bench::start();
    let first = setup(&bench, &format!("{} {}", bench.url(), machine("gw-1"))).expect_exit(0);
    let second = join(&bench, &first.stdout, &machine("gw-2")).expect_exit(0);
    let _waiting = start(&bench, &second);
    let status = || bench.run("status --config gw-2/mqraft.toml").stdout;
    eventually!(|| status().contains("--start-anew"), "{}", status());
    bench.run_ok("setup --start-anew --dir gw-2");
    let _founder = start(&bench, &second);
    bench.run_ok("put door shut --config gw-2/mqraft.toml");
    bench
        .run("setup --start-anew --dir gw-2")
        .expect_failure(6, "set up already");
}

#[test]
fn a_password_from_the_environment_is_saved_and_a_stray_space_is_named() {
    let bench = Bench::of(Broker::builder().user("site", "one").start());
    let mut command = bench.command(&format!(
        "setup {} --username site --direct off {}",
        bench.url(),
        machine("gw-1")
    ));
    command
        .env("MQRAFT_PASSWORD", "one")
        .env("MQRAFT_CLUSTER", "other");
    let first = Answer::of(command, &bench).expect_exit(0);
    first.assert_stdout_has("MQRAFT_CLUSTER");
    let saved = fs::metadata(bench.path("gw-1/password")).expect("a file");
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);
    start(&bench, &first).expect_log("became leader");

    bench.write("spaced.txt", "one  \n");
    let login = format!(
        "--username site --password-file spaced.txt {}",
        machine("gw-2")
    );
    join(&bench, &first.stdout, &login).expect_failure(3, "ends with a space");
}

#[test]
fn a_huge_configuration_is_refused_by_its_size() {
    let bench = Bench::without_broker();
    let file = File::create(bench.path("huge.toml")).expect("a file");
    file.set_len(17 << 20).expect("a sparse file");
    bench
        .run("service set a grace=1s --config huge.toml")
        .expect_failure(2, "longer than 16 MiB");
}
