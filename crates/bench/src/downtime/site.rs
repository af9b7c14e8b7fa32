//! A broker and the processes that use it, each through a link of its own, and the times at which they have worked.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;
use serde::Deserialize;
use serde_json::json;
use testkit::{Broker, Cable, Process, SlowPath, TempDir};
use tokio::runtime::Handle;

use super::worker::now;

/// For how many seconds the work must run before a site counts as settled. A fault can take a whole lease to stop it.
const STEADY: f64 = 7.0;
const DEADLINE: f64 = 90.0;
const POLL: Duration = Duration::from_millis(100);

const NODE_PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packages/node");

pub(super) struct Site {
    /// All processes so far, including those that have ended.
    nodes: Vec<Node>,
    pub(super) broker: Broker,
    round_trip: Duration,
    /// The folder of node-raft-over-mqtt 1.2.1, if the nodes run that.
    old_package: Option<PathBuf>,
    /// The working directory of the processes.
    dir: PathBuf,
    home: TempDir,
    relays: Handle,
}

struct Node {
    name: String,
    process: Process,
    cable: Cable,
    ended_at: Option<f64>,
}

#[derive(Deserialize)]
struct Line {
    /// In milliseconds.
    at: f64,
    works: Option<bool>,
    members: Option<usize>,
    lease: Option<f64>,
}

impl Site {
    pub(super) fn new(
        parent: &Path,
        relays: &Handle,
        round_trip: Duration,
        old_package: Option<&Path>,
    ) -> Site {
        let (home, port) = (TempDir::new_in(parent).unwrap(), testkit::free_port());
        let mut settings =
            format!("listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\n");
        let mut dir = home.path().to_owned();
        if old_package.is_some() {
            dir = rsa_certificates(home.path());
            let at = dir.display();
            // Mosquitto would otherwise give up root, and with it the right to read these files.
            settings += &format!(
                "user root\ncafile {at}/authority.pem\ncertfile {at}/broker.pem\nkeyfile {at}/broker.key\n"
            );
        }
        Site {
            nodes: Vec::new(),
            broker: Broker::mosquitto(port, &settings),
            round_trip,
            old_package: old_package.map(Path::to_owned),
            dir,
            home,
            relays: relays.clone(),
        }
    }

    /// Starts a node with a new name, and therefore with an empty directory.
    pub(super) fn add(&mut self) {
        self.start(format!("gw-{}", self.nodes.len() + 1));
    }

    /// Starts a node that has ended again, with its name and its directory.
    pub(super) fn restart(&mut self, node: usize) {
        self.start(self.nodes[node].name.clone());
    }

    fn start(&mut self, name: String) {
        let port = match self.round_trip {
            Duration::ZERO => self.broker.port(),
            time => SlowPath::to(self.broker.port(), time / 2).port(),
        };
        let cable = self.relays.block_on(Cable::to(port));
        let (url, mut command) = (cable.url(), Command::new(std::env::current_exe().unwrap()));
        command.args(["worker", &url, &name]);
        if let Some(folder) = &self.old_package {
            let port: u16 = url.rsplit(':').next().unwrap().parse().unwrap();
            command = Command::new("node");
            command.arg(format!("{NODE_PACKAGE}/bench-worker.js"));
            command.arg(json!({ "folder": folder, "port": port, "name": name }).to_string());
        }
        command.env("XDG_STATE_HOME", self.home.path());
        let process = Process::start_with(command, |it| {
            it.current_dir(&self.dir).stdin(Stdio::piped())
        });
        writeln!(process.child.stdin.as_ref().unwrap(), "start").unwrap();
        self.nodes.push(Node {
            name,
            process,
            cable,
            ended_at: None,
        });
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.nodes[node].ended_at = Some(now());
        self.nodes[node].process.kill();
    }

    /// Kills a node so that the broker does not notice.
    pub(super) fn cut_power(&mut self, node: usize) {
        self.nodes[node].cable.cut();
        self.kill(node);
    }

    pub(super) fn terminate(&mut self, node: usize) {
        self.nodes[node].process.expect_exit_on(Signal::TERM, 0);
        self.nodes[node].ended_at = Some(now());
    }

    pub(super) fn reset_connection(&self, node: usize) {
        self.nodes[node].cable.resets.send_replace(());
    }

    pub(super) fn running(&self) -> Vec<usize> {
        Vec::from_iter((0..self.nodes.len()).filter(|it| self.nodes[*it].ended_at.is_none()))
    }

    pub(super) fn leader(&self) -> usize {
        let works = |it: &usize| self.nodes[*it].works_since().is_some();
        self.running().into_iter().find(works).expect("a leader")
    }

    pub(super) fn standbys(&self) -> Vec<usize> {
        let leader = self.leader();
        Vec::from_iter(self.running().into_iter().filter(|it| *it != leader))
    }

    /// The leader's lease in seconds, or 0 if no node has one.
    pub(super) fn lease(&self) -> f64 {
        let leaders = self.nodes.iter().filter(|it| it.works_since().is_some());
        let mut leases = leaders.flat_map(Node::lines).filter_map(|it| it.lease);
        leases.next_back().unwrap_or(0.0)
    }

    /// Waits until the nodes know each other, and one of them has worked for a while from now on.
    pub(super) fn settle(&self) {
        let (begun, running) = (now(), self.running());
        loop {
            sleep(POLL);
            let mut nodes = running.iter().map(|it| &self.nodes[*it]);
            let since = nodes.clone().find_map(Node::works_since);
            let knows_all = |node: &Node| {
                let members = node.lines().into_iter().rev().find_map(|it| it.members);
                members >= Some(running.len().min(3))
            };
            if since.is_some_and(|it| now() > it.max(begun) + STEADY) && nodes.all(knows_all) {
                return;
            }
            let logs = || String::from_iter(self.nodes.iter().map(|it| it.process.log()));
            assert!(now() < begun + DEADLINE, "it does not settle:\n{}", logs());
        }
    }

    /// Returns the seconds since `begun` in which the number of working nodes has satisfied `counts`.
    pub(super) fn time_with(&self, begun: f64, counts: fn(i32) -> bool) -> f64 {
        let mut changes = Vec::from_iter(self.nodes.iter().flat_map(Node::changes));
        changes.push((now(), 0));
        changes.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (mut workers, mut last, mut total) = (0, begun, 0.0);
        for (at, change) in changes {
            if counts(workers) {
                total += (at - last).max(0.0);
            }
            (workers, last) = (workers + change, at.max(begun));
        }
        total
    }
}

impl Node {
    fn lines(&self) -> Vec<Line> {
        let output = self.process.stdout();
        Vec::from_iter(output.lines().flat_map(serde_json::from_str))
    }

    /// Returns 1 for each time at which it began to work, and -1 for each at which it stopped.
    fn changes(&self) -> Vec<(f64, i32)> {
        let change = |it: Line| Some((it.at / 1e3, if it.works? { 1 } else { -1 }));
        let mut changes = Vec::from_iter(self.lines().into_iter().filter_map(change));
        if let Some((since, 1)) = changes.last().copied() {
            changes.extend(self.ended_at.map(|at| (at.max(since), -1)));
        }
        changes
    }

    fn works_since(&self) -> Option<f64> {
        let (since, change) = self.changes().pop()?;
        (change == 1).then_some(since)
    }
}

/// Creates the only kind of certificates that version 1.2.1 reads, and returns their folder.
fn rsa_certificates(parent: &Path) -> PathBuf {
    let script = "require('./test/support.js').certificates('plant', ['rsa:2048'])";
    let mut node = Command::new("node");
    node.args(["-p", script]).current_dir(NODE_PACKAGE);
    let output = node.env("TMPDIR", parent).output().expect("Node.js");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().into()
}
