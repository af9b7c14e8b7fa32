//! A replicated job queue: your own state machine, which survives the loss of a node.
//!
//! Run it with `cargo run -p raft-over-mqtt --example state_machine`. In a crate of your own, it needs `tokio`, `serde`
//! with the feature `derive`, and `raft-over-mqtt` with the feature `testing`, which provides the three nodes.

use std::collections::{BTreeMap, VecDeque};

use raft_over_mqtt::Result;
use raft_over_mqtt::state_machine::{Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Jobs {
    waiting: VecDeque<String>,
    /// Each worker's current job.
    running: BTreeMap<String, String>,
    done: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add {
        job: String,
    },
    Take {
        worker: String,
    },
    Finish {
        worker: String,
    },
    /// Puts the job of a failed worker back.
    Requeue {
        worker: String,
    },
}

impl StateMachine for Jobs {
    type Command = Command;
    /// The job that the command affected.
    type Output = Option<String>;

    fn apply(&mut self, command: Command) -> Option<String> {
        match command {
            Command::Add { job } => {
                self.waiting.push_back(job.clone());
                Some(job)
            }
            Command::Take { worker } => {
                // A worker that asks again, for example after a timeout, gets the same job.
                if !self.running.contains_key(&worker) {
                    let job = self.waiting.pop_front()?;
                    self.running.insert(worker.clone(), job);
                }
                self.running.get(&worker).cloned()
            }
            Command::Finish { worker } => {
                let job = self.running.remove(&worker)?;
                self.done += 1;
                Some(job)
            }
            Command::Requeue { worker } => {
                let job = self.running.remove(&worker)?;
                self.waiting.push_front(job.clone());
                Some(job)
            }
        }
    }
}

/// Takes and finishes jobs for as long as the node runs.
async fn work(jobs: Replicated<Jobs>, name: &str) -> Result<()> {
    loop {
        jobs.wait_for(|jobs| !jobs.waiting.is_empty()).await?;
        // Another worker may be faster.
        if let Some(job) = jobs
            .submit(Command::Take {
                worker: name.into(),
            })
            .await?
        {
            println!("{name} does {job}");
            jobs.submit(Command::Finish {
                worker: name.into(),
            })
            .await?;
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    // In production, each machine starts one `RaftNode` and opens the state machine with its `kv()`.
    let mut cluster = TestCluster::start(["gw-1", "gw-2", "gw-3"]).await;
    let first = Replicated::<Jobs>::open(&cluster.node("gw-1").kv(), "jobs").await?;
    let second = Replicated::<Jobs>::open(&cluster.node("gw-2").kv(), "jobs").await?;

    for job in ["backup", "report", "cleanup"] {
        first.submit(Command::Add { job: job.into() }).await?;
    }
    if let Some(job) = first
        .submit(Command::Take {
            worker: "gw-1".into(),
        })
        .await?
    {
        println!("gw-1 takes {job}, and crashes");
    }
    cluster.kill("gw-1");

    second
        .submit(Command::Requeue {
            worker: "gw-1".into(),
        })
        .await?;
    tokio::select! {
        failed = work(second.clone(), "gw-2") => failed?,
        all_done = second.wait_for(|jobs| jobs.done == 3) => all_done?,
    }

    let restarted = Replicated::<Jobs>::open(&cluster.restart("gw-1").await.kv(), "jobs").await?;
    let done = restarted.read(|jobs| jobs.done).await?;
    println!("gw-1 is back, and sees {done} jobs done");
    Ok(())
}
