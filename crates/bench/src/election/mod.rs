//! Measures how long nodes that use `RaftNode::elect` take to elect the right leader.

#[path = "../../../node/tests/elect/events.rs"]
pub(crate) mod events;
pub(crate) mod sizes;

use std::time::Duration;

use crate::table::{Table, percentiles};
use events::Site;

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
    sizes::print(rounds, None);
}
