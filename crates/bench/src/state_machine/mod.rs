//! Compares a replicated state machine with plain puts, on three nodes in this process.
//!
//! Both set one of 10,000 keys to a 256-byte value, so each node's copy of the machine holds 2.6
//! MB. Commands alternate with a quarter as many puts, so that noise affects both equally.

use std::collections::HashMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::state_machine::{Replicated, StateMachine};
use serde::{Deserialize, Serialize};
use testkit::Usage;
use tokio::task::JoinSet;

use crate::product::{Cluster, Frames, VALUE};
use crate::setup::quiet_broker;
use crate::table::{Table, per_second};

const KEYS: u64 = 10_000;
const TURNS: u64 = 10;

/// By what factor memory and disk may be larger in the second half of the turns than in the first.
const MAX_GROWTH: f64 = 1.25;

#[derive(Default, Serialize, Deserialize)]
struct Map {
    values: HashMap<u64, String>,
    commands: u64,
}

impl StateMachine for Map {
    type Command = (u64, String);
    type Output = u64;

    fn apply(&mut self, (key, value): (u64, String)) -> u64 {
        self.values.insert(key, value);
        self.commands += 1;
        self.commands
    }
}

/// Fails if commands are less than half as fast as puts, or if memory or disk keep growing.
pub(crate) fn run(dir: &Path, commands: u64) -> ExitCode {
    let broker = quiet_broker().start();
    let cluster = Cluster::start(&broker.url(), dir, 3, Frames::Sealed);
    let open = async |kv: Kv| {
        (
            Replicated::<Map>::open(&kv, "map").await.expect("it opens"),
            kv,
        )
    };
    let copies: Vec<_> = (0..3).map(|node| cluster.run_at(node, open)).collect();

    let mut table = Table::new(&["commands", "commands/s", "puts/s", "ratio"]);
    let (mut is_fast, mut total, mut sizes) = (true, 0, Vec::new());
    for (name, node, callers, commands) in [
        ("256 callers at the leader", 0, 256, commands),
        ("256 callers at a follower", 1, 256, commands / 20),
        ("1 caller at the leader", 0, 1, commands / 1_000),
        ("1 caller at a follower", 1, 1, commands / 1_000),
    ] {
        let each = (commands / TURNS).div_ceil(callers);
        let puts = each.div_ceil(4);
        let (mut putting, mut submitting) = (Duration::ZERO, Duration::ZERO);
        for _ in 0..TURNS {
            let (map, kv) = copies[node].clone();
            let put = move |key, value| {
                let kv = kv.clone();
                async move { kv.put(format!("key-{key}"), value).await.map(drop) }
            };
            let submit = move |key, value| {
                let map = map.clone();
                async move { map.submit((key, value)).await.map(drop) }
            };
            putting += cluster.run_at(node, move |_| time(callers, puts, put));
            submitting += cluster.run_at(node, move |_| time(callers, each, submit));
            sizes.push([Usage::of(std::process::id()).resident_mib, mebibytes(dir)]);
        }
        let count = each * callers * TURNS;
        let command_rate = count as f64 / submitting.as_secs_f64();
        let put_rate = (puts * callers * TURNS) as f64 / putting.as_secs_f64();
        let ratio = command_rate / put_rate;
        table.row(
            name,
            vec![
                count.to_string(),
                per_second(command_rate),
                per_second(put_rate),
                format!("{ratio:.2}"),
            ],
        );
        is_fast &= ratio >= 0.5;
        total += count;
    }
    table.print();

    let started = Instant::now();
    let (late, _) = cluster.run_at(2, open);
    println!("a new copy opens in {:.0?}", started.elapsed());
    for map in copies.into_iter().map(|(map, _)| map).chain([late]) {
        let applied = cluster.run_at(0, |_| async move { map.read(|map| map.commands).await });
        assert_eq!(applied.expect("a read"), total);
    }

    let mut is_bounded = true;
    for (column, what) in ["memory", "disk"].into_iter().enumerate() {
        let peak = |half: &[[f64; 2]]| half.iter().map(|size| size[column]).fold(0.0, f64::max);
        let (first, second) = sizes[..TURNS as usize].split_at(TURNS as usize / 2);
        let (first, second) = (peak(first), peak(second));
        println!(
            "{what} of all three nodes: up to {first:.0} MiB in the first half, {second:.0} MiB in the second"
        );
        is_bounded &= second <= first * MAX_GROWTH;
    }
    match is_fast && is_bounded {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// How long the callers take to make `each` writes each.
async fn time<F, W>(callers: u64, each: u64, write: W) -> Duration
where
    W: Fn(u64, String) -> F + Clone + Send + 'static,
    F: Future<Output = raft_over_mqtt::Result<()>> + Send,
{
    let started = Instant::now();
    let mut tasks = JoinSet::new();
    for caller in 0..callers {
        let write = write.clone();
        tasks.spawn(async move {
            for number in 0..each {
                let key = (caller * each + number) % KEYS;
                write(key, "x".repeat(VALUE)).await.expect("a commit");
            }
        });
    }
    tasks.join_all().await;
    started.elapsed()
}

/// The size of a directory's files. Nodes delete files meanwhile.
fn mebibytes(path: &Path) -> f64 {
    match path.read_dir() {
        Ok(entries) => entries
            .flatten()
            .map(|entry| mebibytes(&entry.path()))
            .sum(),
        Err(_) => path
            .metadata()
            .map_or(0.0, |file| file.len() as f64 / f64::from(1 << 20)),
    }
}
