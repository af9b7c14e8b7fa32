//! A cluster on real brokers, the faults that hit it, and the checks afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft_over_mqtt::Client;
use raft_over_mqtt::admin::NodeStatus;
use rustix::process::Signal;
use testkit::{Broker, Certificates, Nodes, PATIENCE, Rng, TempDir, runtime, wait_for};

/// How the nodes reach the broker.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transport {
    Plain,
    MutualTls,
    /// Two brokers at once, of which one may be gone at any time.
    TwoBrokers,
}

/// The fields are dropped in this order.
pub(crate) struct Cluster {
    pub(crate) nodes: Nodes,
    brokers: Vec<Broker>,
    _dir: TempDir,
}

impl Cluster {
    pub(crate) fn start(count: usize, transport: Transport) -> Cluster {
        let dir = testkit::temp_dir();
        let builder = || Broker::builder().persistence(true);
        let is_tls = matches!(transport, Transport::MutualTls);
        let certificates = is_tls.then(|| Certificates::generate(dir.path()));
        let brokers = match (transport, &certificates) {
            (_, Some(certificates)) => vec![builder().mutual_tls(certificates).start()],
            (Transport::TwoBrokers, _) => vec![builder().start(), builder().start()],
            _ => vec![builder().start()],
        };
        let url = if is_tls { Broker::tls_url } else { Broker::url };
        let urls: Vec<String> = brokers.iter().map(url).collect();
        let mut nodes = Nodes::new(dir.path(), count, &urls);
        nodes.reports = false;
        for (number, node) in nodes.all.iter_mut().enumerate() {
            node.flags.push(format!("--metric={number}"));
            if let Some(certificates) = &certificates {
                let own = certificates.client(&node.id);
                node.flags
                    .push(format!("--ca={}", certificates.ca.display()));
                node.flags
                    .push(format!("--cert={}", own.certificate.display()));
                node.flags.push(format!("--key={}", own.key.display()));
            }
        }
        if let Some(certificates) = &certificates {
            let (own, mqtt) = (certificates.client("client"), nodes.mqtt.clone());
            nodes.mqtt = mqtt.load_certificates(&certificates.ca, &own.certificate, &own.key);
        }
        nodes.start_all();
        Cluster {
            nodes,
            brokers,
            _dir: dir,
        }
    }

    // Faults. A pause leaves the fault in place: it is the stimulus, not a wait for its effect.

    /// Breaks one thing and heals it again; returns a description.
    pub(crate) fn break_something(&mut self, rng: &mut Rng) -> String {
        let any_node = rng.usize(..self.nodes.all.len());
        // Half of the faults hit the leader.
        let number = self.leader().filter(|_| rng.bool()).unwrap_or(any_node);
        let id = self.nodes.all[number].id.clone();
        let broker = rng.usize(..self.brokers.len());
        let pause = Duration::from_millis(rng.u64(..3_000));
        match rng.u8(..8) {
            0..=3 => {
                self.nodes.kill(number);
                std::thread::sleep(pause);
                self.nodes.start(number);
                format!("kill -9 {id}, back after {pause:?}")
            }
            4 | 5 => {
                let process = self.nodes.all[number].process();
                process.signal(Signal::STOP);
                std::thread::sleep(pause);
                process.signal(Signal::CONT);
                format!("SIGSTOP {id} for {pause:?}")
            }
            6 => {
                self.brokers[broker].kill();
                std::thread::sleep(pause / 4);
                self.brokers[broker].restart();
                format!("kill -9 of broker {broker}, back after {:?}", pause / 4)
            }
            _ => {
                self.brokers[broker].stop_signal();
                std::thread::sleep(pause);
                self.brokers[broker].cont();
                format!("SIGSTOP of broker {broker} for {pause:?}")
            }
        }
    }

    /// Kills a node, and starts it again without its data directory.
    pub(crate) fn wipe(&mut self, number: usize) {
        self.nodes.kill(number);
        std::fs::remove_dir_all(&self.nodes.all[number].dir).expect("a data directory");
        self.nodes.start(number);
    }

    // Checks.

    /// Fails the test with the nodes' logs, unless `holds`.
    #[track_caller]
    pub(crate) fn check(&self, holds: bool, message: &str) {
        assert!(holds, "{message}\n{}", self.nodes.logs());
    }

    /// The winner of the newest election, by the logs.
    pub(crate) fn leader(&self) -> Option<usize> {
        let (_, ids) = self.leaders_by_term().pop_last()?;
        self.nodes
            .all
            .iter()
            .position(|node| ids.contains(&node.id))
    }

    pub(crate) fn has_role(&self, number: usize, role: &str) -> bool {
        let (id, statuses) = (&self.nodes.all[number].id, self.statuses());
        statuses.iter().any(|s| s.node == *id && s.role == role)
    }

    /// Waits until a node answers that it leads, and has logged it.
    pub(crate) fn wait_for_leader(&self) -> bool {
        let leads = |number| self.has_role(number, "leader");
        wait_for(Nodes::PATIENCE, || self.leader().is_some_and(leads))
    }

    /// Asserts that all nodes come to apply the same entries.
    #[track_caller]
    pub(crate) fn expect_convergence(&self) {
        let mut applied = BTreeMap::new();
        let converged = wait_for(Nodes::PATIENCE, || {
            let state = |s: NodeStatus| (s.node, (s.applied_index, s.applied_digest));
            applied = self.statuses().into_iter().map(state).collect();
            let states: BTreeSet<_> = applied.values().collect();
            applied.len() == self.nodes.all.len() && states.len() == 1
        });
        self.check(converged, &format!("no convergence: {applied:?}"));
    }

    pub(crate) fn statuses(&self) -> Vec<NodeStatus> {
        let wait = Duration::from_millis(500);
        self.ask(async |client| client.statuses(wait).await.expect("a session"))
    }

    /// The values of `keys`, read linearizably.
    pub(crate) fn read(&self, keys: &[String]) -> Vec<Option<Vec<u8>>> {
        self.ask(async |client| {
            let mut values = Vec::new();
            for key in keys {
                let reading = client.kv().read(key.clone()).await.expect("a read");
                values.push(reading.value.map(|value| value.0.to_vec()));
            }
            values
        })
    }

    /// Sends requests in a session of their own.
    pub(crate) fn ask<T>(&self, requests: impl AsyncFnOnce(&Client) -> T) -> T {
        runtime().block_on(async {
            let client = self.nodes.client_with_timeout(PATIENCE).await;
            let answer = requests(&client).await;
            client.close().await;
            answer
        })
    }

    /// The names of the leaders of each term: every node logs it when it wins.
    pub(crate) fn leaders_by_term(&self) -> BTreeMap<u64, BTreeSet<String>> {
        let mut leaders: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
        for node in &self.nodes.all {
            for rest in node.log().split("became leader, term ").skip(1) {
                let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
                let term = digits.parse().expect("a term");
                leaders.entry(term).or_default().insert(node.id.clone());
            }
        }
        leaders
    }
}
