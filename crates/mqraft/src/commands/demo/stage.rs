//! The demo's broker and machines, and what they report.
//!
//! ```text
//!          ┌ broker (embedded) ◄── MQTT ──► `mqraft node` gw-1 ┐
//!  Stage ──┤          ▲                     `mqraft node` gw-2 ├─ stdout: a line per change
//!    ▲     └ writer ──┘                     `mqraft node` gw-3 ┘         │
//!    │         │ first commit                                            │ exclusive leader
//!    └─────────┴──────────────────────── News ◄──────────────────────────┘
//! ```
//!
//! The nodes are processes like any other node, with data directories of their own, and die by
//! SIGKILL. Both figures count from just before the kill. *First commit*: a write that was begun
//! right after the kill is acknowledged; its client had to find the successor by itself.
//! *Exclusive leader*: another node's `is_leader` is true; it waits out the dead leader's lease.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daemon::exit::{Exit, Failure};
use raft_over_mqtt::broker::EmbeddedBroker;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::presence::AgreedMembers;
use raft_over_mqtt::{Client, Mqtt};
use rustix::process::{Pid, test_kill_process};
use tempfile::TempDir;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc, watch};

use super::args::DemoArgs;
use super::cable::Cable;
use super::counter::Counter;
use super::sensor::{self, Readings};
use super::view::View;
use crate::local::{Cluster, News, Node, kill_all};
use crate::output::Format;

/// How long a first leader, a takeover or a return may take before the demo has failed, beside two election timeouts.
const DEADLINE: Duration = Duration::from_secs(30);

/// How long a killed node stays away, so that one can see the others do without it.
const AWAY: Duration = Duration::from_secs(2);

/// How often the demo writes, so that there is something to see.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// How often the table is drawn.
const FRAME: Duration = Duration::from_millis(100);

/// A better metric takes the lead sooner than by default, to keep the demo short.
const NODE_FLAGS: [&str; 4] = [
    "--forward-readings",
    "--insecure",
    "--transfer-after=1s",
    "--transfer-tenure=500ms",
];

fn failure(what: &str, error: &std::io::Error) -> Failure {
    Failure::new(Exit::Disk, format!("cannot {what}: {error}"))
}

fn cluster(broker: &EmbeddedBroker, args: &DemoArgs) -> Cluster {
    Cluster {
        broker: vec![("MQRAFT_BROKER", broker.url().into())],
        name: "demo".to_owned(),
        voters: (1..=args.nodes)
            .map(|number| format!("gw-{number}"))
            .collect(),
        timing: args.timing,
        flags: NODE_FLAGS.map(Into::into).to_vec(),
        reports: true,
    }
}

/// Everything that the demo consists of.
pub(super) struct Stage {
    view: View,
    nodes: Vec<Node>,
    cables: Vec<Cable>,
    /// The machine that is cut off, since when, and the process of the service there, until that has ended.
    cut_off: Option<(usize, Instant, Pid)>,
    writer: Arc<Mutex<Kv>>,
    client: raft_over_mqtt::Cluster,
    counter: Counter,
    /// The names of the nodes that the cluster agrees are online.
    online: watch::Receiver<Vec<String>>,
    deadline: Duration,
    /// Longer than the lease: a node that took the lead back sooner would delay the takeover that is measured.
    away: Duration,
    takeover: Option<Takeover>,
    takeovers: u32,
    news: mpsc::UnboundedReceiver<News>,
    reporter: mpsc::UnboundedSender<News>,
    broker: EmbeddedBroker,
    /// Removed with everything in it when the stage goes.
    _dir: TempDir,
}

/// A leader died; what has come of it so far.
struct Takeover {
    number: u32,
    /// The term of the leader that died.
    term: u64,
    since: Instant,
    first_commit: Option<Duration>,
    exclusive_leader: Option<Duration>,
}

impl Takeover {
    fn figures(&self) -> Option<(Duration, Duration)> {
        self.first_commit.zip(self.exclusive_leader)
    }
}

impl Stage {
    /// Starts the broker, the nodes and the writer.
    pub(super) async fn set(args: &DemoArgs, format: Format) -> Result<Stage, Failure> {
        let dir = tempfile::Builder::new().prefix("mqraft-demo-").tempdir();
        let dir = dir.map_err(|error| failure("make a directory for the nodes", &error))?;
        let broker = EmbeddedBroker::start()
            .await
            .map_err(|error| Failure::new(Exit::Broker, error.to_string()))?;
        let cluster = Arc::new(cluster(&broker, args));
        let view = View::new(format, &broker.url(), &cluster.name);
        let (reporter, news) = mpsc::unbounded_channel();
        let (mut nodes, mut cables) = (Vec::new(), Vec::new());
        for at in 0..usize::from(args.nodes) {
            let mut node = Node::new(Arc::clone(&cluster), at, dir.path());
            let cable = Cable::to_port(broker.port()).await;
            let cable = cable.map_err(|error| failure("listen on loopback", &error))?;
            node.own_broker = Some(cable.url());
            node.start(&reporter)?;
            cables.push(cable);
            nodes.push(node);
        }
        let mqtt = Mqtt::new(&broker.url())?;
        let client = Client::connect(mqtt, "raft", &cluster.name, None, DEADLINE).await?;
        let writer = Arc::new(Mutex::new(client.kv()));
        tokio::spawn(write_all_the_time(Arc::clone(&writer)));
        let (presence, online) = watch::channel(Vec::new());
        tokio::spawn(follow_presence(client.kv(), presence));
        let election_timeout = args
            .timing
            .election_timeout
            .map_or(Duration::ZERO, |span| span.0);
        Ok(Stage {
            view,
            nodes,
            cables,
            cut_off: None,
            writer,
            client: client.into(),
            counter: Counter::new(cluster, dir.path()),
            online,
            away: AWAY.saturating_add(election_timeout),
            deadline: DEADLINE.saturating_add(election_timeout.saturating_mul(2)),
            takeover: None,
            takeovers: 0,
            news,
            reporter,
            broker,
            _dir: dir,
        })
    }

    pub(super) fn heading(&mut self, heading: &str) {
        self.view.heading(heading);
    }

    pub(super) fn invite(&mut self) {
        self.view.invite(&self.nodes);
    }

    /// Waits until all nodes are online and the first, which has the best metric, leads.
    pub(super) async fn settle(&mut self) -> Result<(), Failure> {
        self.until("no leader was elected", |stage| stage.leader().is_some())
            .await?;
        self.until("not all nodes came online", |stage| {
            stage.online.borrow().len() == stage.nodes.len()
                && stage.nodes.iter().all(Node::follows)
        })
        .await?;
        self.until("the best metric did not get the lead", |stage| {
            stage.nodes[0].is_leader() && stage.nodes.iter().all(Node::follows)
        })
        .await?;
        self.view.snapshot(&self.nodes, &self.counter);
        Ok(())
    }

    /// Starts the sensor, and waits until the leader forwards its readings.
    pub(super) async fn start_sensor(&mut self) -> Result<watch::Receiver<Readings>, Failure> {
        let readings = sensor::start(self.client.messaging()).await?;
        self.until("no message was forwarded", |_| readings.borrow().sent > 0)
            .await?;
        self.view
            .say("a sensor publishes 50 QoS 0 messages a second for the leader");
        Ok(readings)
    }

    /// Waits until every reading so far was forwarded, and stops the sensor.
    pub(super) async fn count_readings(
        &mut self,
        readings: watch::Receiver<Readings>,
    ) -> Result<(), Failure> {
        let sent = readings.borrow().sent;
        let forwarded = || readings.borrow().forwarded.range(1..=sent).count();
        self.until("not all messages were forwarded", |_| forwarded() == sent)
            .await?;
        self.view.say(&format!(
            "{} of {sent} messages were forwarded: the kill lost none",
            forwarded()
        ));
        Ok(())
    }

    /// Starts the service, and waits until the cluster's copy of its file has reached `count`.
    pub(super) async fn start_counter(&mut self, count: u64) -> Result<(), Failure> {
        self.counter.enable();
        self.until("the service did not count", |stage| {
            stage.counter.counted_here() >= count
        })
        .await?;
        let since = Instant::now();
        while self.counter.stored(&self.client).await < Some(count) {
            self.check_deadline(since, "the service's file was not copied")?;
            self.watch(FRAME).await?;
        }
        Ok(())
    }

    /// The machine of the service dies, and another one counts on so many `times`.
    pub(super) async fn kill_counter(&mut self, times: u64) -> Result<(), Failure> {
        let Some(victim) = self.counter.machine() else {
            return Ok(());
        };
        self.nodes[victim].kill();
        self.until("the service did not move", |stage| {
            stage.counter.machine() != Some(victim) && stage.counter.counted_here() >= times
        })
        .await
    }

    /// Disconnects the active machine, and waits until its successor has incremented the counter `times` times.
    pub(super) async fn cut_counter_off(&mut self, times: u64) -> Result<(), Failure> {
        let Some((victim, script)) = self.counter.machine().zip(self.counter.script()) else {
            return Ok(());
        };
        let name = self.nodes[victim].name.clone();
        self.cables[victim].set_cut(true);
        self.cut_off = Some((victim, Instant::now(), script));
        self.view.say(&format!(
            "{name} is cut off: it keeps running, but its file is no longer copied"
        ));
        self.until("the service did not move", |stage| {
            stage.counter.machine() != Some(victim) && stage.counter.counted_here() >= times
        })
        .await?;
        self.until("the machine that is cut off stayed online", |stage| {
            !stage.online.borrow().contains(&name)
        })
        .await?;
        self.cables[victim].set_cut(false);
        self.view
            .say(&format!("{name} is connected again, and stands by"));
        Ok(())
    }

    /// Tells when the service's process on the machine that is cut off has gone.
    fn look_for_stop(&mut self) {
        let has_ended = |(_, _, script): &mut (_, _, Pid)| test_kill_process(*script).is_err();
        if let Some((machine, since, _)) = self.cut_off.take_if(has_ended) {
            let (name, seconds) = (&self.nodes[machine].name, since.elapsed().as_secs_f64());
            self.view.say(&format!(
                "{name} has stopped the service by itself, {seconds:.1} s after the cut"
            ));
        }
    }

    /// The leader dies, and another node takes over.
    pub(super) async fn kill_leader(&mut self) -> Result<(), Failure> {
        // While the writer is locked, no write is under way that the old leader could answer.
        let writer = Arc::clone(&self.writer).lock_owned().await;
        self.until("no leader", |stage| stage.leader().is_some())
            .await?;
        let Some(victim) = self.leader() else {
            return Ok(());
        };
        let since = Instant::now();
        self.nodes[victim].kill();
        self.begin_takeover(self.nodes[victim].term(), since, async { writer });
        self.until("no new leader", |stage| stage.figures().is_some())
            .await
    }

    fn begin_takeover(
        &mut self,
        term: u64,
        since: Instant,
        writer: impl Future<Output = OwnedMutexGuard<Kv>> + Send + 'static,
    ) {
        self.takeovers += 1;
        let number = self.takeovers;
        self.takeover = Some(Takeover {
            number,
            term,
            since,
            first_commit: None,
            exclusive_leader: None,
        });
        let reporter = self.reporter.clone();
        tokio::spawn(async move {
            if writer
                .await
                .put("demo/takeover", number.to_string())
                .await
                .is_ok()
            {
                let at = Instant::now();
                let _ = reporter.send(News::Committed { number, at });
            }
        });
    }

    fn figures(&self) -> Option<(Duration, Duration)> {
        self.takeover.as_ref().and_then(Takeover::figures)
    }

    /// The node that says it leads the newest term.
    fn leader(&self) -> Option<usize> {
        let leading = (0..self.nodes.len()).filter(|at| self.nodes[*at].leads());
        leading.max_by_key(|at| self.nodes[*at].term())
    }

    // Time passes.

    /// Lets things happen until `condition` holds.
    async fn until(
        &mut self,
        otherwise: &str,
        condition: impl Fn(&Stage) -> bool,
    ) -> Result<(), Failure> {
        let since = Instant::now();
        while !condition(self) {
            self.check_deadline(since, otherwise)?;
            self.turn().await?;
        }
        Ok(())
    }

    fn check_deadline(&self, since: Instant, otherwise: &str) -> Result<(), Failure> {
        if since.elapsed() < self.deadline {
            return Ok(());
        }
        let message = format!("{otherwise} within {:?}", self.deadline);
        Err(Failure::new(Exit::NoAnswer, message))
    }

    /// Lets things happen for so long.
    pub(super) async fn watch(&mut self, time: Duration) -> Result<(), Failure> {
        let since = Instant::now();
        while since.elapsed() < time {
            self.turn().await?;
        }
        Ok(())
    }

    /// Takes the next news, or what there is by the next frame.
    pub(super) async fn turn(&mut self) -> Result<(), Failure> {
        tokio::select! {
            Some(news) = self.news.recv() => self.take(news).await?,
            Some(report) = self.counter.next_report() => {
                self.look_for_stop();
                if let Some(count) = self.counter.take(report).await? {
                    self.view.count(&self.nodes[count.machine].name, count);
                }
            }
            Ok(()) = self.online.changed() => self.view.online(&self.online.borrow()),
            () = tokio::time::sleep(FRAME) => {}
        }
        self.look_for_stop();
        for node in &mut self.nodes {
            if node.start_if_due(&self.reporter)? {
                self.view.say(&format!("{} starts again", node.name));
            }
        }
        self.counter.follow(&self.nodes)?;
        self.view.draw(&self.nodes, &self.counter);
        self.view.check()
    }

    async fn take(&mut self, news: News) -> Result<(), Failure> {
        match news {
            News::Status {
                node,
                launch,
                status,
                at,
            } => {
                if let Some(change) = self.nodes[node].take_status(launch, status) {
                    self.view.say(&change);
                }
                self.look_for_exclusive_leader(node, at);
            }
            News::Ended { node, launch, at } => self.on_ended(node, launch, at).await?,
            News::Committed { number, at } => {
                if let Some(takeover) = self.takeover.as_mut().filter(|t| t.number == number) {
                    takeover.first_commit = Some(at - takeover.since);
                    self.show_figures();
                }
            }
        }
        Ok(())
    }

    fn look_for_exclusive_leader(&mut self, node: usize, at: Instant) {
        let (exclusive, term) = (self.nodes[node].is_leader(), self.nodes[node].term());
        let takeover = self
            .takeover
            .as_mut()
            .filter(|t| exclusive && t.term < term && t.exclusive_leader.is_none());
        if let Some(takeover) = takeover {
            takeover.exclusive_leader = Some(at - takeover.since);
            self.show_figures();
        }
    }

    fn show_figures(&mut self) {
        if let Some((first_commit, exclusive_leader)) = self.figures() {
            self.view.figures(first_commit, exclusive_leader);
        }
    }

    async fn on_ended(&mut self, node: usize, launch: u32, at: Instant) -> Result<(), Failure> {
        let (led, term) = (self.leader() == Some(node), self.nodes[node].term());
        let Some(how) = self.nodes[node].take_end(launch, at + self.away).await? else {
            return Ok(());
        };
        self.view.say(&how);
        let is_known = self.takeover.as_ref().is_some_and(|t| t.term == term);
        if led && !is_known {
            // Killed by another process: the end of its output shows it.
            let writer = Arc::clone(&self.writer).lock_owned();
            self.begin_takeover(term, at, writer);
        }
        Ok(())
    }

    /// Ends everything, and waits until it has ended.
    pub(super) async fn strike(mut self) {
        self.counter.end().await;
        kill_all(&mut self.nodes).await;
        self.broker.shutdown().await;
    }
}

async fn follow_presence(kv: Kv, online: watch::Sender<Vec<String>>) {
    loop {
        let Ok((members, mut changes)) = AgreedMembers::watch(&kv).await else {
            // The cluster has no leader at the moment.
            tokio::time::sleep(FRAME).await;
            continue;
        };
        let names: Vec<String> = members
            .nodes
            .iter()
            .map(|node| node.name.to_string())
            .collect();
        if *online.borrow() != names {
            online.send_replace(names);
        }
        let _ = changes.next().await;
    }
}

async fn write_all_the_time(writer: Arc<Mutex<Kv>>) {
    for number in 1..=u64::MAX {
        // A write that fails is tried again as the next one.
        let _ = writer
            .lock()
            .await
            .put("demo/counter", number.to_string())
            .await;
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
