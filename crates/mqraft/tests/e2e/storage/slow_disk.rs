//! A disk as slow as a memory card's: writes go on while a node saves its state.

use std::time::{Duration, Instant};

use testkit::{Bench, Process, runtime, sized};

const VALUE: usize = 32 << 10;

/// How many values make a state that takes 2 s to write.
const VALUES: usize = 320;

/// Enough values for one snapshot, which is due after 4 MiB.
const SAMPLE_VALUES: usize = 160;

const MEGABYTES_A_SECOND: u32 = 5;

#[test]
fn no_write_waits_until_a_state_is_saved() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::start();
    let Some(slow) = testkit::slow_disk(bench.dir.path(), MEGABYTES_A_SECOND) else {
        return testkit::skip("a slow disk needs a C compiler");
    };
    let mut command = bench.command(&bench.lone_node("gw-1"));
    command.env("LD_PRELOAD", slow);
    let _node = Process::start(command, &bench);
    let longest = runtime().block_on(fill(&bench));

    let data = bench.path("gw-1");
    let saved = || {
        let files = std::fs::read_dir(&data).expect("a directory").flatten();
        let names = files.map(|file| file.file_name());
        names
            .into_iter()
            .any(|name| name.to_string_lossy().starts_with("snap-"))
    };
    assert!(testkit::wait_for(Duration::from_mins(1), saved));
    // The second of two snapshots takes 1.6 s; one piece of it 26 ms.
    assert!(
        longest < testkit::time_limit(Duration::from_millis(800)),
        "{longest:?}"
    );
}

/// Puts one value after the other, and tells how long the slowest took.
async fn fill(bench: &Bench) -> Duration {
    let client = testkit::client(&bench.url()).await;
    client
        .kv()
        .put("first", "the cluster is formed")
        .await
        .expect("done");
    let mut longest = Duration::ZERO;
    for number in 0..sized(SAMPLE_VALUES, VALUES) {
        let begun = Instant::now();
        client
            .kv()
            .put(format!("key-{number}"), vec![b'x'; VALUE])
            .await
            .expect("done");
        longest = longest.max(begun.elapsed());
    }
    longest
}
