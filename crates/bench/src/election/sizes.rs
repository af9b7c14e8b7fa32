//! Measures how the start, the idle traffic and a failover grow with the number of nodes that start at once.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use raft_over_mqtt::{ClusterKey, RaftNode};
use testkit::{Broker, PlainClient};

use crate::table::Table;

/// How long the nodes get to share out the votes, how much longer for each node that has yet to publish its role,
/// and how long their traffic is counted then.
const SETTLING: Duration = Duration::from_secs(15);
const SETTLING_EACH: Duration = Duration::from_millis(250);
const IDLE: Duration = Duration::from_secs(5);

const DEADLINE: Duration = Duration::from_mins(2);

/// Prints the medians of `rounds` rounds, for the rows whose name contains `only`.
pub(crate) fn print(rounds: usize, only: Option<&str>) {
    let mut table = Table::new(&["start s", "failover s", "idle publishes/s"]);
    for (kind, has_key, is_ranked) in [
        ("no key, equal metrics", false, false),
        ("no key, different metrics", false, true),
        ("a key, equal metrics", true, false),
        ("a key, different metrics", true, true),
    ] {
        for count in [3, 20, 200] {
            let name = format!("{count} nodes, {kind}");
            if only.is_none_or(|text| name.contains(text)) {
                let mut runs =
                    Vec::from_iter((0..rounds).map(|_| measure(count, has_key, is_ranked)));
                let medians = [0, 1, 2].map(|column| {
                    runs.sort_by(|a, b| a[column].total_cmp(&b[column]));
                    format!("{:.2}", runs[rounds / 2][column])
                });
                table.row(&name, medians.into());
            }
        }
    }
    table.print();
}

fn measure(count: usize, has_key: bool, is_ranked: bool) -> [f64; 3] {
    let (broker, home) = (Broker::start(), testkit::temp_dir());
    let (sender, lines) = channel();
    let spawn = |number: usize| {
        // The founder is the worst, so it has to hand over.
        let metric = if is_ranked { 10 * (count - number) } else { 10 };
        let mut node = Command::new(std::env::current_exe().unwrap())
            .args(["site-node", &broker.url(), &format!("gw-{number:03}")])
            .args([metric.to_string(), has_key.to_string()])
            .env("XDG_STATE_HOME", home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (output, sender) = (BufReader::new(node.stdout.take().unwrap()), sender.clone());
        let mut output = output.lines().map_while(Result::ok);
        std::thread::spawn(move || output.try_for_each(|line| sender.send((number, line))));
        node
    };
    let nodes = (0..count).map(spawn).collect();
    let mut site = Site {
        nodes,
        lines,
        leader: None,
        complete: BTreeSet::new(),
    };

    let begun = Instant::now();
    for node in &mut site.nodes {
        writeln!(node.stdin.as_mut().unwrap(), "{count}").unwrap();
    }
    site.wait_until(|site| site.leader.is_some() && site.complete.len() == count);
    let start = begun.elapsed();

    std::thread::sleep(SETTLING + SETTLING_EACH * count as u32);
    let mut listener = PlainClient::connect(&broker.url());
    listener.subscribe("#");
    std::thread::sleep(IDLE);
    let publishes = listener.messages().iter().filter(|it| !it.retain).count();
    drop(listener);

    site.wait_until(|site| !is_ranked || site.leader == Some(count - 1));
    let (killed_at, leader) = (Instant::now(), site.leader.take().unwrap());
    site.nodes[leader].kill().unwrap();
    site.wait_until(|site| site.leader.is_some());
    [
        start.as_secs_f64(),
        killed_at.elapsed().as_secs_f64(),
        publishes as f64 / IDLE.as_secs_f64(),
    ]
}

struct Site {
    nodes: Vec<Child>,
    lines: Receiver<(usize, String)>,
    /// The node that last began to lead.
    leader: Option<usize>,
    /// The nodes that count all others.
    complete: BTreeSet<usize>,
}

impl Site {
    /// Reads all that the nodes have printed, and then more until the condition holds.
    fn wait_until(&mut self, condition: impl Fn(&Site) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let (number, line) = match self.lines.try_recv() {
                Ok(line) => line,
                Err(_) if condition(self) => return,
                Err(_) => self.lines.recv_timeout(left).expect("the site settles"),
            };
            match line.as_str() {
                "leads" => self.leader = Some(number),
                "complete" => drop(self.complete.insert(number)),
                _ => drop(self.complete.remove(&number)),
            }
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(|node| drop(node.kill()));
        self.nodes.iter_mut().for_each(|node| drop(node.wait()));
    }
}

/// Runs one node. It starts when the size of the site arrives on stdin, and ends with stdin.
pub(crate) fn run_node(broker: &str, name: &str, metric: &str, has_key: bool) -> ! {
    let mut input = std::io::stdin().lines().map_while(Result::ok);
    let count: usize = input.next().unwrap().parse().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut builder = RaftNode::elect(broker, name)
        .unwrap()
        .metric(metric.parse().unwrap());
    if has_key {
        builder = builder.cluster_key(ClusterKey::from_bytes([7; 32]));
    }
    let node = runtime.block_on(builder.start()).unwrap();
    runtime.spawn(node.try_lead(async |_| {
        println!("leads");
        std::future::pending::<raft_over_mqtt::Result<()>>().await
    }));
    runtime.spawn(async move {
        let (mut changes, mut was_complete) = (node.presence_manager().changes(), false);
        while changes.next().await.is_some() {
            let is_complete = node.presence_manager().active_nodes_count() == count;
            if std::mem::replace(&mut was_complete, is_complete) != is_complete {
                println!(
                    "{}",
                    if is_complete {
                        "complete"
                    } else {
                        "incomplete"
                    }
                );
            }
        }
    });
    input.for_each(drop);
    std::process::exit(0);
}
