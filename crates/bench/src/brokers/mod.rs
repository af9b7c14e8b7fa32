//! Measures how long commits pause when one of two brokers is killed.
//!
//! Three nodes use both brokers at once, while a client at the leader writes sequentially. The
//! brokers are killed and restarted in turn. The result is the longest gap between two commits,
//! from just before a kill until a second after it. It is shown next to the gap with both brokers
//! running.

use std::path::Path;
use std::time::Duration;

use testkit::Broker;

use crate::product::{Cluster, Frames};
use crate::setup::quiet_broker;
use crate::table::{self, Table, milliseconds};

/// How long the client writes undisturbed before each kill, and after it.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(1);

/// What it takes until all have found a broker that is back: they try every 5 s at worst.
const BACK: Duration = Duration::from_secs(6);

/// Measures so many kills and prints.
pub(crate) fn print(dir: &Path, kills: usize) {
    let broker = || quiet_broker().start();
    let mut brokers = [broker(), broker()];
    let urls = brokers.each_ref().map(Broker::url);
    let cluster = Cluster::start_on(&urls, dir, 3, Frames::Sealed);
    cluster.gaps(BEFORE);
    let (mut ordinary, mut ordinary_longest, mut longest) = (Vec::new(), Vec::new(), Vec::new());
    for kill in 0..kills {
        let victim = &mut brokers[kill % 2];
        let undisturbed = cluster.gaps(BEFORE);
        ordinary_longest.extend(undisturbed.iter().max());
        ordinary.extend(undisturbed);
        let gaps = std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(Duration::from_millis(20));
                victim.kill();
            });
            cluster.gaps(AFTER)
        });
        longest.extend(gaps.into_iter().max());
        // The leader lives in this thread: it must not wait for a broker.
        std::thread::scope(|scope| {
            scope.spawn(|| victim.restart());
            cluster.gaps(BACK);
        });
    }
    let [p99] = table::percentiles(ordinary.clone(), [99]);
    let [worst] = table::percentiles(longest.clone(), [100]);
    let mut table = Table::of_times();
    table.times("between commits, both brokers up", ordinary);
    table.times("longest in such a second", ordinary_longest);
    table.times("longest around a broker's kill", longest);
    println!("{kills} kills");
    table.print();
    let beyond = worst.saturating_sub(p99);
    println!(
        "the longest is {} ms beyond the ordinary p99",
        milliseconds(beyond)
    );
}
