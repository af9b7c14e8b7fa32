//! A command that fails names the cause.

use testkit::{Answer, Bench, Broker, Text, sized};

#[test]
fn a_voter_that_has_got_a_wrong_key_file_is_not_just_called_offline() {
    let bench = Bench::start();
    let (right, wrong) = (bench.keygen("right"), bench.keygen("wrong"));
    let flags = |key: &str| format!("--broker {} --cluster-key-file {key}", bench.url());
    let own = bench.path("own").display().to_string();
    std::fs::copy(&right, &own).expect("a copy of the key");
    let nodes = [("gw-1", &right), ("gw-2", &right), ("gw-3", &own)]
        .map(|(id, key)| bench.process(&bench.node(id, &flags(key))));
    let status = || bench.run(&format!("status {}", flags(&right))).stdout;
    nodes[0].expect_soon(|| status().contains("3 of 3 voters online"));

    std::fs::rename(wrong, own).expect("the file is replaced");
    let mut page = String::new();
    nodes[2].expect_soon(|| {
        page = status();
        page.contains("degraded: gw-3 is online with another cluster key")
    });
    assert!(
        page.contains("gw-3  other key") && !page.contains("offline"),
        "{page}"
    );
}

#[test]
fn a_wrong_cluster_prefix_or_key_is_named() {
    let bench = Bench::start();
    bench.keygen("right");
    bench.keygen("wrong");
    let broker = format!("--broker {}", bench.url());
    let lone = bench.lone_node_without_flags("gw-1");
    let right = "--cluster plant-a --cluster-key-file right";
    let mut keyed = bench.process(&format!("{lone} {broker} {right}"));
    let open = bench.launch_node("b", "--voters b --prefix site/7 --cluster open");
    keyed.expect_log("is_leader is true");
    open.expect_log("is_leader is true");
    let timeout = sized("3s", "1s");
    let ask = |words: &str| bench.run(&format!("{words} {broker} --timeout {timeout}"));
    for (words, code, why) in [
        (
            "status --cluster-key-file right",
            4,
            "use --cluster plant-a, --prefix site/7 --cluster open (another key)",
        ),
        (
            "put a b --cluster plant-a --cluster-key-file wrong",
            4,
            "plant-a has another cluster key",
        ),
        (
            "is-leader gw-1 --cluster plant-a --insecure",
            2,
            "has a cluster key, and none was given",
        ),
        (
            "get a --prefix site/7 --cluster open --cluster-key-file right",
            4,
            "runs without a cluster key",
        ),
    ] {
        ask(words).expect_failure(code, why);
    }
    let run = bench.process(&format!("run {broker} --cluster-key-file right -- true"));
    let watch = bench.process(&format!("leader --watch {broker} --cluster-key-file right"));
    run.expect_log("use --cluster plant-a");
    watch.expect_log("use --cluster plant-a");
    let joiner = bench.launch_node("c", "--join");
    joiner.expect_log("give this node its --cluster");

    keyed.expect_exit_on(rustix::process::Signal::TERM, 0);
    ask(&format!("leader {right}"))
        .expect_failure(4, "all nodes of the cluster plant-a are offline (gw-1)");
}

#[test]
fn habits_of_other_programs_and_pasted_text_get_a_tip() {
    let bench = Bench::without_broker();
    for (words, tip) in [
        ("get door/ --prefix", "mqraft list PREFIX"),
        ("get --prefix door", "mqraft list PREFIX"),
        ("list --prefix door/", "mqraft list PREFIX"),
        ("del door", "mqraft delete KEY"),
        ("get a z", "reads one key"),
        ("get a -w json", "-o json"),
        ("--endpoints=gw-1:2379 get a", "--broker mqtt://"),
        ("endpoint health", "mqraft status"),
        ("logs meter", "mqraft service logs NAME"),
        ("history meter", "mqraft service history NAME"),
        ("service status meter", "mqraft service list"),
        ("service set meter --priority 150", "NAME priority=VALUE"),
        ("service set meter --user ann", "NAME user=VALUE"),
        ("put a", "--file -"),
        ("lock a rm file", "write -- before"),
        ("run mosquitto", "`mqraft run -- CMD`"),
        ("lease timetolive 7", "lease show"),
        ("lease revoke 694d77aa9e38260f", "decimal"),
        ("snapshot status x", "snapshot inspect"),
        ("status —cluster a", "unexpected argument '—cluster'"),
        ("put a –insecure", "type --insecure"),
        (
            "status --cluster\u{a0}a",
            "unexpected argument '--cluster\u{a0}a'",
        ),
        ("status --insecure\r", "Unix line ends"),
        (
            "status --config “a.toml”",
            "“a.toml”: there is no such file",
        ),
        (
            "status --config=~/a.toml",
            "~/a.toml: there is no such file",
        ),
        ("status …", "unexpected argument '…'"),
        (
            "status --insecure --broker mqtt://ann:50%off@127.0.0.1",
            "%25 for %",
        ),
        (
            "status --insecure --broker mqtt://ann:a/b@127.0.0.1",
            "%2F for /",
        ),
    ] {
        let mut command = bench.command("");
        command.args(words.split(' '));
        Answer::of(command, &bench).expect_failure(2, tip);
    }
    bench.write("pasted", "cluster = “plant-a”\n");
    let refused = bench.run("status --config pasted");
    refused.expect_failure(2, "line 1: string values must be quoted");
}

#[test]
fn a_misspelt_command_suggests_no_internal_one() {
    let bench = Bench::without_broker();
    let misspelt = bench.run("stauts");
    assert!(!misspelt.stderr.contains("__"), "{}", misspelt.stderr);
    misspelt.expect_failure(2, "'status'");
    let unknown = bench.run("chek");
    assert!(!unknown.stderr.contains("tip"), "{}", unknown.stderr);
    unknown.expect_failure(2, "unrecognized subcommand");
}

#[test]
fn user_and_password_may_come_from_different_places() {
    let bench = Bench::of(Broker::builder().user("ann", "50%25").start());
    let url = |login: &str| bench.url().replace("://", &format!("://{login}@"));
    bench.write("password", "50%25\n");
    let lone = bench.lone_node_without_flags("gw-1");
    let node = bench.process(&format!(
        "{lone} --insecure --broker {} --password-file password",
        url("ann")
    ));
    node.expect_log("became leader");
    let mut leader = bench.command(&format!("leader --insecure --broker {}", url("ann")));
    leader.env("MQRAFT_PASSWORD", "50%25");
    Answer::of(leader, &bench).expect_exit(0);
    bench.run_ok(&format!(
        "leader --insecure --username ann --broker {}",
        url("ann:50%2525")
    ));

    let refused = bench.run(&format!("leader --insecure --broker {}", url("ann:50%25")));
    refused.stderr.assert_lacks("50%");
    refused.expect_failure(3, "write %25 for % itself");
    bench
        .ask("leader --password-file password")
        .expect_failure(2, "add --username");
}
