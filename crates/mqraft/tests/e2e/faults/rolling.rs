//! Nodes that are restarted, or upgraded, one after the other, under a client that writes all the
//! time: what it notices of it. `.ci/campaign --counts rolling` prints the figures of docs/internals/measuring.md.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use testkit::writer::{Writer, assert_holds};
use testkit::{Bench, Budget, PATIENCE, Process, eventually, wait_for};

/// No write may wait longer while a node is restarted: what a cluster waits for a silent leader. A
/// hand-over takes a small part of it; this is a busy machine's bound.
const PAUSE: Duration = Duration::from_secs(1);

const NODES: [&str; 3] = ["gw-1", "gw-2", "gw-3"];

/// Three voters, their statuses on stdout, and a client.
struct Site {
    bench: Bench,
    nodes: Vec<Process>,
    claims: Claims,
    writer: Option<Writer>,
}

impl Site {
    /// Each node with `flags` beside the usual ones.
    fn start(flags: &str) -> Site {
        let bench = Bench::start();
        let claims = Claims::default();
        let nodes = NODES.map(|id| start(&bench, &claims, id, flags));
        let leader = bench.await_leader();
        assert!(claims.await_one(PATIENCE), "{leader} leads for certain");
        let writer = Writer::start(&bench);
        writer.await_writes(200);
        Site {
            nodes: nodes.into(),
            bench,
            claims,
            writer: Some(writer),
        }
    }

    /// Ends one node as a service manager would, and starts it again.
    fn restart(&mut self, number: usize, flags: &str) -> Step {
        let id = NODES[number];
        let led = self.bench.await_leader() == id;
        assert!(self.claims.await_one(PATIENCE));
        self.writer().longest.store(0, Ordering::Relaxed);
        self.claims.forget();
        let old = &mut self.nodes[number];
        old.expect_exit_on(Signal::TERM, 0);
        let log = old.log();
        let handed_over = log.contains("transferring leadership");
        self.nodes[number] = start(&self.bench, &self.claims, id, flags);
        // If the others have no leader yet, the restarted node may win the election.
        let is_back = || {
            let log = self.nodes[number].log();
            log.contains("following gw-") || log.contains("became leader")
        };
        self.nodes[number].expect_soon(is_back);
        let before = self.writer().acknowledged();
        let goes_on = || self.writer().acknowledged() > before + testkit::sized(5, 100);
        eventually!(goes_on, "no more writes after {id}");
        assert!(self.claims.await_one(PATIENCE));
        let longest = self.writer().longest.load(Ordering::Relaxed);
        Step {
            id,
            led,
            handed_over,
            pause: Duration::from_micros(longest),
            nobody: self.claims.gap(),
        }
    }

    fn end(mut self) {
        let written = self.writer.take().expect("a writer").stop();
        println!("{written} writes, none failed");
        assert_holds(&self.bench, 0..written);
    }

    fn writer(&self) -> &Writer {
        self.writer.as_ref().expect("a writer")
    }
}

fn start(bench: &Bench, claims: &Claims, id: &'static str, flags: &str) -> Process {
    let words = bench.node(id, &format!("-o json {flags} {}", bench.insecure()));
    let process = bench.process(&words);
    claims.watch(&process);
    process
}

/// What one restart did.
struct Step {
    id: &'static str,
    led: bool,
    handed_over: bool,
    /// The longest that a write took.
    pause: Duration,
    /// How long no node was the only leader for certain.
    nobody: Option<Duration>,
}

impl Step {
    fn print(&self, what: &str) {
        let Step { id, pause, .. } = self;
        let role = match (self.led, self.handed_over) {
            (false, _) => "follower",
            (true, false) => "leader, stops",
            (true, true) => "leader, hands over",
        };
        let milliseconds = |duration: Duration| duration.as_secs_f64() * 1_000.0;
        let nobody = self.nobody.map_or("-".to_owned(), |nobody| {
            format!("{:.1} ms", milliseconds(nobody))
        });
        let pause = milliseconds(*pause);
        println!(
            "{what:<8} {id}  {role:<18}  longest write {pause:>7.1} ms  no is_leader {nobody}"
        );
    }
}

/// When any node said that it is the only leader, read from the nodes' output as it comes.
#[derive(Clone, Default)]
struct Claims(Arc<Mutex<Vec<(Instant, bool)>>>, Arc<AtomicBool>);

impl Claims {
    /// Follows the output of a process to the end of the test.
    fn watch(&self, process: &Process) -> JoinHandle<()> {
        let path = process.out.path().join("stdout");
        let file = File::open(path).expect("its output");
        let claims = self.clone();
        std::thread::spawn(move || claims.follow(BufReader::new(file)))
    }

    fn follow(self, mut file: BufReader<File>) {
        let mut line = String::new();
        let mut claims = false;
        let interval = testkit::sized(Duration::from_millis(50), Duration::from_micros(500));
        while !self.1.load(Ordering::Relaxed) {
            if file.read_line(&mut line).expect("text") == 0 {
                // The file grows without a notice.
                std::thread::sleep(interval);
                continue;
            }
            if !line.ends_with('\n') {
                continue; // The rest is still to come.
            }
            let now = line.contains("\"is_leader\":true");
            if now != claims {
                claims = now;
                self.0.lock().expect("a log").push((Instant::now(), now));
            }
            line.clear();
        }
    }

    fn count(log: &[(Instant, bool)]) -> i64 {
        log.iter().map(|(_, up)| if *up { 1 } else { -1 }).sum()
    }

    /// Waits until one node claims it.
    fn await_one(&self, deadline: Duration) -> bool {
        wait_for(deadline, || {
            Claims::count(&self.0.lock().expect("a log")) == 1
        })
    }

    /// Forgets all but that one node claims it now.
    fn forget(&self) {
        let mut log = self.0.lock().expect("a log");
        let last = log.pop();
        log.clear();
        log.extend(last.filter(|(_, up)| *up).or(Some((Instant::now(), true))));
    }

    /// From the last claim withdrawn to the next one made.
    fn gap(&self) -> Option<Duration> {
        let log = self.0.lock().expect("a log");
        let lost = log.iter().find(|(_, up)| !up)?.0;
        let found = log.iter().rev().find(|(_, up)| *up)?.0;
        Some(found.saturating_duration_since(lost))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.claims.1.store(true, Ordering::Relaxed);
    }
}

/// Each node is restarted in turn. No write fails, and none waits for an election: a leader hands
/// over first, and its successor is the only leader at once.
#[test]
fn a_rolling_restart_costs_a_hand_over() {
    let _turn = testkit::Turn::timed_and_heavy();
    // A pause of a busy machine must not cause an election.
    let timing = testkit::sized("--election-timeout 5s", "");
    let mut site = Site::start(timing);
    let mut hand_overs = 0;
    for round in Budget::start(1).rounds() {
        println!("round {}", round + 1);
        for number in 0..NODES.len() {
            let step = site.restart(number, timing);
            step.print("restart");
            assert_eq!(step.led, step.handed_over, "a leader hands over");
            assert!(
                step.pause < testkit::time_limit(PAUSE),
                "a write took {:?}",
                step.pause
            );
            hand_overs += usize::from(step.led);
        }
    }
    assert!(hand_overs > 0, "a node led");
    site.end();
}
