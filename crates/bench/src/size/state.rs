//! The cost of a large state: memory, restarts, catching up, saving it.

use std::fs;
use std::time::{Duration, Instant};

use raft_over_mqtt::kv::Kv;
use testkit::Node;

use super::Figure;
use crate::setup::{self, KEYS, Setup, VALUE};
use crate::table;

/// How often a node is killed for a figure, which is the median.
const KILLS: usize = 3;

/// The pace at which the longest write is looked for: 250 a second, 1 MB.
const PACE: Duration = Duration::from_millis(4);

/// How long it is looked for while no snapshot is due: 3 MB, fewer than the least that is saved anew.
const UNDISTURBED: Duration = Duration::from_secs(3);
const UNDISTURBED_BYTES: usize = 3_000_000;

/// How many keys are written between two looks at the directories.
const CHUNK: usize = 100;

/// How long all nodes may take to save the state once that is nearly due.
const SAVED: Duration = Duration::from_mins(1);

pub(super) fn memory(setup: &mut Setup, _: usize) -> Vec<Figure> {
    let (leader, _) = setup.leader();
    let mut resident: Vec<f64> = setup
        .nodes
        .usages()
        .iter()
        .map(|u| u.resident_mib)
        .collect();
    let leader = resident.remove(leader);
    vec![
        ("memory of the leader, MiB", leader),
        ("memory of a follower, MiB", resident[0].max(resident[1])),
    ]
}

pub(super) fn restart(setup: &mut Setup, _: usize) -> Vec<Figure> {
    let time = median_return(setup, |_| {});
    vec![("restart of a follower until it has all, s", time)]
}

pub(super) fn catch_up(setup: &mut Setup, size: usize) -> Vec<Figure> {
    let kv = setup.client().kv();
    let time = median_return(setup, |setup| setup.fill(&kv, 0..KEYS * size));
    vec![("  the same, all keys written meanwhile, s", time)]
}

/// Kills a follower, starts it again after `meanwhile`, and takes the time until it has applied all that
/// was committed before its start.
fn median_return(setup: &mut Setup, meanwhile: impl Fn(&Setup)) -> f64 {
    let once = |_| {
        let (leader, _) = setup.leader();
        let follower = (leader + 1) % 3;
        setup.nodes.kill(follower);
        meanwhile(setup);
        let committed = setup.leader().1.commit_index;
        let started = Instant::now();
        setup.nodes.start(follower);
        let report = setup.nodes.expect("it has all", |report| {
            report.node == follower && report.status.applied_index >= committed
        });
        (report.at - started).as_secs_f64()
    };
    table::median((0..KILLS).map(once).collect()).expect("a time")
}

pub(super) fn snapshot(setup: &mut Setup, _: usize) -> Vec<Figure> {
    let (without, with) = longest_writes(setup);
    vec![
        ("longest write without a snapshot, ms", without),
        ("longest write while one is saved, ms", with),
    ]
}

/// The same after the nodes were started again, each with a disk of 10 MB/s. They keep it.
pub(super) fn slow_disk(setup: &mut Setup, _: usize) -> Vec<Figure> {
    let dir = setup.nodes.key_file().with_file_name("");
    let library = testkit::slow_disk(&dir, 10).expect("a C compiler");
    for node in 0..3 {
        setup.nodes.kill(node);
        let preload = format!("LD_PRELOAD={}", library.display());
        setup.nodes.all[node].within = vec!["env".to_owned(), preload];
    }
    setup.nodes.start_all();
    setup.nodes.settled();
    let (without, with) = longest_writes(setup);
    vec![
        ("at 10 MB/s: longest write without a snapshot, ms", without),
        ("  while one is saved, ms", with),
    ]
}

/// The longest write without a snapshot and with one. When one is due is known from the last: once as many
/// bytes are written as that has. Most of them are written at once, and the rest at the pace at which
/// writes are timed.
fn longest_writes(setup: &Setup) -> (f64, f64) {
    let kv = setup.client().kv();
    let write = |bytes: usize| {
        let rounds = bytes / (VALUE * CHUNK);
        (0..rounds).for_each(|_| setup.fill(&kv, 0..CHUNK));
    };
    let (before, _) = snapshots(setup);
    let all_saved = testkit::wait_for(SAVED, || {
        write(VALUE * CHUNK);
        are_newer(setup, &before)
    });
    assert!(all_saved, "the nodes save the state now and then");
    let without = longest(setup, &kv, |elapsed| elapsed > UNDISTURBED);

    let (before, due) = snapshots(setup);
    write((due * 17 / 20).saturating_sub(UNDISTURBED_BYTES));
    let with = longest(setup, &kv, |elapsed| {
        are_newer(setup, &before) || elapsed > SAVED
    });
    (without, with)
}

/// The longest write of one client at this pace, in milliseconds.
fn longest(setup: &Setup, kv: &Kv, is_over: impl Fn(Duration) -> bool) -> f64 {
    let longest = setup.runtime.block_on(async {
        let (started, mut longest) = (Instant::now(), Duration::ZERO);
        let mut pace = tokio::time::interval(PACE);
        while !is_over(started.elapsed()) {
            pace.tick().await;
            let begun = Instant::now();
            setup::write(kv, 0).await;
            longest = longest.max(begun.elapsed());
        }
        longest
    });
    longest.as_secs_f64() * 1e3
}

/// The newest snapshot of each node, and the bytes of the largest.
fn snapshots(setup: &Setup) -> (Vec<Option<String>>, usize) {
    let mut largest = 0;
    let newest = |node: &Node| {
        let files = fs::read_dir(&node.dir).expect("a data directory").flatten();
        let names = files.filter_map(|file| Some((file.file_name().into_string().ok()?, file)));
        let (name, file) = names
            .filter(|(name, _)| name.starts_with("snap-"))
            .max_by_key(|(name, _)| name.clone())?;
        // One that is removed at this moment has been followed by another.
        largest = largest.max(file.metadata().map_or(0, |file| file.len() as usize));
        Some(name)
    };
    (setup.nodes.all.iter().map(newest).collect(), largest)
}

/// Whether each node has saved the state since.
fn are_newer(setup: &Setup, before: &[Option<String>]) -> bool {
    let (now, _) = snapshots(setup);
    now.iter().zip(before).all(|(now, before)| now > before)
}
