//! How long the work of `elect` stops after common faults, nearby and over a distant broker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, NodeBuilder, RaftNode};
use tokio::time::{Instant, sleep};

use crate::common::{NAMES, mqtt};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The steps of the work: when, and on which node.
type Steps = Arc<Mutex<Vec<(Instant, usize)>>>;

struct Site {
    cluster: TestCluster,
    names: &'static [&'static str],
    steps: Steps,
}

impl Site {
    async fn start(count: usize, round_trip: u32) -> Site {
        Site::start_with(count, round_trip, |node| node).await
    }

    async fn start_with(
        count: usize,
        round_trip: u32,
        set: fn(NodeBuilder) -> NodeBuilder,
    ) -> Site {
        let names = &NAMES[..count];
        let configure = move |url: &str, name: &str| RaftNode::elect(mqtt(url), name).map(set);
        let cluster = TestCluster::new(names.iter().copied(), configure);
        let steps = Steps::default();
        let mut site = Site {
            cluster,
            names,
            steps,
        };
        for name in names {
            site.cluster.link(name).set_round_trip(round_trip * MS);
            site.restart(name).await;
        }
        sleep(20 * SECOND).await;
        site
    }

    async fn restart(&mut self, name: &'static str) {
        let (node, steps) = (self.cluster.restart(name).await, self.steps.clone());
        let index = NAMES.iter().position(|it| *it == name).unwrap();
        let work = node.try_lead::<_, Error>(async move |_| {
            loop {
                steps.lock().unwrap().push((Instant::now(), index));
                sleep(20 * MS).await;
            }
        });
        self.cluster.spawn(name, work);
    }

    fn leader(&self) -> &'static str {
        NAMES[self.steps.lock().unwrap().last().unwrap().1]
    }

    fn standbys(&self) -> Vec<&'static str> {
        let others = self.names.iter().filter(|it| **it != self.leader());
        others.copied().collect()
    }

    fn lease(&self) -> Duration {
        self.cluster.node(self.leader()).status().lease.unwrap()
    }

    /// Returns the time without work in the next 30 s. The work must not alternate between two nodes.
    async fn downtime(&self) -> Duration {
        let first = self.steps.lock().unwrap().len() - 1;
        sleep(30 * SECOND).await;
        let steps = self.steps.lock().unwrap();
        assert!(
            steps.last().unwrap().0.elapsed() <= 20 * MS,
            "the work has stopped"
        );
        let pairs = steps[first..].windows(2);
        assert!(pairs.clone().filter(|it| it[0].1 != it[1].1).count() <= 2);
        let pauses = pairs.map(|it| it[1].0 - it[0].0);
        pauses.filter(|pause| *pause > 25 * MS).sum()
    }
}

fn cases(counts: &[usize]) -> impl Iterator<Item = (usize, u32)> {
    counts.iter().flat_map(|count| [(*count, 2), (*count, 80)])
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_costs_one_lease() {
    for case @ (count, round_trip) in cases(&[2, 3]) {
        let mut site = Site::start(count, round_trip).await;
        let lease = site.lease();
        site.cluster.cut_power(site.leader());
        let downtime = site.downtime().await;
        assert!(
            (lease / 2..lease + SECOND).contains(&downtime),
            "{case:?}: {downtime:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_back_after_a_reset_is_not_waited_for() {
    for case @ (count, round_trip) in cases(&[1, 2, 3]) {
        let site = Site::start(count, round_trip).await;
        for _ in 0..3 {
            site.cluster.link(site.leader()).reset();
            let downtime = site.downtime().await;
            assert!(downtime < 1_500 * MS, "{case:?}: {downtime:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_outlasts_the_crash_and_the_return_of_both_standbys() {
    for case @ (count, round_trip) in cases(&[3]) {
        let mut site = Site::start(count, round_trip).await;
        let (leader, standbys) = (site.leader(), site.standbys());
        standbys.iter().for_each(|name| site.cluster.kill(name));
        let downtime = site.downtime().await;
        assert!(downtime < 1_500 * MS, "{case:?}: {downtime:?}");
        for name in standbys {
            site.restart(name).await;
        }
        let downtime = site.downtime().await;
        assert!(downtime < 1_500 * MS, "{case:?}: {downtime:?}");
        assert_eq!(site.leader(), leader);
        assert_eq!(site.cluster.node(leader).status().voters.len(), 3);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(
    not(target_os = "linux"),
    ignore = "only Linux keeps the right to lead"
)]
async fn nodes_that_restart_at_once_do_not_wait_for_their_own_lease() {
    for case @ (count, round_trip) in cases(&[1, 2, 3]) {
        let mut site = Site::start(count, round_trip).await;
        site.names.iter().for_each(|name| site.cluster.kill(name));
        for name in site.names {
            site.restart(name).await;
        }
        let downtime = site.downtime().await;
        assert!(downtime < 2 * SECOND, "{case:?}: {downtime:?}");
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(
    not(target_os = "linux"),
    ignore = "only Linux keeps the right to lead"
)]
async fn a_restarted_leader_releases_the_lease_of_its_previous_process() {
    let mut site = Site::start(3, 80).await;
    site.restart(site.leader()).await;
    let downtime = site.downtime().await;
    assert!(downtime < 2 * SECOND, "{downtime:?}");
}

/// After a reboot, the directory cannot be told from a copy whose original still leads.
#[tokio::test(start_paused = true)]
async fn a_node_that_has_rebooted_waits_for_the_longest_lease() {
    let mut site = Site::start(1, 2).await;
    site.cluster.cut_power("gw-1");
    site.restart("gw-1").await;
    assert!(site.downtime().await > 5_120 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_full_restart_with_a_failover_time_keeps_the_cluster() {
    let mut site = Site::start_with(3, 2, |node| node.failover(10 * SECOND)).await;
    site.names
        .iter()
        .for_each(|name| site.cluster.cut_power(name));
    for name in site.names {
        site.restart(name).await;
    }
    assert!(site.downtime().await < 7 * SECOND);
    let log = format!("{:?}", site.cluster.node("gw-1").log_lines(0));
    assert!(!log.contains("with a new node id"), "{log}");
}

#[tokio::test(start_paused = true)]
async fn the_lease_grows_in_steps_and_follows_a_link_that_becomes_distant() {
    let site = Site::start(1, 2).await;
    for (round_trip, lease) in [
        (2, 1_000),
        (30, 2_048),
        (47, 3_072),
        (80, 5_120),
        (2, 1_000),
    ] {
        site.cluster.link("gw-1").set_round_trip(round_trip * MS);
        sleep(150 * SECOND).await;
        assert_eq!(site.lease(), lease * MS, "{round_trip} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_stall_lengthens_the_lease_by_as_much_as_it_needs() {
    let site = Site::start(1, 2).await;
    for is_first in [true, false] {
        let link = site.cluster.link("gw-1");
        link.stall();
        let resume = async {
            sleep(1_100 * MS).await;
            link.resume();
        };
        let (downtime, ()) = tokio::join!(site.downtime(), resume);
        assert_eq!(downtime.is_zero(), !is_first);
        assert!(
            (2 * SECOND..5 * SECOND).contains(&site.lease()),
            "{:?}",
            site.lease()
        );
    }
}
