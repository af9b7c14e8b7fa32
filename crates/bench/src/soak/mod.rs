//! Runs a cluster under constant load to find leaks, delays and lost events.
//!
//! The load is 1,000 writes a second to 1,000 keys, 100 watches on all of them, and 100 short-lived
//! clients a minute, on top of a state of typical size. The stored data does not grow, so memory,
//! files, descriptors and threads must not grow either. `verdict.rs` has the limits.

mod growth;
mod load;
mod timer;
mod verdict;
mod visits;

use std::path::Path;
use std::time::{Duration, Instant};

use load::{Load, Tally};
use testkit::{Nodes, Usage};
use timer::Timer;
use verdict::{Latest, Process, Verdict};

use crate::setup::{KEYS, Setup, quiet_broker};
use crate::table::{per_second, percentiles, rough_milliseconds as milliseconds};

const LINE: Duration = Duration::from_secs(10);
const SAMPLE: Duration = Duration::from_secs(1);

/// A lost event or answer is asked for again within a quarter of this; a delay that lasts
/// longer after a node is back belongs to no outage.
const SETTLE: Duration = Duration::from_secs(1);

/// Runs the load for so many minutes and prints; whether all was well. With `kill_every`, a leader and a
/// follower are killed by turns.
pub(crate) fn run(dir: &Path, minutes: usize, kill_every: Option<Duration>) -> bool {
    let setup = Setup::on(quiet_broker().start(), dir, false);
    let kills = kill_every.map(|every| format!(" --kill-every {}s", every.as_secs()));
    println!(
        "$ just bench soak --rounds {minutes}{}\n",
        kills.unwrap_or_default()
    );
    println!("{}\n", setup.describe());
    let kv = setup.client().kv();
    setup.fill(&kv, 0..KEYS);
    let mut soak = Soak::start(setup);
    let end = Duration::from_secs(60 * minutes as u64);
    let mut kills = 0;
    print_row(&[
        "min:s",
        "writes",
        "p50 ms",
        "p99",
        "longest",
        "watch",
        "timer",
        "MiB, last the load",
        "descriptors",
        "threads",
        "files",
    ]);
    while soak.began.elapsed() < end {
        soak.line();
        if kill_every.is_some_and(|every| soak.began.elapsed() >= every * (kills + 1)) {
            soak.outage(kills % 2 == 0);
            kills += 1;
        }
    }
    soak.judge()
}

struct Soak {
    setup: Setup,
    load: Load,
    timer: Timer,
    began: Instant,
    /// Of each node, and last of this process.
    processes: Vec<Process>,
    writes: usize,
    failures: u64,
    latest: Latest,
    own: Usage,
}

impl Soak {
    fn start(setup: Setup) -> Soak {
        Soak {
            load: Load::start(&setup),
            timer: Timer::start(),
            began: Instant::now(),
            processes: (0..4).map(|_| Process::default()).collect(),
            writes: 0,
            failures: 0,
            latest: Latest::default(),
            own: Usage::of(std::process::id()),
            setup,
        }
    }

    /// Samples ten seconds, and prints their row.
    fn line(&mut self) {
        let end = Instant::now() + LINE;
        let mut usages = Vec::new();
        while Instant::now() < end {
            std::thread::sleep(SAMPLE.min(end.saturating_duration_since(Instant::now())));
            usages = self.sample();
        }
        let tally = self.load.take();
        let timer = self.timer.take();
        self.latest = self.latest.max(Latest::of(tally.latest_watch, timer));
        self.failures += tally.failures;
        let each = |of: &dyn Fn(&(Usage, u64)) -> String| {
            let all: Vec<String> = usages.iter().map(of).collect();
            all.join(" ")
        };
        let mut row = self.row(&tally);
        row.extend([
            milliseconds(timer),
            each(&|(usage, _)| format!("{:.1}", usage.resident_mib)),
            each(&|(usage, _)| usage.descriptors.to_string()),
            each(&|(usage, _)| usage.threads.to_string()),
            // The load has no directory.
            each(&|(_, files)| {
                if *files == 0 {
                    String::new()
                } else {
                    files.to_string()
                }
            }),
        ]);
        print_row(&row);
    }

    /// The count of writes so far, and the times of writes and watches.
    fn row(&mut self, tally: &Tally) -> Vec<String> {
        self.writes += tally.writes.len();
        let seconds = self.began.elapsed().as_secs();
        let mut row = vec![
            format!("{}:{:02}", seconds / 60, seconds % 60),
            per_second(self.writes as f64),
        ];
        match tally.writes.is_empty() {
            true => row.extend(["none", "", ""].map(str::to_owned)),
            false => row.extend(percentiles(tally.writes.clone(), [50, 99, 100]).map(milliseconds)),
        }
        row.push(milliseconds(tally.latest_watch));
        row
    }

    /// The resources of each process, and the number of files in its directory.
    fn sample(&mut self) -> Vec<(Usage, u64)> {
        let second = self.began.elapsed().as_secs_f64();
        let nodes = self.setup.nodes.all.iter();
        let nodes = nodes.map(|node| (node.usage(), files(&node.dir)));
        let own = (Usage::of(std::process::id()), 0);
        let usages: Vec<_> = nodes.chain([own]).collect();
        for (process, (usage, files)) in self.processes.iter_mut().zip(&usages) {
            process.add(second, usage, *files);
        }
        usages
    }

    /// Kills a node and starts it again at once. Delays until it is back get a row of their own.
    fn outage(&mut self, leads: bool) {
        let (leader, status) = self.setup.leader();
        let victim = if leads { leader } else { (leader + 1) % 3 };
        self.setup.nodes.kill(victim);
        self.setup.nodes.start(victim);
        let id = self.setup.nodes.all[victim].id.clone();
        self.await_return(&id, status.commit_index);
        std::thread::sleep(SETTLE);
        let tally = self.load.take();
        self.timer.take();
        self.processes[victim] = Process::default();
        let mut row = self.row(&tally);
        let was = if leads { "the leader" } else { "a follower" };
        let failures = tally.failures;
        row.push(format!(
            "outage: {id}, {was}, was killed; {failures} failures"
        ));
        print_row(&row);
    }

    /// Waits until a node follows or leads and has applied as much.
    fn await_return(&self, id: &str, committed: u64) {
        let setup = &self.setup;
        let back = async {
            let client = setup.nodes.client().await;
            loop {
                let status = client.status_of(id, SAMPLE).await.expect("a broker");
                let is_back = status.is_some_and(|status| {
                    status.leader.is_some() && status.applied_index >= committed
                });
                if is_back {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let back = async { tokio::time::timeout(Nodes::PATIENCE, back).await };
        setup.runtime.block_on(back).expect("it comes back");
    }

    /// Ends the load and prints the verdict.
    fn judge(self) -> bool {
        let elapsed = self.began.elapsed();
        let processor = Usage::of(std::process::id()).processor_since(&self.own, elapsed);
        println!("\nload generator: {processor:.0} % of a core");
        let outcome = self.load.stop(&self.setup);
        let mut verdict = Verdict::default();
        verdict.writes(self.writes, elapsed, self.failures, &outcome);
        verdict.watches(self.latest, &outcome);
        let names = self.setup.nodes.all.iter().map(|node| node.id.as_str());
        for (name, process) in names.chain(["load generator"]).zip(&self.processes) {
            verdict.growth(name, process);
        }
        verdict.is_good()
    }
}

/// Cells in columns, as wide as their figures become; the last may be longer.
fn print_row(cells: &[impl AsRef<str>]) {
    const WIDTHS: [usize; 11] = [6, 10, 7, 7, 8, 7, 7, 23, 11, 9, 9];
    let cells = cells.iter().zip(WIDTHS);
    let line = cells.map(|(cell, width)| format!("{:>width$}", cell.as_ref()));
    println!("{}", line.collect::<Vec<_>>().join(" "));
}

/// The number of entries in a directory.
fn files(dir: &Path) -> u64 {
    std::fs::read_dir(dir).expect("a directory").count() as u64
}
