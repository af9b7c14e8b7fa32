//! A cluster of `mqraft node` processes with a cluster key, and the statuses that they report.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use raft_over_mqtt::{Client, ClusterKey, Mqtt};
use serde::Deserialize;

use super::process::{Process, clean_command, todays_program};
use super::usage::Usage;

/// The nodes of one cluster, killed on drop. A node's number is its place in `all`.
pub struct Nodes {
    /// The voters, then the observers.
    pub all: Vec<Node>,
    /// The build that is started.
    pub program: PathBuf,
    /// How clients reach the brokers.
    pub mqtt: Mqtt,
    /// The cluster key.
    pub key: ClusterKey,
    /// Whether nodes report each change of their status, which is a line for each write. [`Nodes::expect`] and
    /// [`Nodes::settled`] need that.
    pub reports: bool,
    dir: PathBuf,
    urls: Vec<String>,
    channel: (mpsc::Sender<Report>, mpsc::Receiver<Report>),
}

/// One node: how it is started, and its process.
#[derive(Default)]
pub struct Node {
    /// The node's name.
    pub id: String,
    /// The data directory.
    pub dir: PathBuf,
    /// The URLs of the brokers.
    pub urls: Vec<String>,
    /// Further flags of `mqraft node`.
    pub flags: Vec<String>,
    /// A command that starts the program, such as `ip netns exec NAME`.
    pub within: Vec<String>,
    process: Option<Process>,
    /// Counts the starts: the report of an earlier process is dropped.
    launch: u32,
    status: Status,
    earlier_logs: String,
}

/// Fields of a line of `mqraft node -o json`.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Status {
    leader: Option<String>,
    is_leader: bool,
    /// The last entry that the node has applied.
    #[serde(default)]
    pub applied_index: u64,
}

/// A status, as it arrived from a node.
#[derive(Debug)]
pub struct Report {
    /// The node's number.
    pub node: usize,
    /// The time of arrival.
    pub at: Instant,
    /// The status.
    pub status: Status,
    launch: u32,
}

impl Nodes {
    /// The cluster's name.
    pub const CLUSTER: &str = "bench";

    /// How long a cluster may take to settle or to answer.
    pub const PATIENCE: Duration = Duration::from_mins(1);

    /// Prepares the voters `gw-1`, `gw-2` and so on in `dir`; starts none. Their metrics are equal, so no leader hands
    /// over by itself.
    pub fn new(dir: &Path, voters: usize, urls: &[String]) -> Nodes {
        let each = urls.iter().map(|url| Mqtt::new(url).expect("a URL"));
        let mut nodes = Nodes {
            all: Vec::new(),
            program: todays_program().to_owned(),
            mqtt: each.reduce(Mqtt::and).expect("a broker"),
            key: raft_over_mqtt::generate_cluster_key().expect("a cluster key"),
            reports: true,
            dir: dir.to_owned(),
            urls: urls.to_vec(),
            channel: mpsc::channel(),
        };
        std::fs::write(nodes.key_file(), nodes.key.to_text()).expect("a key file");
        let ids: Vec<String> = (1..=voters).map(|n| format!("gw-{n}")).collect();
        for id in &ids {
            nodes.add(id).flags = vec!["--voters".to_owned(), ids.join(",")];
        }
        nodes
    }

    /// Adds a node that holds the state and has no vote.
    pub fn add(&mut self, id: &str) -> &mut Node {
        self.all.push(Node {
            id: id.to_owned(),
            dir: self.dir.join(id),
            urls: self.urls.clone(),
            ..Node::default()
        });
        self.all.last_mut().expect("the new node")
    }

    /// The file with the cluster key.
    pub fn key_file(&self) -> PathBuf {
        self.dir.join("cluster.key")
    }

    /// Connects a client with this request timeout. The future borrows nothing.
    pub fn client_with_timeout(&self, timeout: Duration) -> impl Future<Output = Client> + use<> {
        let (mqtt, key) = (self.mqtt.clone(), self.key.clone());
        async move {
            let client = Client::connect(mqtt, "raft", Nodes::CLUSTER, key, timeout);
            client.await.expect("a broker")
        }
    }

    /// Connects a client.
    pub async fn client(&self) -> Client {
        self.client_with_timeout(Nodes::PATIENCE).await
    }

    /// The resources of each node; all must run.
    pub fn usages(&self) -> Vec<Usage> {
        self.all.iter().map(Node::usage).collect()
    }

    /// The last lines of each node's log.
    pub fn logs(&self) -> String {
        let tail = |node: &Node| {
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(40)..].join("\n");
            format!("--- {}\n{last}\n", node.id)
        };
        self.all.iter().map(tail).collect()
    }

    /// Starts every node.
    pub fn start_all(&mut self) {
        (0..self.all.len()).for_each(|number| self.start(number));
    }

    /// Starts a node that does not run.
    pub fn start(&mut self, number: usize) {
        let (key_file, sender) = (self.key_file(), self.channel.0.clone());
        let node = &mut self.all[number];
        let within = node.within.iter().map(Path::new);
        let mut words = within.chain([self.program.as_path()]);
        let mut command = clean_command(words.next().expect("the program"));
        let output = if self.reports { "json" } else { "text" };
        command
            .args(words)
            .args(["node", "--output", output, "--cluster", Nodes::CLUSTER])
            .args(["--id", &node.id])
            .args(["--key-file".as_ref(), key_file.as_path()])
            .args(["--data-dir".as_ref(), node.dir.as_path()])
            .args(node.urls.iter().flat_map(|url| ["--broker", url]))
            .args(&node.flags);
        let mut process = Process::start_with(command, |command| command.stdout(Stdio::piped()));
        let stdout = BufReader::new(process.child.stdout.take().expect("a pipe"));
        node.process = Some(process);
        node.status = Status::default();
        node.launch += 1;
        let launch = node.launch;
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let (node, at) = (number, Instant::now());
                if let Ok(status) = serde_json::from_str(&line) {
                    let _ = sender.send(Report {
                        node,
                        at,
                        status,
                        launch,
                    });
                }
            }
        });
    }

    /// Sends SIGKILL to a running node, and waits for its end.
    pub fn kill(&mut self, number: usize) {
        let node = &mut self.all[number];
        let mut process = node.process.take().expect("it runs");
        process.kill();
        node.earlier_logs += &process.log();
    }

    /// Waits for the first report that is `wanted`.
    pub fn expect(&mut self, what: &str, mut wanted: impl FnMut(&Report) -> bool) -> Report {
        let deadline = Instant::now() + Nodes::PATIENCE;
        let found = std::iter::from_fn(|| self.next_report(deadline)).find(&mut wanted);
        found.unwrap_or_else(|| panic!("{what} within {:?}", Nodes::PATIENCE))
    }

    /// Waits until one node is the exclusive leader and all running nodes follow it; returns its number.
    pub fn settled(&mut self) -> usize {
        let deadline = Instant::now() + Nodes::PATIENCE;
        loop {
            let now = Instant::now();
            while self.next_report(now).is_some() {}
            let mut running = self.all.iter().filter(|node| node.process.is_some());
            if let Some(leader) = self.all.iter().position(|node| node.status.is_leader)
                && running.all(|node| node.status.leader.as_ref() == Some(&self.all[leader].id))
            {
                return leader;
            }
            let goes_on = now < deadline && self.next_report(deadline).is_some();
            assert!(goes_on, "the cluster does not settle:\n{}", self.logs());
        }
    }

    fn next_report(&mut self, deadline: Instant) -> Option<Report> {
        loop {
            let wait = deadline.saturating_duration_since(Instant::now());
            let report = self.channel.1.recv_timeout(wait).ok()?;
            let node = &mut self.all[report.node];
            if report.launch == node.launch {
                node.status = report.status.clone();
                return Some(report);
            }
        }
    }
}

impl Node {
    /// The process of a running node.
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("it runs")
    }

    /// The resources of a running node.
    pub fn usage(&self) -> Usage {
        Usage::of(self.process().child.id())
    }

    /// The log since the node's first start.
    pub fn log(&self) -> String {
        let current = self.process.as_ref().map(Process::log);
        self.earlier_logs.clone() + &current.unwrap_or_default()
    }
}
