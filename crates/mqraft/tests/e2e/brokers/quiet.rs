//! The quiet profile, for brokers where messages are paid for: `--election-timeout 40s`.

use std::time::{Duration, Instant};

use testkit::{Bench, PATIENCE, wait_for};

/// Two heartbeats, with their answers.
const COUNTED: Duration = Duration::from_secs(33);

/// A tenth of the election timeout, which a successor would wait for without the will.
const REPLACED: Duration = Duration::from_secs(4);

#[test]
fn three_quiet_nodes_publish_once_a_second_at_most_and_fail_over_at_once() {
    let mut bench = Bench::start();
    let mut nodes = bench.cluster(&format!("--election-timeout 40s {}", bench.insecure()));
    let leader = bench.await_leader();
    let put = format!("put door open {}", bench.insecure());
    bench.run_ok(&put);

    // What the cluster says of its own start is over where a whole second has no message.
    let mut published = || bench.broker().log().matches("Received PUBLISH").count();
    let (mut before, mut since) = (published(), Instant::now());
    let is_idle = wait_for(PATIENCE, || {
        let count = published();
        if count != before {
            (before, since) = (count, Instant::now());
        }
        since.elapsed() > Duration::from_secs(1)
    });
    assert!(is_idle);
    // A sample counts one heartbeat, and allows for late messages of the start. The default timing has 12 a second.
    let (counted, most) = testkit::sized((COUNTED / 2, 4.0), (COUNTED, 1.0));
    assert!(wait_for(2 * COUNTED, || since.elapsed() > counted
        && (testkit::is_full() || published() > before)));
    let rate = (published() - before) as f64 / since.elapsed().as_secs_f64();
    assert!(rate > 0.0 && rate <= most, "{rate} publishes a second");

    let _turn = testkit::Turn::timed();
    let killed = Instant::now();
    nodes.retain(|node| !node.is_called(&leader));
    bench.run_ok(&put);
    let took = killed.elapsed();
    println!("{rate:.2} publishes a second; a write was done {took:.0?} after kill -9");
    assert!(took < testkit::time_limit(REPLACED), "{took:?}");
}
