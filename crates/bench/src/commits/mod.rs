//! Measures commit latency and throughput, and compares them with etcd, NATS JetStream and the
//! baseline in `floor`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use testkit::TempDir;

use crate::peer::{Connection, Members, SHARED};
use crate::product::{Cluster, Frames};
use crate::setup::quiet_broker;
use crate::table::{self, Table, milliseconds, per_second};
use crate::{etcd, floor, jetstream};

const COMMITS: usize = 3_000;
const WARM_UP: usize = 200;
const STREAM: Duration = Duration::from_secs(2);
const CLIENTS: [usize; 2] = [64, 256];

/// One way to commit, and its figures round by round.
struct Contender {
    name: String,
    rounds: Vec<Round>,
}

/// A column that a contender has none of is empty.
#[derive(Clone, Default)]
struct Round {
    /// p50 and p99 of a caller in the leader's process, in a follower's, and in a process of its own.
    leader: Option<[Duration; 2]>,
    follower: Option<[Duration; 2]>,
    client: Option<[Duration; 2]>,
    /// Writes a second of clients in the leader's process, and of clients in processes of their own.
    inside: Option<[f64; 2]>,
    outside: Option<[f64; 2]>,
}

/// Measures and prints; with `only`, the rows in whose names one of these words stands, between commas.
pub(crate) fn print(dir: &Path, rounds: usize, only: Option<&str>) {
    let mut all = Vec::new();
    for nodelay in [true, false] {
        all.extend(measure(nodelay, dir, rounds, only));
    }
    print_latency(&all);
    println!();
    print_throughput(&all);
}

/// The floor stands first; then all take turns, so that the machine's noise hits all alike.
fn measure(nodelay: bool, dir: &Path, rounds: usize, only: Option<&str>) -> Vec<Contender> {
    let mosquitto = quiet_broker().nodelay(nodelay).start();
    let broker = SocketAddr::from((Ipv4Addr::LOCALHOST, mosquitto.port()));
    let url = mosquitto.url();
    let settings = match nodelay {
        true => "broker: set_tcp_nodelay",
        false => "broker: defaults",
    };
    type Measure<'a> = Box<dyn Fn() -> Option<Round> + 'a>;
    let mut measures: Vec<(String, Measure)> = vec![
        ("floor".to_owned(), Box::new(|| Some(of_floor(broker, dir)))),
        (
            "mqraft, insecure".to_owned(),
            Box::new(|| Some(of_product(&url, 3, Frames::Insecure))),
        ),
        (
            "mqraft, sealed".to_owned(),
            Box::new(|| Some(of_product(&url, 3, Frames::Sealed))),
        ),
    ];
    if nodelay {
        measures.push((
            "mqraft, sealed, 5 voters".to_owned(),
            Box::new(|| Some(of_product(&url, 5, Frames::Sealed))),
        ));
        for (of_one, shared) in [
            (1, "a connection for each client"),
            (SHARED, "one for 16 clients"),
        ] {
            measures.push((
                format!("etcd, 3 members, {shared}"),
                Box::new(move || of_peer(etcd::start, of_one)),
            ));
            measures.push((
                format!("JetStream, 3 servers, not synced, {shared}"),
                Box::new(move || of_peer(jetstream::start, of_one)),
            ));
        }
    }
    if let Some(only) = only {
        measures.retain(|(name, _)| only.split(',').any(|word| name.contains(word)));
    }
    let named = |(name, _): &(String, Measure)| Contender {
        name: match name.starts_with("floor") || name.starts_with("mqraft") {
            true => format!("{name} ({settings})"),
            false => name.clone(),
        },
        rounds: Vec::new(),
    };
    let mut contenders: Vec<Contender> = measures.iter().map(named).collect();
    for _ in 0..rounds {
        for (contender, (_, measure)) in contenders.iter_mut().zip(&measures) {
            contender.rounds.extend(measure());
        }
    }
    contenders
}

fn of_floor(broker: SocketAddr, dir: &Path) -> Round {
    // One publish and one sync for all that wait, one batch under way at a time.
    let rates = CLIENTS.map(|batch| floor::throughput(broker, dir, batch, 1, STREAM));
    Round {
        leader: Some(percentiles(floor::commit_latency(broker, dir, COMMITS))),
        follower: Some(percentiles(floor::latency_at_follower(
            broker, dir, COMMITS,
        ))),
        client: None,
        inside: Some(rates),
        outside: None,
    }
}

fn of_product(url: &str, voters: usize, frames: Frames) -> Round {
    let dir = directory();
    let cluster = Cluster::start(url, dir.path(), voters, frames);
    cluster.commit_latency(WARM_UP);
    cluster.latency_at_follower(WARM_UP);
    let from_outside = cluster
        .latency_from_outside(WARM_UP + COMMITS)
        .split_off(WARM_UP);
    let outside = |clients| cluster.throughput_from_outside(clients, STREAM);
    Round {
        leader: Some(percentiles(cluster.commit_latency(COMMITS))),
        follower: Some(percentiles(cluster.latency_at_follower(COMMITS))),
        client: Some(percentiles(from_outside)),
        inside: Some(CLIENTS.map(|clients| cluster.throughput(clients, STREAM))),
        outside: Some(CLIENTS.map(outside)),
    }
}

fn of_peer<C: Connection>(
    start: impl Fn(&Path) -> Option<Members<C>>,
    of_one: usize,
) -> Option<Round> {
    let dir = directory();
    let members = start(dir.path())?;
    members.commit_latency(WARM_UP);
    Some(Round {
        leader: None,
        follower: None,
        client: Some(percentiles(members.commit_latency(COMMITS))),
        inside: None,
        outside: Some(CLIENTS.map(|clients| members.throughput(clients, of_one, STREAM))),
    })
}

fn directory() -> TempDir {
    TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("create a directory")
}

fn percentiles(latencies: Vec<Duration>) -> [Duration; 2] {
    table::percentiles(latencies, [50, 99])
}

/// The last floor above a contender is its own: that on the same broker.
fn print_latency(all: &[Contender]) {
    let head = [
        "leader p50 ms",
        "p99",
        "p50 / floor",
        "follower p50 ms",
        "p99",
        "p50 / floor",
        "outside p50 ms",
        "p99",
    ];
    let mut table = Table::new(&head);
    let mut floor: &[Round] = &[];
    let shown = |seconds: f64| milliseconds(Duration::from_secs_f64(seconds));
    for contender in all.iter().filter(|c| !c.rounds.is_empty()) {
        if contender.name.starts_with("floor") {
            floor = &contender.rounds;
        }
        let mut figures = Vec::new();
        for at in [|r: &Round| r.leader, |r: &Round| r.follower] {
            let percentile = |n: usize| median(&contender.rounds, |round| seconds(at(round), n));
            let ratios = contender.rounds.iter().zip(floor);
            let ratios = ratios
                .filter_map(|(ours, floor)| Some(seconds(at(ours), 0)? / seconds(at(floor), 0)?));
            figures.extend([
                percentile(0).map_or_else(String::new, shown),
                percentile(1).map_or_else(String::new, shown),
                table::median(ratios.collect()).map_or_else(String::new, |r| format!("{r:.2}")),
            ]);
        }
        let outside = [0, 1].map(|n| median(&contender.rounds, |round| seconds(round.client, n)));
        figures.extend(outside.map(|time| time.map_or_else(String::new, shown)));
        table.row(&contender.name, figures);
    }
    table.print();
}

fn print_throughput(all: &[Contender]) {
    let head = [
        "64 clients, writes/s",
        "256 clients",
        "64 outside",
        "256 outside",
    ];
    let mut table = Table::new(&head);
    for contender in all.iter().filter(|c| !c.rounds.is_empty()) {
        let mut figures = Vec::new();
        for rates in [|r: &Round| r.inside, |r: &Round| r.outside] {
            for n in 0..CLIENTS.len() {
                let rate = median(&contender.rounds, |round| Some(rates(round)?[n]));
                figures.push(rate.map_or_else(String::new, per_second));
            }
        }
        table.row(&contender.name, figures);
    }
    table.print();
}

fn seconds(percentiles: Option<[Duration; 2]>, which: usize) -> Option<f64> {
    percentiles.map(|percentiles| percentiles[which].as_secs_f64())
}

fn median(rounds: &[Round], figure: impl Fn(&Round) -> Option<f64>) -> Option<f64> {
    table::median(rounds.iter().filter_map(figure).collect())
}
