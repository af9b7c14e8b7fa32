//! Random starts of nodes that are told no voters (`--auto`), as real processes: always one cluster.
//!
//! One to seven nodes start within three seconds, in any order, and a third of them is killed meanwhile and
//! started again. In one story they have one broker; in the other they have two, and the bridge between these
//! comes up once both sides have a cluster.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use testkit::{Bench, Broker, Budget, Process, Rng, wait_for};

/// By then all nodes are one cluster, also on a busy machine.
const FOUNDED: Duration = Duration::from_mins(2);

/// How often to ask whether they are.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// How long after the bridge is up two clusters may not have heard each other.
const MEETING: Duration = Duration::from_secs(4);

const DAY: u64 = 86_400_000_000;

/// A key that a user wrote.
const KEY: &str = "door";

/// Runs one start for each seed, several at a time.
fn campaign(usual: u64, live: impl Fn(u64) + Sync) {
    let budget = Budget::start(testkit::sized(1, usual));
    let (next, ended) = (AtomicU64::new(0), AtomicU64::new(0));
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|it| budget.allows(*it));
    std::thread::scope(|scope| {
        for _ in 0..testkit::lanes(3) {
            scope.spawn(|| {
                while let Some(number) = take() {
                    live(testkit::seed() + number);
                    ended.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    println!("{} starts, each ended as one cluster", ended.into_inner());
}

/// A node and its processes, one after the other.
struct Site {
    id: String,
    /// Which broker it has.
    side: usize,
    starts_at: Duration,
    /// It is killed, and started again.
    dies: Option<(Duration, Duration)>,
    lives: Vec<Life>,
}

struct Life {
    process: Process,
    killed_at: Option<u64>,
}

impl Site {
    /// Starts or kills it if it is time; whether nothing more is to happen to it.
    fn advance(&mut self, age: Duration, bench: &Bench, broker: &str) -> bool {
        let (dies_at, back_at) = self.dies.unzip();
        let starts = [Some(self.starts_at), back_at];
        let due = starts.iter().flatten().filter(|at| age >= **at).count();
        if self.lives.len() == 1 && dies_at.is_some_and(|at| age >= at) {
            let life = &mut self.lives[0];
            if life.killed_at.is_none() {
                life.process.kill();
                life.killed_at = Some(time_of_day());
            }
        }
        if self.lives.len() < due {
            let dir = bench.path(&self.id).display().to_string();
            let id = &self.id;
            let words =
                format!("node --auto --id {id} --data-dir {dir} --insecure --broker {broker}");
            self.lives.push(Life {
                process: bench.process(&words),
                killed_at: None,
            });
        }
        self.lives.len() == starts.iter().flatten().count()
    }

    fn log(&self) -> String {
        self.lives.iter().map(|life| life.process.log()).collect()
    }
}

impl Life {
    /// When it was certain to be the only leader, by its log: microseconds of the day.
    fn claims(&self) -> Vec<(u64, u64)> {
        let end = self.killed_at.unwrap_or_else(time_of_day);
        let mut claims = Vec::new();
        for line in self.process.log().lines() {
            if line.contains("is_leader is true") {
                claims.push((logged_at(line), end));
            } else if line.contains("is_leader is false") {
                claims.last_mut().expect("it began").1 = logged_at(line);
            }
        }
        claims
    }
}

fn time_of_day() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(now.expect("after 1970").as_micros()).expect("before the end of time") % DAY
}

/// As in `2026-12-21T02:39:12.867832Z`.
fn logged_at(line: &str) -> u64 {
    let digits = |range: std::ops::Range<usize>| line[range].parse::<u64>().expect("a time");
    let seconds = (digits(11..13) * 60 + digits(14..16)) * 60 + digits(17..19);
    seconds * 1_000_000 + digits(20..26)
}

/// Nodes on as many brokers as `sides`.
struct Founding {
    seed: u64,
    bench: Bench,
    brokers: Vec<Broker>,
    sites: Vec<Site>,
    began: Instant,
    asked_at: Instant,
}

impl Founding {
    fn draw(seed: u64, sides: usize) -> Founding {
        let mut rng = Rng::with_seed(seed);
        let brokers: Vec<Broker> = (0..sides).map(|_| Broker::start()).collect();
        let count = testkit::sized(3, sides + rng.usize(..8 - sides));
        let mut names: Vec<char> = "abcdefghijklmnop".chars().collect();
        let mut time = |from: Duration, below: u64| from + Duration::from_millis(rng.u64(..below));
        let mut sites = Vec::new();
        for n in 0..count {
            let starts_at = time(Duration::ZERO, 3_000);
            let dies_at = time(starts_at, 4_000);
            let back_at = time(dies_at, 3_000);
            let dies = time(Duration::ZERO, 3).is_zero();
            let name = time(Duration::ZERO, names.len() as u64).as_millis();
            sites.push(Site {
                id: names.remove(name as usize).to_string(),
                side: n % sides,
                starts_at,
                dies: dies.then_some((dies_at, back_at)),
                lives: Vec::new(),
            });
        }
        Founding {
            seed,
            bench: Bench::without_broker(),
            brokers,
            sites,
            began: Instant::now(),
            asked_at: Instant::now(),
        }
    }

    /// Starts and kills what is due; whether all is done.
    fn advance(&mut self) -> bool {
        let age = self.began.elapsed();
        let mut is_done = true;
        for site in &mut self.sites {
            let broker = self.brokers[site.side].url();
            is_done &= site.advance(age, &self.bench, &broker);
        }
        is_done
    }

    /// What the nodes say of themselves at one of the brokers; none while it is not yet time to ask again.
    fn statuses(&mut self, side: usize) -> Vec<Value> {
        if self.asked_at.elapsed() < ASK_INTERVAL {
            return Vec::new();
        }
        let url = self.brokers[side].url();
        let status = self
            .bench
            .run(&format!("status -o json --insecure --broker {url}"));
        self.asked_at = Instant::now();
        let status: Option<Value> = serde_json::from_str(&status.stdout).ok();
        let nodes = status.and_then(|status| status["nodes"].as_array().cloned());
        nodes.unwrap_or_default()
    }

    /// Whether the nodes of a side have a leader that is the only one there.
    fn is_led(&mut self, side: usize) -> bool {
        let statuses = self.statuses(side);
        statuses.iter().any(|status| status["is_leader"] == true)
    }

    /// Whether all are one cluster, with the voters that it should have and nothing to complain of.
    fn is_one_cluster(&mut self) -> bool {
        let voters = [1, 1, 3, 3, 5][self.sites.len().min(5) - 1];
        let statuses = self.statuses(0);
        let leads = |status: &&Value| status["is_leader"] == true;
        let agree = statuses.iter().all(|status| {
            let is_right = status["voters"].as_array().map(Vec::len) == Some(voters);
            let is_same = status["voters"] == statuses[0]["voters"]
                && status["leader"] == statuses[0]["leader"];
            is_right && is_same && status["trouble"].is_null()
        });
        agree && statuses.len() == self.sites.len() && statuses.iter().filter(leads).count() == 1
    }

    #[track_caller]
    fn expect(&mut self, what: &str, mut condition: impl FnMut(&mut Founding) -> bool) {
        let held = wait_for(FOUNDED, || {
            let is_done = self.advance();
            is_done && condition(self)
        });
        assert!(held, "seed {}: {what}\n{}", self.seed, self.logs());
    }

    fn logs(&self) -> String {
        self.sites.iter().map(Site::log).collect()
    }

    /// No two were the only leader at once, from this time of the day on.
    #[track_caller]
    fn assert_exclusive(&self, from: u64) {
        // The line that ends a claim may not be written yet. It has its own time, so a real overlap stays.
        let is_exclusive = wait_for(FOUNDED, || self.overlap(from).is_none());
        assert!(
            is_exclusive,
            "seed {}: {:?}\n{}",
            self.seed,
            self.overlap(from),
            self.logs()
        );
    }

    /// The first two claims that overlap, in words.
    fn overlap(&self, from: u64) -> Option<String> {
        let mut claims = Vec::new();
        for site in &self.sites {
            for life in &site.lives {
                let of_site = life.claims().into_iter();
                claims.extend(of_site.map(|(since, until)| (since.max(from), until, &site.id)));
            }
        }
        claims.retain(|(since, until, _)| since < until);
        claims.sort_unstable();
        let pair = claims.windows(2).find(|pair| pair[0].1 > pair[1].0)?;
        Some(format!("{pair:?}"))
    }

    fn tell(&self, what: &str) {
        let (nodes, took) = (self.sites.len(), self.began.elapsed());
        let killed = self.sites.iter().filter(|site| site.dies.is_some());
        let killed = killed.count();
        println!(
            "seed {}: {nodes} nodes, {killed} killed, one cluster after {:.1} s{what}",
            self.seed,
            took.as_secs_f64()
        );
    }
}

#[test]
fn nodes_of_one_broker_become_one_cluster() {
    campaign(3, |seed| {
        let mut founding = Founding::draw(seed, 1);
        founding.expect("one cluster", Founding::is_one_cluster);
        founding.assert_exclusive(0);
        founding.tell("");
    });
}

/// On one side a user has written something in two of three starts: that side stays.
#[test]
fn clusters_that_meet_become_one() {
    campaign(3, |seed| {
        let mut founding = Founding::draw(seed, 2);
        for side in 0..2 {
            founding.expect("a leader on each side", |founding| founding.is_led(side));
        }
        let written = Some((seed % 3) as usize).filter(|side| *side < 2);
        if let Some(side) = written {
            let url = founding.brokers[side].url();
            let put = format!("put {KEY} open --insecure --broker {url}");
            founding.bench.run_ok(&put);
        }
        let bridge = Broker::builder();
        let bridge = founding
            .brokers
            .iter()
            .fold(bridge, |bridge, broker| bridge.bridge(broker));
        let _bridge = bridge.start();
        let met_at = time_of_day() + MEETING.as_micros() as u64;
        founding.expect("one cluster", Founding::is_one_cluster);
        // A sample does not bound the time that the clusters need to hear each other.
        founding.assert_exclusive(testkit::sized(time_of_day(), met_at));
        if written.is_some() {
            let get = format!(
                "get {KEY} --insecure --broker {}",
                founding.brokers[0].url()
            );
            assert_eq!(founding.bench.run_ok(&get).stdout, "open");
        }
        let joined = "joining the cluster of";
        let mut moved = 0;
        let is_told = wait_for(FOUNDED, || {
            let sites = founding.sites.iter();
            moved = sites.filter(|site| site.log().contains(joined)).count();
            moved > 0
        });
        assert!(
            is_told,
            "seed {seed}: the log tells it\n{}",
            founding.logs()
        );
        founding.tell(&format!("; {moved} had founded or joined another"));
    });
}
