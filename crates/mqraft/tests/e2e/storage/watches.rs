//! A watch of the program beside nodes that are killed and started again.

use std::time::{Duration, Instant};

use testkit::{Bench, Process, eventually};

/// The nodes that were asked are gone, and the same one may lead again: nothing is missed, and nothing waits
/// for the next question.
#[test]
fn a_watch_goes_on_when_its_nodes_have_restarted() {
    let _turn = testkit::Turn::timed();
    for voters in [1, 3] {
        let bench = Bench::start();
        let flags = bench.insecure();
        let start = || match voters {
            1 => vec![bench.lone_voter()],
            _ => bench.cluster(&flags),
        };
        let put = |value: &str| {
            let put = format!("put door {value} {flags}");
            let written = || bench.run(&put).code == Some(0);
            eventually!(written, "{value} is not written");
        };
        let mut nodes = start();
        bench.await_leader();
        let watch = bench.launch("watch door");
        // It tells of what changes once it stands.
        let stands = || {
            put("before");
            watch.stdout().contains("before")
        };
        watch.expect_soon(stands);
        nodes.iter_mut().for_each(Process::kill);
        nodes = start();
        put("after");
        let written = Instant::now();
        let hears = || watch.stdout().contains("after");
        watch.expect_soon(hears);
        let late = written.elapsed();
        assert!(
            late < testkit::time_limit(Duration::from_secs(4)),
            "{voters} voters: {late:?}"
        );
        let told = watch.stdout();
        assert_eq!(told.matches("after").count(), 1, "{told}");
        drop(nodes);
    }
}
