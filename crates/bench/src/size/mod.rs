//! Measures costs at a typical size and at ten times that size.
//!
//! A ratio above ten reveals a cost that grows faster than linearly. Each size has its own cluster,
//! which holds the full state during all measurements. The sizes alternate for several rounds, and
//! the medians are printed.

mod clients;
mod locks;
mod state;

use std::path::Path;

use testkit::TempDir;

use crate::setup::{KEYS, Setup, VALUE, quiet_broker};
use crate::table::{Table, median, per_second};

/// A figure and its unit, in words, and the figure.
type Figure = (&'static str, f64);

/// Takes figures on a setup of so many times the usual size.
type Take = fn(&mut Setup, usize) -> Vec<Figure>;

/// The measurements, by the names that `--only` takes.
const LINES: [(&str, Take); 9] = [
    ("memory", state::memory),
    ("restart", state::restart),
    ("catch-up", state::catch_up),
    ("snapshot", state::snapshot),
    ("watches", clients::watches),
    ("leases", clients::leases),
    ("locks", locks::releases),
    ("observers", clients::observers),
    ("slow-disk", state::slow_disk),
];

const SIZES: [usize; 2] = [1, 10];

/// Measures all lines, or one, and prints.
pub(crate) fn print(dir: &Path, rounds: usize, only: Option<&str>) {
    let names = LINES.map(|(name, _)| name);
    if let Some(name) = only.filter(|name| !names.contains(name)) {
        panic!("no line is called {name}: {}", names.join(", "));
    }
    let mut machine = String::new();
    let mut measure = |size| {
        let dir = TempDir::new_in(dir).expect("create a directory");
        let mut setup = Setup::on(quiet_broker().start(), dir.path(), true);
        if machine.is_empty() {
            machine = setup.describe();
        }
        let kv = setup.client().kv();
        setup.fill(&kv, 0..KEYS * size);
        let lines = LINES
            .iter()
            .filter(|(name, _)| only.is_none_or(|only| only == *name));
        let take = |(name, take): &(&str, Take)| {
            eprintln!("{size} x {name}");
            take(&mut setup, size)
        };
        lines.flat_map(take).collect::<Vec<Figure>>()
    };
    let rounds: Vec<_> = (0..rounds).map(|_| SIZES.map(&mut measure)).collect();
    let only = only.map(|name| format!(" --only {name}"));
    println!("$ just bench size{}\n\n{machine}", only.unwrap_or_default());
    println!(
        "Usual size: {} keys of {VALUE} bytes, {} watches of one key, {} leases, {} waiters for one lock, {} observers.",
        per_second(KEYS as f64),
        clients::WATCHES,
        per_second(clients::LEASES as f64),
        locks::WAITERS,
        clients::OBSERVERS,
    );
    println!("Medians of {} rounds.\n", rounds.len());
    print_table(&rounds);
}

/// A row for each figure: its medians, their ratio, and the ratio of each round.
fn print_table(rounds: &[[Vec<Figure>; 2]]) {
    let columns = ["usual size", "ten times", "ratio", "of each round"];
    let mut table = Table::new(&columns);
    let ratio = |[usual, large]: [f64; 2]| (usual > 0.0).then(|| format!("{:.1}", large / usual));
    let names = rounds.first().into_iter().flat_map(|[usual, _]| usual);
    for (row, (name, _)) in names.enumerate() {
        let of_round = |sizes: &[Vec<Figure>; 2]| [sizes[0][row].1, sizes[1][row].1];
        let values: Vec<[f64; 2]> = rounds.iter().map(of_round).collect();
        let medians = [0, 1]
            .map(|size| median(values.iter().map(|round| round[size]).collect()).expect("a round"));
        let each: Vec<String> = values.into_iter().filter_map(ratio).collect();
        let [usual, large] = medians.map(shown);
        let ratio = ratio(medians).unwrap_or_default();
        table.row(name, vec![usual, large, ratio, each.join(" ")]);
    }
    table.print();
}

/// Three digits, as many as mean something.
fn shown(value: f64) -> String {
    match value {
        v if v >= 100.0 || v == 0.0 => per_second(v),
        v if v >= 10.0 => format!("{v:.1}"),
        v => format!("{v:.2}"),
    }
}
