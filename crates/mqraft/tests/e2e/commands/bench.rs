//! `mqraft bench` as its users meet it: on a real Mosquitto and on the broker it brings along.

#![cfg(feature = "demo")]

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use testkit::{
    Answer, Bench, Broker, Certificates, PlainClient, Process, Text, eventually, is_full,
    require_mosquitto, sized, wait_for,
};

/// A benchmark does a fixed amount of work, so unlike other commands it takes longer on a slower machine.
const BENCHMARK_DEADLINE: Duration = Duration::from_mins(5);

type Rows = &'static [&'static str];

/// Each measure short, with the rows of its floor and its own: its help explains those.
///
/// A sample does less work, and has an election timeout with which a slow machine keeps its leader.
fn measures() -> [(&'static str, Rows, Rows); 5] {
    [
        (
            sized(
                "latency --puts 10 --election-timeout 3s",
                "latency --puts 40",
            ),
            &["sync", "round_trip", "commit", "asked_commit"],
            &["leader", "follower", "client"],
        ),
        (
            sized(
                "throughput --clients 2 --seconds 1 --size 64 --election-timeout 3s",
                "throughput --clients 8 --seconds 1 --size 64",
            ),
            &["publishes", "batches"],
            &["leader", "client"],
        ),
        (
            sized(
                "failover --kills 1 --transfers 1 --stops 1 --election-timeout 3s",
                "failover --kills 2 --transfers 2 --stops 2 --election-timeout 500ms",
            ),
            &["round_trip", "will"],
            &[
                "elected",
                "first_commit",
                "exclusive",
                "transfer",
                "transfer_gap",
                "stop",
                "stop_gap",
            ],
        ),
        (
            sized(
                "fanout --watchers 2 --puts 5 --election-timeout 3s",
                "fanout --watchers 4 --puts 10",
            ),
            &["fanout"],
            &["put", "last_watcher", "publishes_per_put", "bytes_per_put"],
        ),
        (
            sized(
                "presence --observers 2 --kills 1 --election-timeout 3s",
                "presence --observers 5 --kills 2",
            ),
            &["sessions", "session", "will"],
            &["all_agreed", "arrival", "departure"],
        ),
    ]
}

/// On a broker that others use: every row is there, and what the broker retains afterwards is theirs.
#[test]
fn every_measure_answers_and_leaves_a_shared_broker_as_it_was() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::start();
    let _live = bench.lone_voter();
    bench.ask_ok("put door open");
    eventually!(|| retained(&bench.url()).contains(&"raft/default/leader".to_owned()));
    let before = retained(&bench.url());
    for (measure, floor, ours) in measures() {
        let words = format!("bench {measure} --broker {} -o json", bench.url());
        let answer = run(&bench, &words).expect_exit(0).json();
        assert_eq!(answer["complete"], true, "{answer}");
        assert_eq!(answer["broker_is"], "given");
        assert_eq!(answer["voters"], 3);
        rows(&answer["floor"], floor);
        rows(&answer["ours"], ours);
        assert_eq!(retained(&bench.url()), before, "{measure}");
    }
    let get = format!("get door {}", bench.insecure());
    assert_eq!(bench.run_ok(&get).stdout, "open");
}

/// Without a broker it brings one along, and prints floor and cluster in one table.
#[test]
fn without_a_broker_it_brings_one_along() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::without_broker();
    for (measure, floor, ours) in testkit::sample(1, measures()) {
        let text = run(&bench, &format!("bench {measure}"))
            .expect_exit(0)
            .stdout;
        let floors = text.lines().filter(|line| line.starts_with("floor: "));
        assert_eq!(floors.count(), floor.len(), "{text}");
        let table = text.rsplit_once("\n\n").expect("steps, then a table").1;
        let ours = 1 + floor.len() + ours.len();
        assert_eq!(table.lines().count(), ours, "{text}");
    }
}

/// Ctrl-C: what was found out so far is told, no process and no directory is left, and the broker
/// retains nothing; so it is whatever was going on.
#[test]
#[ignore = "long: .ci/campaign tests"]
fn an_interrupted_bench_leaves_nothing_behind() {
    let bench = Bench::start();
    for (measure, step) in [
        ("failover --kills 1000", "kill 2 of"),
        ("latency --puts 1000", "round 6 of"),
        ("fanout --watchers 5 --puts 500", "500 puts"),
        ("presence --observers 5 --kills 1000", "kill 2 of"),
    ] {
        let mut command = bench.command(&format!("bench {measure} --broker {}", bench.url()));
        let temp = temp(&bench);
        command.env("TMPDIR", &temp);
        let mut process = Process::start(command, &bench);
        let shown = || process.stdout().contains(step);
        eventually!(shown, "{}{}", process.stdout(), process.log());
        process.expect_exit_on(Signal::INT, 0);
        let shown = process.stdout();
        shown.assert_contains("floor: ");
        shown.assert_contains("interrupted");
        assert_eq!(retained(&bench.url()), [""; 0], "{measure}");
        assert_eq!(fs::read_dir(&temp).unwrap().count(), 0, "{measure}");
    }
}

/// Several brokers are used at once, and all of them are tidied up.
#[test]
fn several_brokers_are_measured_together() {
    let _turn = testkit::Turn::timed_and_heavy();
    let (bench, other) = (Bench::start(), Broker::start());
    let urls = [bench.url(), other.url()];
    let flags = urls
        .each_ref()
        .map(|url| format!("--broker {url}"))
        .join(" ");
    let latency = sized(measures()[0].0, "latency --puts 20");
    let words = format!("bench {latency} {flags} -o json");
    let answer = run(&bench, &words).expect_exit(0).json();
    assert_eq!(answer["broker"], urls.join(", "));
    rows(&answer["ours"], measures()[0].2);
    for url in urls {
        assert_eq!(retained(&url), [""; 0]);
    }
}

/// A broker that lets in only clients with a password, and lets them write only below one prefix.
#[test]
fn a_broker_with_passwords_and_an_acl_will_do() {
    let _turn = testkit::Turn::timed_and_heavy();
    require_mosquitto!();
    let broker = Broker::builder()
        .user("ann", "a secret")
        .acl("user ann\ntopic readwrite plant/bench/#\n")
        .start();
    let bench = Bench::of(broker);
    let password = bench.write("password", "a secret\n");
    let latency = sized(measures()[0].0, "latency --puts 20");
    let words = format!(
        "bench {latency} --prefix plant/bench --username ann --password-file {} \
         --broker {} -o json",
        password.display(),
        bench.url()
    );
    let answer = run(&bench, &words).expect_exit(0).json();
    rows(&answer["ours"], measures()[0].2);
}

/// The nodes and observers are let in as the bench is: here by certificates, named in the environment.
#[test]
fn a_broker_that_asks_for_certificates_will_do() {
    let _turn = testkit::Turn::timed_and_heavy();
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(dir.path());
    let bench = Bench::of(Broker::builder().mutual_tls(&certificates).start());
    let url = bench.mosquitto().tls_url();
    let client = certificates.client("bench");
    for at in [0, 4] {
        let (measure, _, ours) = measures()[at];
        let temp = temp(&bench);
        let mut command = bench.command(&format!("bench {measure} -o json"));
        command
            .env("TMPDIR", &temp)
            .env("MQRAFT_BROKER", &url)
            .env("MQRAFT_CA", &certificates.ca)
            .env("MQRAFT_CERT", &client.certificate)
            .env("MQRAFT_KEY", &client.key);
        let answer = finish(command, &bench).expect_exit(0).json();
        rows(&answer["ours"], ours);
    }
    assert_eq!(retained(&bench.url()), [""; 0]);
}

/// What cannot work ends with the exit code of its kind, and without an answer.
#[test]
#[ignore = "long: .ci/campaign tests"]
fn a_bench_that_cannot_work_says_why() {
    let bench = Bench::without_broker();
    let nobody = "--broker mqtt://127.0.0.1:1 --timeout 500ms";
    for (words, code, why) in [
        (format!("bench latency {nobody}"), 3, "127.0.0.1:1"),
        (format!("bench presence {nobody}"), 3, "127.0.0.1:1"),
        ("bench failover --voters 1".to_owned(), 2, "--voters 3"),
        ("bench latency --voters 2".to_owned(), 2, "1, 3, 5, 7 or 9"),
        ("bench latency --broker nonsense".to_owned(), 2, "mqtt://"),
        (
            "bench latency --dir /nowhere/at/all".to_owned(),
            6,
            "directory",
        ),
    ] {
        run(&bench, &words).expect_failure(code, why);
    }
}

/// The help of each measurement explains exactly the rows that it has.
#[test]
fn the_documented_rows_are_the_programs() {
    let bench = Bench::without_broker();
    for (measure, floor, ours) in measures() {
        let name = measure.split(' ').next().unwrap();
        let help = bench.run_ok(&format!("bench {name} --help"));
        let details = help.stdout.split_once("Details:").expect(name).1;
        let documented: Vec<&str> = details
            .lines()
            .filter_map(|line| Some(line.strip_prefix("- ")?.split_once(':')?.0))
            .collect();
        let floor = floor.iter().map(|key| format!("floor {key}"));
        let ours = ours.iter().map(|key| (*key).to_owned());
        assert_eq!(documented, floor.chain(ours).collect::<Vec<_>>(), "{name}");
    }
}

/// Runs it with a directory for what is temporary, which is empty again afterwards.
fn run(bench: &Bench, words: &str) -> Answer {
    let temp = temp(bench);
    let mut command = bench.command(words);
    command.env("TMPDIR", &temp);
    let answer = finish(command, bench);
    assert_eq!(fs::read_dir(&temp).unwrap().count(), 0, "{words}");
    answer
}

fn temp(bench: &Bench) -> PathBuf {
    let temp = bench.path("temp");
    fs::create_dir_all(&temp).unwrap();
    temp
}

/// Each of these is there and no other, with percentiles that grow or a number above zero.
#[track_caller]
fn rows(part: &Value, keys: &[&str]) {
    let mut expected = keys.to_vec();
    expected.sort_unstable();
    let found: Vec<&str> = part
        .as_object()
        .unwrap()
        .keys()
        .map(String::as_str)
        .collect();
    assert_eq!(found, expected);
    for key in keys {
        let row = &part[*key];
        let Some(fields) = row.as_object() else {
            assert!(row.as_f64().unwrap() > 0.0, "{key}: {row}");
            continue;
        };
        if let Some(rate) = fields.get("per_second") {
            let rate = rate.as_f64().unwrap();
            // A slow machine may complete nothing during the measured second.
            if rate == 0.0 && !is_full() {
                continue;
            }
            assert!(rate > 0.0, "{key}: {row}");
        }
        if fields.contains_key("count") {
            assert!(row["count"].as_u64().unwrap() > 0, "{key}: {row}");
            let names = ["p50_ms", "p90_ms", "p99_ms", "p999_ms", "max_ms"];
            let times = names.map(|name| row[name].as_f64().unwrap());
            assert!(times.is_sorted() && times[4] > 0.0, "{key}: {row}");
        }
    }
}

/// The topics that the broker retains something on.
fn retained(url: &str) -> Vec<String> {
    let messages = PlainClient::connect(url).retained("#");
    messages.into_iter().map(|message| message.topic).collect()
}

fn finish(command: std::process::Command, bench: &Bench) -> Answer {
    let mut process = Process::start(command, bench);
    let ended = wait_for(BENCHMARK_DEADLINE, || process.has_ended());
    assert!(ended, "it does not end: {}", process.log());
    Answer::of_process(process)
}
