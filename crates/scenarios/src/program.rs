//! The program that every node runs, written as the manual teaches it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::messaging::{ConsumeOptions, Message, Output};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::history::{Fact, Recorder};
use crate::plan::{Consumer, Count, Counter, Filters, Habit, Work};
use crate::sensor::{DEAD_LETTERS, DEVICES, Kind, Reading};
use crate::{counter, habits};

/// The prefix of the keys whose sum is the exact count.
pub(crate) const COUNTERS: &str = "count/";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The state that the programs share with the run.
#[derive(Clone)]
pub(crate) struct Surroundings {
    pub(crate) recorder: Recorder,
    /// While this is set, every call of a handler fails.
    pub(crate) has_outage: Arc<AtomicBool>,
    /// Whether a rollout has begun.
    pub(crate) is_new_version: Arc<AtomicBool>,
    /// The name of the node that has last got SIGTERM.
    pub(crate) terminated: watch::Sender<String>,
    /// Takes the name of a node whose process ends, for its supervisor.
    pub(crate) exits: UnboundedSender<String>,
}

/// Runs the work until the node is shut down. After an error the process exits.
///
/// `name` is that of the machine, which differs from the node's on a copy.
pub(crate) async fn main(
    node: RaftNode,
    name: String,
    (work, habit): (Work, Option<Habit>),
    counter: Option<Counter>,
    around: Surroundings,
) {
    let working = async {
        let (node, name, around) = (node.clone(), name.clone(), around.clone());
        if let Some(habit) = habit {
            return Ok(habits::run(habit, node, name, around).await?);
        }
        match work {
            Work::Lead { stores_key } => lead(node, name, stores_key, around.recorder).await,
            Work::Consume(consumer) => consume(node, name, consumer, around).await,
        }
    };
    let counting = async {
        if let Some(counter) = counter {
            counter::run(&node, &name, counter, &around.recorder).await;
        }
        std::future::pending().await
    };
    let result = tokio::select! {
        biased;
        result = working => result,
        result = counting => result,
    };
    if let Err(error) = result {
        let (node, error) = (name.clone(), error.to_string());
        around.recorder.record(Fact::Exited { node, error });
        let _ = around.exits.send(name);
    }
}

async fn lead(
    node: RaftNode,
    name: String,
    stores_key: bool,
    recorder: Recorder,
) -> Result<(), Error> {
    node.try_lead(async move |leadership| {
        let _working = recorder.working(&name);
        recorder.record_leader(&name, leadership.token().0);
        if stores_key {
            // The work does not depend on this write.
            let _ = counter::increment(&leadership.kv(), &name, &recorder).await;
        }
        std::future::pending().await
    })
    .await
}

async fn consume(
    node: RaftNode,
    name: String,
    consumer: Consumer,
    around: Surroundings,
) -> Result<(), Error> {
    let mut options = ConsumeOptions::default()
        .exactly_once(consumer.count.is_some())
        .batch_wait(Duration::from_millis(consumer.batch_wait))
        .retained(consumer.retained);
    if let Some(timeout) = consumer.timeout {
        options = options.timeout(Duration::from_millis(timeout));
    }
    if let Some(attempts) = consumer.attempts {
        options = options.dead_letter(DEAD_LETTERS, attempts);
    }
    if consumer.availability {
        options = options.availability("available");
    }
    let filters = match consumer.filters {
        Filters::Overlapping => vec!["devices/#", "+/+"],
        Filters::Widening if around.is_new_version.load(Ordering::Relaxed) => vec!["devices/#"],
        Filters::One | Filters::Widening => vec!["devices/+"],
    };
    let last_token = Arc::new(AtomicU64::new(0));
    let handler = move |batch, out: Output| {
        let token = out.token().0;
        if last_token.swap(token, Ordering::Relaxed) != token {
            around.recorder.record_leader(&name, token);
        }
        handle(batch, out, name.clone(), consumer, around.clone())
    };
    match consumer.batch {
        Some(limit) => {
            let handler = async move |batch, out| handler(batch, out).await;
            node.consume_batches("meter", filters, options.batch(limit), handler)
                .await
        }
        None => {
            let handler = async move |message, out| handler(vec![message], out).await;
            node.consume_with("meter", filters, options, handler).await
        }
    }
}

async fn handle(
    batch: Vec<Message>,
    out: Output,
    name: String,
    consumer: Consumer,
    around: Surroundings,
) -> Result<(), Error> {
    let _working = around.recorder.working(&name);
    let readings: Vec<Reading> = batch
        .iter()
        .filter_map(|it| Reading::parse(&it.text()))
        .collect();
    let numbers: Vec<u64> = readings.iter().map(|it| it.number).collect();
    around.recorder.record(Fact::Received(numbers.clone()));
    if consumer.call > 0 {
        sleep(Duration::from_millis(consumer.call)).await;
    }
    if readings.iter().any(|it| it.kind == Kind::Crashes) {
        let _ = around.exits.send(name);
        return std::future::pending().await;
    }
    if readings.iter().any(|it| it.kind == Kind::Fails) {
        return Err("not a reading".into());
    }
    if around.has_outage.load(Ordering::Relaxed) {
        let cause = "the database is down";
        return Err(match consumer.says_not_now {
            true => out.not_now(cause).into(),
            false => cause.into(),
        });
    }
    if let Some(keys) = consumer.count {
        count(&readings, keys, &out).await?;
    }
    around.recorder.record(Fact::Handled(numbers));
    Ok(())
}

async fn count(readings: &[Reading], keys: Count, out: &Output) -> raft_over_mqtt::Result<()> {
    let mut sums = BTreeMap::<u64, i64>::new();
    for reading in readings {
        let device = reading.number % DEVICES;
        let counter = if keys == Count::PerDevice { device } else { 0 };
        *sums.entry(counter).or_default() += 1;
        if keys == Count::WithStates {
            out.kv()
                .put(format!("state/{device}"), vec![0; 1_000])
                .await?;
        }
    }
    for (counter, sum) in sums {
        out.kv().add(format!("{COUNTERS}{counter}"), sum).await?;
    }
    Ok(())
}
