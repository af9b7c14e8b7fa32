//! A machine that keeps its power through an outage keeps its files.

use testkit::{Bench, python_or_skip, require, written_so_far};

#[test]
fn an_outage_loses_no_write_to_a_mapped_file() {
    require!(python_or_skip());
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    bench.write("mapped.py", include_str!("mapped.py"));
    bench.write("counted", "");
    let run = bench.process(&format!(
        "run --auto --id a --data-dir a --failover 4s --sync-dir files {} -- python3 mapped.py files",
        bench.insecure()
    ));
    let notes = bench.path("counted");
    let runs = || -> Vec<Vec<u64>> {
        let numbers = |run: &str| run.lines().filter_map(|it| it.parse().ok()).collect();
        let notes = written_so_far(&notes);
        notes.split("start\n").skip(1).map(numbers).collect()
    };
    // By then several copies are newer than the file's times.
    run.expect_soon(|| runs().concat().len() >= 300);
    let before = runs().len();
    let losses = || run.log().matches("lost election").count();
    let earlier_losses = losses();
    bench.broker().kill();
    run.expect_soon(|| losses() > earlier_losses);
    bench.broker().restart();
    run.expect_soon(|| runs().get(before).is_some_and(|it| !it.is_empty()));
    let numbers = runs()[..=before].concat();
    let setback = numbers.windows(2).find(|pair| pair[1] <= pair[0]);
    assert_eq!(setback, None, "{}", run.log());
}
