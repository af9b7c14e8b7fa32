//! A program that is a candidate of a service itself.

use std::sync::Mutex;
use std::time::Duration;

use raft_over_mqtt::config::Failover;
use raft_over_mqtt::coordination::Claim;
use raft_over_mqtt::service::{Candidacy, Candidate, Order, Outcome};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Client, RaftNode};

use crate::common::{NAMES, SOON, mqtt, until, within};

/// Notes the end of a work, also when its future is dropped.
struct Work<'a>(&'a Mutex<String>, char);

impl Drop for Work<'_> {
    fn drop(&mut self) {
        self.0.lock().unwrap().push(self.1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_work_ends_before_it_begins_on_the_next_candidate() {
    let cluster = TestCluster::start(["gw-1"]).await;
    let (kv, log) = (cluster.node("gw-1").kv(), &Mutex::new(String::new()));
    let [a, b] = ["a", "b"].map(|machine| Candidate::new(Candidacy::new(machine)));
    // A capital letter is a start, and a small one an end.
    let stand = |candidate, letter: char| {
        kv.while_elected_as(
            "pump",
            candidate,
            Duration::from_mins(1),
            move |_| async move {
                log.lock().unwrap().push(letter.to_ascii_uppercase());
                let _work = Work(log, letter);
                std::future::pending::<()>().await;
            },
        )
    };
    let reads = |wanted| until(SOON, wanted, move || *log.lock().unwrap() == wanted);
    b.set_unfit(Some("no adapter"));
    let story = async {
        reads("A").await;
        b.set_unfit(None);
        a.set_unfit(Some("no adapter"));
        reads("AaB").await;
        let mut stop = kv
            .order(Order::Stop("pump".into()))
            .await
            .expect("an order");
        within(SOON, stop.settled()).await.expect("a leader");
        assert_eq!(stop.reports()[0].outcome, Outcome::Done);
        assert_eq!(*log.lock().unwrap(), "AaBb");
    };
    tokio::select! {
        () = story => {}
        ended = stand(&a, 'a') => panic!("{ended:?}"),
        ended = stand(&b, 'b') => panic!("{ended:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_ttl_of_elections_follows_the_failover_time_of_a_node_or_client() {
    let secs = Duration::from_secs;
    let mut cluster = TestCluster::new(NAMES, move |url, name| {
        Ok(RaftNode::initialize(mqtt(url), name).failover(secs(20)))
    });
    let (node, mqtt) = (cluster.restart("gw-1").await, mqtt(cluster.url()));
    assert_eq!(node.kv().election_ttl(), secs(13));
    let slow = mqtt.clone().failover(Failover::new(secs(40)).unwrap());
    for (mqtt, ttl) in [(slow, 26), (mqtt, 5)] {
        let client = Client::connect(mqtt, "raft", "default", None, SOON).await;
        assert_eq!(client.expect("a client").kv().election_ttl(), secs(ttl));
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_keeps_panicking_lets_others_come_first() {
    let cluster = TestCluster::start(["gw-1"]).await;
    let kv = cluster.node("gw-1").kv();
    let candidate = Candidate::new(Candidacy::new("a"));
    let stand = || {
        let (kv, candidate) = (kv.clone(), candidate.clone());
        let work = |_| async { panic!("the work fails") };
        tokio::spawn(async move {
            kv.while_elected_as::<_, _, ()>("pump", &candidate, SOON, work)
                .await
        })
    };
    for _ in 0..2 {
        assert!(within(SOON, stand()).await.unwrap_err().is_panic());
    }
    let sees_why = |_| async {
        let _standing = stand();
        loop {
            let services = kv.services().await.expect("a leader");
            let mut standbys = services.iter().flat_map(|service| &service.standbys);
            if standbys.any(|it| it.why.as_deref() == Some("its last 2 runs ended early")) {
                return;
            }
        }
    };
    within(SOON, kv.while_elected("pump", "b", SOON, sees_why))
        .await
        .expect("a win");
}

/// A new cluster would have forgotten the order, and would start the service.
#[tokio::test(start_paused = true)]
async fn a_node_without_services_keeps_a_cluster_in_which_its_peers_service_is_stopped() {
    for is_stopped in [false, true] {
        let mut cluster = TestCluster::start_with(["a", "b"], |url, name| {
            Ok(RaftNode::initialize(mqtt(url), name).auto())
        })
        .await;
        let kv = cluster.node("a").kv();
        let candidate = Candidate::new(Candidacy::new("a"));
        let contender = kv.contend(election("pump"), SOON);
        let claim = within(SOON, contender.as_candidate(&candidate).next()).await;
        if is_stopped {
            kv.stop_service("pump").await.expect("a leader");
        }
        claim.expect("a win").release().await.expect("a leader");
        tokio::time::sleep(SOON).await;

        cluster.cut_power("a");
        cluster.cut_power("b");
        cluster.wipe_disk("a");
        let plain = cluster.restart("b").await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.restart("a").await;
        let leader = plain.wait_for_leader(Duration::from_mins(1)).await;
        assert_eq!(leader.is_err(), is_stopped, "{leader:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dismissed_holder_keeps_the_claim_until_it_releases_it() {
    let cluster = TestCluster::start(["gw-1"]).await;
    let kv = cluster.node("gw-1").kv();
    let [a, b] = ["a", "b"].map(|machine| Candidate::new(Candidacy::new(machine)));
    let [mut first, mut second] =
        [&a, &b].map(|it| kv.contend(election("pump"), SOON).as_candidate(it));
    let claim = within(SOON, first.next()).await.expect("a win");
    let successor = tokio::spawn(async move { second.next().await });

    a.set_unfit(Some("no adapter"));
    within(SOON, claim.lost()).await;
    tokio::time::sleep(3 * SOON).await;
    assert!(claim.is_held() && !successor.is_finished());

    let token = claim.token();
    claim.release().await.expect("a leader");
    let next = within(SOON, successor).await.expect("no panic");
    assert!(next.expect("a win").token() > token);
}

fn election(name: &str) -> Claim {
    Claim::Election {
        name: name.into(),
        value: "a".into(),
    }
}
