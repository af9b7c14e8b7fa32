//! How long it takes until another node leads.
//!
//! All voters are processes. A round of kills:
//!
//! ```text
//! kill -9 of the leader ──► its will arrives here             floor: what the broker takes
//!   │                  ├──► another node leads                elected
//!   │                  ├──► a put that was begun right then   first commit
//!   │                  └──► is_leader() on another node       exclusive: after the dead one's lease
//!   ▼ the dead node starts again, and all follow: the next round
//! ```
//!
//! A transfer counts from its request, a stop from SIGTERM; the gap lies between the two claims.

use std::time::{Duration, Instant};

use daemon::exit::Failure;
use doctor::Probe;
use raft_over_mqtt::Client;

use super::report::{What, floor, ours};
use super::stage::{DEADLINE, Stage};
use crate::local::News;

const ECHO: What = floor("round_trip", "publish there and back");
const WILL: What = floor("will", "kill -9 until the will arrives");
const ELECTED: What = ours("elected", "kill -9 until another node leads");
const COMMIT: What = ours("first_commit", "kill -9 until the first commit");
const EXCLUSIVE: What = ours("exclusive", "kill -9 until exclusive");
const TRANSFER: What = ours("transfer", "transfer until exclusive");
const GAP: What = ours("transfer_gap", "of it without an exclusive leader");
const STOP: What = ours("stop", "SIGTERM until exclusive");
const STOP_GAP: What = ours("stop_gap", "of it without an exclusive leader");

/// The times between kills are spread over most of a heartbeat interval, so that no phase of it is favoured.
const SPREAD_MS: u32 = 300;

/// How often the round trip is taken in each round.
const ECHOES: usize = 20;

/// How often the picture is drawn.
const FRAME: Duration = Duration::from_millis(100);

pub(super) async fn measure(
    stage: &mut Stage,
    kills: u32,
    transfers: u32,
    stops: u32,
) -> Result<(), Failure> {
    let mut floor = stage.floor().await?;
    let mut statuses = stage.probe(&["nodes/+/status"]).await?;
    stage.step("the cluster is formed");
    stage.start_processes(0)?;
    settled(stage).await?;
    let writer = stage.client().await?;
    for round in 1..=kills {
        stage.step(format!("kill {round} of {kills}"));
        for _ in 0..ECHOES {
            let time = floor.echo(&b"echo"[..].into()).await?;
            stage.timed(ECHO, time);
        }
        writer.kv().put("before", "kill").await?;
        let pause = (round - 1) * 37 % SPREAD_MS;
        tokio::time::sleep(Duration::from_millis(pause.into())).await;
        let leader = settled(stage).await?;
        kill(stage, leader, &writer, &mut statuses).await?;
    }
    for round in 1..=transfers {
        stage.step(format!("transfer {round} of {transfers}"));
        let leader = settled(stage).await?;
        hand_over(stage, leader, &writer).await?;
    }
    for round in 1..=stops {
        stage.step(format!("stop {round} of {stops}"));
        let leader = settled(stage).await?;
        stop(stage, leader).await?;
    }
    Ok(())
}

/// The leader dies, another node takes over, and the dead one starts again.
async fn kill(
    stage: &mut Stage,
    victim: usize,
    writer: &Client,
    statuses: &mut Probe,
) -> Result<(), Failure> {
    // Now the writer knows the leader, as one that was at work would.
    writer.kv().put("before", "kill").await?;
    while let Ok(earlier) = tokio::time::timeout(Duration::ZERO, statuses.next()).await {
        earlier?;
    }
    let status = format!("/nodes/{}/status", stage.nodes[victim].name);
    let since = Instant::now();
    stage.nodes[victim].kill();
    let first_commit = async {
        writer.kv().put("after", "kill").await?;
        Ok(since.elapsed())
    };
    let will = async {
        let deadline = tokio::time::Instant::now() + DEADLINE;
        loop {
            let message = tokio::time::timeout_at(deadline, statuses.next()).await;
            let message = message.map_err(|_| raft_over_mqtt::Error::TimedOut(DEADLINE))??;
            if message.topic.ends_with(&status) && says_offline(&message.payload) {
                return Ok(since.elapsed());
            }
        }
    };
    let claims = claimed(stage, victim);
    let (first_commit, will, claims) = tokio::try_join!(first_commit, will, claims)?;
    stage.timed(WILL, will);
    stage.timed(ELECTED, claims.elected - since);
    stage.timed(COMMIT, first_commit);
    stage.timed(EXCLUSIVE, claims.begun - since);
    stage.nodes[victim].start(&stage.reporter)
}

/// The leader is asked to let another one lead.
async fn hand_over(stage: &mut Stage, leader: usize, writer: &Client) -> Result<(), Failure> {
    let to = (leader + 1) % stage.nodes.len();
    let to = stage.nodes[to].name.clone();
    let since = Instant::now();
    let transferred = async { Ok(writer.admin().transfer(Some(&to)).await?) };
    let (_, claims) = tokio::try_join!(transferred, claimed(stage, leader))?;
    claims.report(stage, since, TRANSFER, GAP);
    Ok(())
}

/// The leader gets SIGTERM, hands over, ends, and starts again.
async fn stop(stage: &mut Stage, leader: usize) -> Result<(), Failure> {
    let since = Instant::now();
    stage.nodes[leader].terminate();
    let claims = claimed(stage, leader).await?;
    claims.report(stage, since, STOP, STOP_GAP);
    let ended = tokio::time::timeout(DEADLINE, stage.nodes[leader].ended()).await;
    ended.map_err(|_| stage.no_cluster("the old leader did not end"))?;
    stage.nodes[leader].start(&stage.reporter)
}

/// The moments of a change of leader.
struct Claims {
    /// The old leader gave up its claim, if it said so.
    ended: Option<Instant>,
    /// Another node won the election.
    elected: Instant,
    /// Another node's claim began.
    begun: Instant,
}

impl Claims {
    /// Adds the whole time of a hand-over, and its gap without an exclusive leader.
    fn report(&self, stage: &mut Stage, since: Instant, whole: What, gap: What) {
        stage.timed(whole, self.begun - since);
        if let Some(ended) = self.ended {
            stage.timed(gap, self.begun.saturating_duration_since(ended));
        }
    }
}

/// Waits until another node than `old` is the only leader for certain.
async fn claimed(stage: &mut Stage, old: usize) -> Result<Claims, Failure> {
    let deadline = Instant::now() + DEADLINE;
    let (mut ended, mut elected) = (None, None);
    while Instant::now() < deadline {
        let Some((node, at)) = turn(stage).await? else {
            continue;
        };
        if node != old && stage.nodes[node].leads() {
            elected = elected.or(Some(at));
        }
        match stage.nodes[node].is_leader() {
            true if node != old => {
                let (elected, begun) = (elected.unwrap_or(at), at);
                return Ok(Claims {
                    ended,
                    elected,
                    begun,
                });
            }
            false if node == old => ended = ended.or(Some(at)),
            _ => {}
        }
    }
    Err(stage.no_cluster("no new leader"))
}

/// Waits until one node is the only leader for certain and all others follow; returns that node.
async fn settled(stage: &mut Stage) -> Result<usize, Failure> {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        let leader = stage.nodes.iter().position(|node| node.is_leader());
        let term = |node: usize| stage.nodes[node].term();
        let agree = |leader: usize| {
            let mut nodes = stage.nodes.iter();
            nodes.all(|node| node.follows() && node.term() == term(leader))
        };
        if let Some(leader) = leader.filter(|leader| agree(*leader)) {
            return Ok(leader);
        }
        turn(stage).await?;
    }
    Err(stage.no_cluster("not all voters follow a leader"))
}

/// Takes the next news, and returns its node and time of arrival. Draws in between.
async fn turn(stage: &mut Stage) -> Result<Option<(usize, Instant)>, Failure> {
    let news = tokio::time::timeout(FRAME, stage.news.recv()).await;
    stage.view.draw(&stage.report);
    match news {
        Ok(Some(News::Status {
            node,
            launch,
            status,
            at,
        })) => {
            stage.nodes[node].take_status(launch, status);
            Ok(Some((node, at)))
        }
        Ok(Some(News::Ended { node, launch, at })) => {
            // It is started again when the round is over.
            stage.nodes[node].take_end(launch, at + DEADLINE).await?;
            Ok(None)
        }
        Ok(Some(News::Committed { .. }) | None) | Err(_) => Ok(None),
    }
}

/// Whether a status says that its node is gone.
pub(super) fn says_offline(status: &[u8]) -> bool {
    let word = b"\"offline\"";
    status.windows(word.len()).any(|part| part == word)
}
