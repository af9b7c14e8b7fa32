//! Faults strike two consumers amid backlogs and continuing traffic.
//!
//! After each fault, both advance whenever the verdict is ok, the order holds, and exactly the lost messages are reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::Messaging;
use testkit::{Broker, Process, Rng, SlowPath, logs_of, wait_for_answer, wait_for_async};
use tokio::sync::{Mutex, mpsc, watch};

use super::faults::{FAULTS, Fault};
use super::plant::{Cable, DEADLINE, Forwarded, collect, health, order, start_forwarder};
use crate::common::consumers::send;
use crate::common::{mqtt, until};

const BACKLOG: u64 = 10_000;
const QUEUE: u64 = 15_000;

/// How long the verdict may stay ok without progress: the stall timeout, and the time to ask.
const DETECTION: Duration = Duration::from_secs(12);

struct Judge {
    processes: Vec<Process>,
    reports: mpsc::UnboundedReceiver<Forwarded>,
    seen: BTreeSet<u64>,
    leader: usize,
    pongs: Arc<AtomicU64>,
}

impl Judge {
    /// Returns the highest number that each consumer has passed on.
    fn progress(&mut self) -> [u64; 2] {
        while let Ok(it) = self.reports.try_recv() {
            match self.seen.insert(it.number) {
                true => assert_eq!(self.seen.last(), Some(&it.number), "out of order"),
                // The sensor itself sends again after a restart of the broker.
                false => continue,
            }
            self.leader = it.machine;
        }
        [
            self.seen.last().copied().unwrap_or_default(),
            self.pongs.load(SeqCst),
        ]
    }

    /// Returns the verdict of this machine once it is not ok, or once both consumers have advanced under an ok.
    async fn check_verdict(&mut self, machine: usize) -> bool {
        let (before, since, mut is_ok) = (self.progress(), Instant::now(), false);
        let has_ended = wait_for_answer(DEADLINE, async || {
            let waited = since.elapsed();
            is_ok = health(&mut self.processes[machine]).await.0;
            let has_advanced = self
                .progress()
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before);
            assert!(
                !is_ok || has_advanced || waited < DETECTION,
                "ok without progress\n{}",
                logs_of(&self.processes)
            );
            !is_ok || has_advanced
        });
        assert!(has_ended.await);
        is_ok
    }

    async fn await_number(&mut self, number: u64) {
        let has_come = wait_for_async(3 * DEADLINE, || self.progress()[0] >= number).await;
        assert!(
            has_come,
            "{number} did not come\n{}",
            logs_of(&self.processes)
        );
    }
}

/// Sends `count` numbers, and returns the next.
async fn send_more(sensor: &Messaging, next: &Mutex<u64>, count: u64) -> u64 {
    let mut next = next.lock().await;
    send(sensor, *next..*next + count).await;
    *next += count;
    *next
}

async fn keep_sending(sensor: Messaging, next: Arc<Mutex<u64>>, pongs: Arc<AtomicU64>) {
    let mut echoes = sensor.subscribe("pong").await.unwrap();
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(pong) = echoes.next() => drop(pongs.fetch_max(pong.text().parse().unwrap(), SeqCst)),
            _ = pace.tick() => sensor.publish("ping", send_more(&sensor, &next, 3).await.to_string()).await.unwrap(),
        }
    }
}

async fn run(version: Version, round_trip: Duration) {
    let broker = Broker::builder()
        .persistence(true)
        .nodelay(true)
        .line("max_inflight_messages 256");
    let mut broker = broker.line(&format!("max_queued_messages {QUEUE}")).start();
    let (path, home) = (
        SlowPath::to(broker.port(), round_trip / 2),
        testkit::temp_dir(),
    );
    let ((reporter, reports), is_subscribed) =
        (mpsc::unbounded_channel(), watch::Sender::new(false));
    tokio::spawn(collect(
        broker.url(),
        version,
        reporter,
        is_subscribed.clone(),
    ));
    until(DEADLINE, "the collector", || *is_subscribed.borrow()).await;
    let port = if round_trip.is_zero() {
        broker.port()
    } else {
        path.port()
    };
    let cables = [
        Cable::to(port).await,
        Cable::to(port).await,
        Cable::to(port).await,
    ];
    let start = |machine: usize| start_forwarder(&cables[machine], version, machine, home.path());
    let mut judge = Judge {
        processes: (0..3).map(start).collect(),
        reports,
        seen: BTreeSet::new(),
        leader: 0,
        pongs: Arc::default(),
    };
    order(&mut judge.processes[0], "wait for three voters").await;
    let (sensor, next) = (
        mqtt(&broker.url()).keep_alive(DEADLINE).messaging(),
        Arc::<Mutex<u64>>::default(),
    );
    tokio::spawn(keep_sending(
        sensor.clone(),
        Arc::clone(&next),
        Arc::clone(&judge.pongs),
    ));

    let mut rng = Rng::with_seed(testkit::seed());
    let mut faults = [&FAULTS[..], &["slow", "hang", "cancel"].map(Fault::Mode)].concat();
    rng.shuffle(&mut faults);
    // The queue overflows last, since the verdict is then degraded for ten minutes.
    let overflows = [Fault::Kill, Fault::HandOver].map(|it| (it, QUEUE + 1_000));
    let mut lost = 0;
    for (fault, backlog) in faults.into_iter().map(|it| (it, BACKLOG)).chain(overflows) {
        for process in &mut judge.processes {
            order(process, "wait for three voters").await;
            order(process, "slow").await;
        }
        let end = send_more(&sensor, &next, backlog).await;
        for process in &mut judge.processes {
            order(process, "normal").await;
        }
        judge.await_number(end - backlog + rng.u64(1..2_000)).await;
        let (victim, witness) = (judge.leader, (judge.leader + 1) % 3);
        let restart_broker = || {
            broker.terminate();
            broker.restart();
        };
        fault
            .strike(
                &mut judge.processes[victim],
                &cables[victim],
                restart_broker,
            )
            .await;
        let (struck_at, mut oks) = (Instant::now(), 0);
        let _ = wait_for_answer(DETECTION, async || {
            oks += u32::from(judge.check_verdict(witness).await);
            false
        })
        .await;
        fault
            .heal(&mut judge.processes[victim], &cables[victim], || {
                start(victim)
            })
            .await;
        judge.await_number(end).await;
        // Later messages were dropped too, as long as the queue was full.
        judge.await_number(send_more(&sensor, &next, 1).await).await;
        lost = judge.progress()[0] + 1 - judge.seen.len() as u64;
        assert_eq!(lost > 0, backlog > QUEUE, "{fault:?} lost {lost}");
        let mut reported = (false, 0);
        let is_true = wait_for_answer(DEADLINE, async || {
            reported = (
                judge.check_verdict(witness).await,
                health(&mut judge.processes[witness]).await.1,
            );
            reported == (lost == 0, lost)
        })
        .await;
        assert!(
            is_true,
            "{fault:?} lost {lost}, but the health is {reported:?}\n{}",
            logs_of(&judge.processes)
        );
        println!(
            "{fault:?}: {oks} verdicts were ok during the fault, and the backlog took {:.0?}",
            struck_at.elapsed()
        );
    }
    println!(
        "{} messages were handled in order, and {lost} were lost and reported",
        judge.seen.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "part of the campaign"]
async fn a_nearby_mosquitto() {
    run(Version::V311, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "part of the campaign"]
async fn a_distant_mosquitto() {
    run(Version::V5, Duration::from_millis(80)).await;
}
