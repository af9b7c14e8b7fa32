//! Writes that are delayed until another writer has taken over must not replace that one's.

use std::time::Duration;

use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Client, Error};
use testkit::{Broker, Cable, temp_dir, wait_for_answer};

use crate::common::{NAMES, SOON, STEADY_LEASE, mqtt, start_all, until, voter, within};

/// Starts a write that cannot succeed yet, and drops it.
async fn give_up(kv: Kv, key: &'static str) {
    let kv = kv.with_timeout(3 * SOON);
    let write = tokio::time::timeout(Duration::from_millis(50), kv.put(key, "old"));
    write.await.unwrap_err();
}

#[tokio::test]
async fn only_an_unfenced_write_that_is_still_awaited_outlasts_a_failover() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let cable = Cable::to(broker.port()).await;
    let nodes = start_all(NAMES, |name| {
        let url = if name == NAMES[0] {
            cable.url()
        } else {
            broker.url()
        };
        voter(mqtt(&url), name, &dir).election_timeout(STEADY_LEASE)
    })
    .await;
    let (old, other) = (&nodes[0], &nodes[1]);
    assert!(wait_for_answer(SOON, async || old.transfer(Some(NAMES[0])).await.is_ok()).await);
    let leadership = within(SOON, old.leadership()).await.unwrap();
    let [fenced, plain] = [leadership.kv(), old.kv()].map(|it| it.with_timeout(3 * SOON));
    fenced.put("fenced", "first").await.unwrap();
    #[cfg(unix)]
    let relayed = {
        let ((ours, theirs), node) = (tokio::net::UnixStream::pair().unwrap(), old.clone());
        tokio::spawn(async move { node.serve_client(theirs).await });
        Client::through_node(ours, mqtt(&cable.url()), "raft", "default", None, SOON)
            .await
            .unwrap()
    };

    cable.cut();
    let failover = async {
        give_up(old.kv(), "dropped").await;
        #[cfg(unix)]
        give_up(relayed.kv(), "relayed").await;
        until(SOON, "a successor", || {
            nodes[1..].iter().any(|it| it.is_leader())
        })
        .await;
        for key in ["fenced", "plain", "dropped", "relayed"] {
            other.put(key, "new").await.unwrap();
        }
        cable.mend();
    };
    let (refused, applied, ()) = tokio::join!(
        fenced.put("fenced", "old"),
        plain.put("plain", "old"),
        failover
    );

    applied.unwrap();
    plain.put("last", "").await.unwrap();
    for (key, value) in [
        ("plain", "old"),
        ("fenced", "new"),
        ("dropped", "new"),
        ("relayed", "new"),
    ] {
        assert_eq!(other.get(key).await.unwrap().unwrap(), value, "{key}");
    }
    assert!(
        matches!(refused, Err(Error::Unknown(_) | Error::LeadershipLost)),
        "{refused:?}"
    );
    assert!(matches!(
        fenced.put("fenced", "late").await,
        Err(Error::LeadershipLost)
    ));
    assert_eq!(fenced.get_str("fenced").await.unwrap().unwrap(), "new");
}

#[tokio::test]
async fn a_client_does_not_send_a_dropped_write_after_it_reconnects() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let cable = Cable::to(broker.port()).await;
    let node = voter(mqtt(&broker.url()), NAMES[0], &dir).voters([NAMES[0]]);
    let node = node.start().await.unwrap();
    let client = Client::connect(mqtt(&cable.url()), "raft", "default", None, SOON);
    let client = client.await.unwrap();
    let kv = client.kv();
    kv.put("first", "").await.unwrap();
    cable.disconnect();
    until(SOON, "the disconnect", || !client.is_connected()).await;
    give_up(kv.clone(), "dropped").await;
    cable.mend();
    kv.put("last", "").await.unwrap();
    assert_eq!(node.get("dropped").await.unwrap(), None);
}
