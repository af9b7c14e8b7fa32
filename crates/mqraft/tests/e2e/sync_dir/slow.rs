//! A sound site on a round trip of 1.5 s, where every sync takes 1 s. `MQRAFT_FILE_AGE` sets `--sync-age` in seconds.

use std::time::{Duration, Instant};

use testkit::{Bench, Process, SlowPath, number_from_env};

/// Adds 1 kB that does not compress, and a line with the time, every second.
const PROGRAM: &str = "cd $MQRAFT_NODE; echo found $(tail -n 1 times)
    while :; do head -c 1000 /dev/urandom >> data; date +%s >> times; sleep 1; done";

const WATCHED: Duration = Duration::from_mins(1);

#[test]
#[ignore = "long: .ci/campaign tests"]
fn the_copy_is_never_behind_and_a_standby_takes_over_within_the_age() {
    let (bench, age) = (Bench::start(), number_from_env("MQRAFT_FILE_AGE", 15));
    let Some(disk) = testkit::late_disk(bench.dir.path(), Duration::from_secs(1)) else {
        return testkit::skip("a slow disk needs a C compiler");
    };
    let link = SlowPath::to(bench.mosquitto().port(), Duration::from_millis(750));
    let start = |words: String, program: &[&str]| {
        let mut command = bench.command(&format!(
            "{words} --failover 60s --insecure --broker {}",
            link.url()
        ));
        command.args(program).env("LD_PRELOAD", &disk);
        Process::start(command, &bench)
    };
    let await_line = |machine: &Process| {
        assert!(
            testkit::wait_for(4 * WATCHED, || machine.stdout().ends_with('\n')),
            "{}",
            machine.log()
        );
    };
    let machine = |id| {
        start(
            format!("run --id {id} --sync-dir {id} --sync-age {age}s"),
            &["--", "sh", "-c", PROGRAM],
        )
    };
    // The machines are clients, so each write crosses four links.
    let _node = start("node --id n --voters n --data-dir n".to_owned(), &[]);
    let mut a = machine("a");
    await_line(&a);
    let (b, begun) = (machine("b"), Instant::now());
    let is_behind = testkit::wait_for(WATCHED, || a.log().contains("no longer copied"));
    assert!(!is_behind, "after {:?}: {}", begun.elapsed(), a.log());
    a.kill();
    await_line(&b);
    let last = |text: String| {
        text.split_whitespace()
            .last()
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    let lost = last(std::fs::read_to_string(bench.path("a/times")).unwrap()) - last(b.stdout());
    println!("the standby lacks the last {lost} s");
    assert!(lost <= age);
}
