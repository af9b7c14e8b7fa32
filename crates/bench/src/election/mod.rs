//! Measures how long nodes that use `RaftNode::elect` take to elect the right leader.

#[path = "../../../node/tests/elect/events.rs"]
pub(crate) mod events;

use std::time::Duration;

use crate::table::{Table, percentiles};
use events::Site;

/// How long the nodes get to join and to share out the votes, and how long their traffic is counted then.
const SETTLING: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(10);

/// Nodes that start together all greet each other, which is too much for one machine that runs hundreds.
const JOIN_INTERVAL: Duration = Duration::from_millis(400);

type Event = fn(Site) -> Duration;

const EVENTS: [(&str, Event); 8] = [
    ("after the start of three nodes", |mut site| site.start(3)),
    ("after a kill, of three nodes", |site| {
        site.leader_is_killed(3)
    }),
    ("after a kill, of two", |site| site.leader_is_killed(2)),
    ("the last of three", Site::last_of_three),
    (
        "one node after a power cut",
        Site::one_returns_from_a_power_cut,
    ),
    ("a better fourth node joins", Site::better_fourth_joins),
    ("the slowest of six clear changes", Site::six_clear_changes),
    ("the broker is back after 5 s", Site::broker_is_away),
];

/// Runs each event `rounds` times on a new site, and prints the seconds.
pub(crate) fn print(rounds: usize) {
    let mut table = Table::new(&["median s", "longest"]);
    for (name, event) in EVENTS {
        let times = (0..rounds).map(|_| event(Site::new(&[]))).collect();
        let seconds =
            percentiles(times, [50, 100]).map(|time| format!("{:.2}", time.as_secs_f64()));
        table.row(name, seconds.into());
    }
    table.print();
    print_sizes(rounds);
}

/// Prints how the failover time and the idle traffic grow with the number of nodes.
fn print_sizes(rounds: usize) {
    let mut table = Table::new(&["failover s", "idle publishes/s", "for each node"]);
    for count in [3, 20, 200] {
        let (times, mut rates): (Vec<_>, Vec<_>) = (0..rounds).map(|_| measure_size(count)).unzip();
        rates.sort_by(f64::total_cmp);
        let ([time], rate) = (percentiles(times, [50]), rates[rates.len() / 2]);
        let cells = [time.as_secs_f64(), rate, rate / count as f64];
        table.row(
            &format!("{count} nodes"),
            cells.map(|it| format!("{it:.2}")).into(),
        );
    }
    table.print();
}

fn measure_size(count: usize) -> (Duration, f64) {
    let mut site = Site::new(&[]);
    site.start(3);
    for number in 4..=count {
        site.add(10.0 * number as f64);
        std::thread::sleep(JOIN_INTERVAL);
    }
    std::thread::sleep(SETTLING);
    let mut listener = testkit::PlainClient::connect(&site.broker.url());
    listener.subscribe("#");
    std::thread::sleep(IDLE);
    let publishes = listener.messages().iter().filter(|it| !it.retain).count();
    (site.kill_leader(3), publishes as f64 / IDLE.as_secs_f64())
}
