//! Three processes of `elect` write keys and commands while newcomers, new disks and power cuts strike.
//!
//! After each fault, every node has every acknowledged write. The exceptions are those of "What can be lost" in the
//! manual: a take-over, and a cluster that was created without any evidence. Their writes must remain on a disk.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use raft::{
    ClientId, Command, Entry, HardState, Index, NodeKey, Payload, Persist, PersistSeq,
    RequestNumber, Term,
};
use store::{RealDisk, Store, StoreOptions};
use testkit::{Broker, Budget, PATIENCE, Rng, TempDir, sized, wait_for};

use super::writer::Writer;
use crate::common::NAMES;

const KEY: u8 = 1;
const WAITS: &str = "waits for a cluster that is offline";

type Fault = fn(&mut Site, usize);

const FAULTS: [(&str, Fault); 9] = [
    (
        "a new name on the same machine",
        Site::new_name_on_the_same_machine,
    ),
    (
        "a new disk, without evidence",
        Site::new_disk_without_evidence,
    ),
    ("a newcomer", |site, _| site.newcomer(KEY)),
    ("a newcomer with another key", |site, _| {
        site.newcomer(KEY + 1)
    }),
    (
        "a newcomer, without evidence",
        Site::newcomer_without_evidence,
    ),
    ("a new disk", Site::new_disk),
    ("a kill", Site::restart),
    ("a scale-down", Site::scale_down),
    ("a take-over", Site::take_over),
];

#[test]
fn no_acknowledged_write_is_lost() {
    let budget = Budget::start(sized(2, 9));
    let (lanes, seed) = (testkit::lanes(sized(1, 3)) as usize, testkit::seed());
    let run = |lane: usize| {
        let (mut site, mut rng) = (Site::start(), Rng::with_seed(seed + lane as u64));
        let mut faults = 0;
        let numbers = (lane..).step_by(lanes);
        for number in numbers.take_while(|number| budget.allows(*number as u64)) {
            faults += 1;
            // Each kind comes once before chance decides.
            let (name, fault) = FAULTS
                .get(number)
                .unwrap_or(&FAULTS[rng.usize(..FAULTS.len())]);
            println!("lane {lane}, fault {number}: {name}");
            fault(&mut site, rng.usize(..NAMES.len()));
            site.check();
        }
        println!(
            "lane {lane}: {faults} faults, {} writes kept, {} set aside",
            site.acknowledged.len(),
            site.set_aside.len()
        );
    };
    std::thread::scope(|scope| (0..lanes).for_each(|lane| drop(scope.spawn(move || run(lane)))));
}

#[test]
fn the_judge_finds_a_write_in_a_masked_frame() {
    let (home, options) = (dir_on_disk(), StoreOptions::new("gw-1", "plant"));
    let disk = RealDisk::open(home.path()).unwrap();
    let (mut store, _) = Store::open(disk, &options, || NodeKey(1)).unwrap();
    // A sector of zeros forces a mask, as does a frame that ends one byte into a sector.
    let data = [b"a word".as_slice(), &[0; 1024]].concat();
    let command = Command::new(ClientId(1), RequestNumber(1), data.into());
    let write = Persist {
        seq: PersistSeq(1),
        hard_state: Some(HardState {
            term: Term(1),
            ..HardState::default()
        }),
        ..Persist::of_entries(vec![Entry::new(
            Index(1),
            Term(1),
            Payload::Command(command),
        )])
    };
    store.write(&[write]).unwrap();
    assert!(!contents(home.path(), "wal-").contains("a word"));
    assert!(logged_commands(home.path()).contains("a word"));
}

struct Site {
    nodes: [Writer; 3],
    broker: Broker,
    homes: [TempDir; 3],
    acknowledged: BTreeSet<String>,
    set_aside: BTreeSet<String>,
    /// The machines that the last fault may make set their writes aside.
    losers: Vec<usize>,
}

impl Site {
    fn start() -> Site {
        let (broker, homes) = (Broker::start(), NAMES.map(|_| dir_on_disk()));
        let nodes = [0, 1, 2].map(|n| Writer::start(&broker.url(), NAMES[n], homes[n].path(), KEY));
        let mut site = Site {
            nodes,
            broker,
            homes,
            acknowledged: BTreeSet::new(),
            set_aside: BTreeSet::new(),
            losers: Vec::new(),
        };
        site.check();
        site
    }

    fn restart(&mut self, n: usize) {
        self.nodes[n].kill();
        self.acknowledged.extend(self.nodes[n].acknowledged());
        self.nodes[n] = Writer::start(&self.broker.url(), NAMES[n], self.homes[n].path(), KEY);
    }

    fn restart_all(&mut self) {
        (0..NAMES.len()).for_each(|n| self.restart(n));
    }

    fn cut_power(&mut self) {
        self.nodes.iter_mut().for_each(Writer::kill);
    }

    fn cut_power_of_broker_too(&mut self) {
        self.broker.kill();
        self.cut_power();
        self.broker.restart();
    }

    fn assert_visitor_waits(&self, home: &Path, key: u8) {
        let visitor = Writer::start(&self.broker.url(), "a-visitor", home, key);
        visitor.await_log(WAITS);
        assert_eq!(visitor.acknowledged(), BTreeSet::new());
    }

    // The faults.

    fn newcomer(&mut self, key: u8) {
        self.cut_power();
        self.assert_visitor_waits(dir_on_disk().path(), key);
        self.restart_all();
    }

    fn new_name_on_the_same_machine(&mut self, n: usize) {
        self.cut_power_of_broker_too();
        self.assert_visitor_waits(self.homes[n].path(), KEY);
        self.restart_all();
    }

    fn newcomer_without_evidence(&mut self, _: usize) {
        self.cut_power_of_broker_too();
        let home = dir_on_disk();
        let mut visitor = Writer::start(&self.broker.url(), "a-visitor", home.path(), KEY);
        visitor.await_writes();
        self.restart_all();
        visitor.await_log("refused: ");
        let acknowledged = visitor.acknowledged();
        assert!(visitor.ask("words").starts_with("error"));
        assert_eq!(visitor.acknowledged(), acknowledged);
        visitor.kill();
        let log = logged_commands(home.path());
        for word in acknowledged {
            assert!(log.contains(&word), "{word} is lost\n{}", visitor.log());
        }
    }

    fn new_disk(&mut self, n: usize) {
        self.cut_power();
        self.homes[n] = dir_on_disk();
        self.restart(n);
        self.nodes[n].await_log(WAITS);
        others(n).for_each(|n| self.restart(n));
    }

    fn new_disk_without_evidence(&mut self, n: usize) {
        self.cut_power_of_broker_too();
        self.homes[n] = dir_on_disk();
        self.restart(n);
        self.nodes[n].await_writes();
        others(n).for_each(|n| self.restart(n));
        self.losers = vec![n];
    }

    fn scale_down(&mut self, last: usize) {
        others(last).for_each(|n| self.nodes[n].shut_down());
        self.nodes[last].await_writes();
        others(last).for_each(|n| self.restart(n));
    }

    fn take_over(&mut self, n: usize) {
        self.nodes[n].kill();
        others(n).for_each(|n| self.nodes[n].await_writes());
        self.cut_power();
        self.restart(n);
        assert_eq!(self.nodes[n].ask("take over"), "done");
        self.nodes[n].await_writes();
        others(n).for_each(|n| self.restart(n));
        self.losers = others(n).collect();
    }

    // The judge.

    fn logs(&self) -> String {
        self.nodes.each_ref().map(Writer::log).join("\n\n")
    }

    fn check(&mut self) {
        let is_whole = || self.nodes.iter_mut().all(|node| node.ask("voters") == "3");
        assert!(wait_for(3 * PATIENCE, is_whole), "{}", self.logs());
        self.nodes[0].await_writes();
        self.acknowledged
            .extend(self.nodes.iter().flat_map(Writer::acknowledged));
        let losers = self.losers.drain(..);
        let saved: String = losers
            .map(|n| contents(self.homes[n].path(), "set-aside-"))
            .collect();
        for (n, name) in NAMES.iter().enumerate() {
            let mut answer = String::new();
            let has_answered = wait_for(PATIENCE, || {
                answer = self.nodes[n].ask("words");
                !answer.starts_with("error")
            });
            assert!(has_answered, "{answer}\n{}", self.logs());
            let words: BTreeSet<String> = answer.split(' ').map(str::to_owned).collect();
            assert_eq!(
                words.len(),
                answer.split(' ').count(),
                "a command was applied twice"
            );
            let missing = &self.acknowledged - &words;
            if n == 0 {
                self.set_aside
                    .extend(missing.iter().filter(|word| saved.contains(*word)).cloned());
            }
            assert_eq!(missing, self.set_aside, "on {}\n{}", name, self.logs());
        }
    }
}

fn others(n: usize) -> impl Iterator<Item = usize> {
    (0..NAMES.len()).filter(move |other| *other != n)
}

/// The text of the commands that a restart would recover. The raw files may not show it, since the store masks some frames.
fn logged_commands(home: &Path) -> String {
    let identity = files(home, "identity").pop().expect("a data directory");
    let recovered = Store::read(&RealDisk::peek(identity.parent().unwrap())).unwrap();
    let entries = recovered.durable.entries.iter();
    entries
        .filter_map(|entry| match &entry.payload {
            Payload::Command(command) => Some(String::from_utf8_lossy(&command.data)),
            _ => None,
        })
        .collect()
}

fn contents(home: &Path, prefix: &str) -> String {
    let text = |file| String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
    files(home, prefix).into_iter().map(text).collect()
}

/// All files below `path` whose names start with `prefix`.
fn files(path: &Path, prefix: &str) -> Vec<PathBuf> {
    let name = path.file_name().unwrap().to_string_lossy();
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| files(&entry.unwrap().path(), prefix))
            .collect(),
        Err(_) => Vec::from_iter(name.starts_with(prefix).then(|| path.to_owned())),
    }
}

/// The system's temporary directory may be in memory, and keys there are not waited for.
fn dir_on_disk() -> TempDir {
    TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}
