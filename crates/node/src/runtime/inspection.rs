//! The background checks of a node of `elect`: whether the broker is a single process, which retained topics belong to
//! abandoned names, and which cluster the broker has.
//!
//! Each uses a connection of its own and gives up silently, because a broker may answer a forbidden topic by hanging up.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use mqtt::{Event, Events, Incoming, Publisher, Qos, SessionSetup};
use replica::{LeaderRecord, Name, Topics};
use tokio::time::timeout;

use crate::brokers::identity::{BrokerKind, SYSTEM_TOPICS, identify};
use crate::brokers::setup::random;
use crate::messaging::Endpoint;
use crate::node::shared::Shared;
use crate::node::status::Status;
use crate::runtime::broker_mark;

/// How long a broker may take to send its next system topic, or its next retained status.
const SYSTEM_PAUSE: Duration = Duration::from_secs(2);
const STATUS_PAUSE: Duration = Duration::from_millis(100);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

const MAX_MESSAGES: usize = 1_024;

/// How many offline nodes keep their statuses, and how many further statuses one new node removes.
const KEPT_STATUSES: usize = 8;
const MAX_REMOVED: usize = 16;

/// Each node beyond a small site lengthens the time over which the removals are spread by one turn.
const SMALL_SITE: usize = 10;
const TURN: Duration = Duration::from_secs(2);

/// Tells the node if its cluster uses several broker processes. It looks again after each outage, since a new bridge
/// needs a restart.
pub(crate) async fn find_several_brokers(
    endpoint: &Endpoint,
    shared: &Shared,
    topics: &Topics,
) -> Option<()> {
    let mut status = shared.status.subscribe();
    let (mut is_first, connects) = (true, || shared.connects.load(Ordering::Relaxed));
    loop {
        status.wait_for(|it| it.connected).await.ok()?;
        let before = connects();
        let kind = inspect(endpoint).await;
        // A broker may allow one connection for each certificate without saying so. The check then ends the node's.
        let has_stayed = status.borrow().connected && connects() == before;
        let has_spare = endpoint.has_spare_connections() || kind.is_some() && has_stayed;
        let has_marks = has_spare && !shared.retains_nothing.load(Ordering::Relaxed);
        if matches!(kind, Some(BrokerKind::Clustered(_)))
            || has_marks && finds_other_broker(endpoint, topics).await == Some(true)
        {
            shared.has_several_brokers.store(true, Ordering::Relaxed);
            return None;
        }
        // An outage may have interrupted the check.
        if (has_stayed || !has_spare)
            && std::mem::take(&mut is_first)
            && !matches!(kind, Some(BrokerKind::OneProcess(_)))
        {
            endpoint.log.warn(
                "`elect` trusts the broker to be a single process, but could not check that. On a broker cluster, two nodes can lead during a partition. Set `replicas` to be safe on any broker, or `single_broker` (`singleBroker` in JavaScript) if all nodes use one broker process. See docs/production.md",
            );
        }
        if !has_spare {
            return None;
        }
        let has_left = |it: &Status| !it.connected || connects() != before;
        status.wait_for(has_left).await.ok()?;
    }
}

/// Returns the kind of the broker.
async fn inspect(endpoint: &Endpoint) -> Option<BrokerKind> {
    let (publisher, mut events) = connect(endpoint, &SYSTEM_TOPICS).await?;
    let messages = collect(&mut events, CONNECT_TIMEOUT, SYSTEM_PAUSE).await;
    publisher.disconnect().await;
    identify(&messages).into_iter().next()
}

/// Returns whether the cluster's mark is of another broker. See [`broker_mark`].
async fn finds_other_broker(endpoint: &Endpoint, topics: &Topics) -> Option<bool> {
    let topic = broker_mark::topic(topics);
    let (publisher, mut events) = connect(endpoint, &[&topic]).await?;
    timeout(CONNECT_TIMEOUT, publisher.flushed()).await.ok()?;
    // Without its echo the topic is forbidden, and a session would stay behind without a mark.
    (publisher.publish(&*topic, Bytes::new(), Qos::AtMostOnce, false)).ok()?;
    let last_mark = |all: Vec<Incoming>| all.into_iter().rfind(|it| !it.payload.is_empty());
    let messages = collect(&mut events, CONNECT_TIMEOUT, SYSTEM_PAUSE).await;
    if messages.is_empty() {
        publisher.disconnect().await;
        return None;
    }
    let mut mark = last_mark(messages);
    if mark.is_none() {
        broker_mark::leave(endpoint, &publisher, &topic).await?;
        // Nodes on two brokers may both have found none. At least one of them gets the other's mark last.
        mark = last_mark(collect(&mut events, SYSTEM_PAUSE, SYSTEM_PAUSE).await);
    }
    let is_local = broker_mark::is_local(endpoint, &mark?.payload).await?;
    if !is_local {
        // The other side then finds out too, and a mark whose session the broker has removed is replaced.
        broker_mark::leave(endpoint, &publisher, &topic).await;
    }
    publisher.disconnect().await;
    Some(!is_local)
}

/// Removes the retained topics of some offline nodes. Only a node with a new data directory calls this, so a site with
/// fixed names keeps its statuses.
pub(crate) async fn remove_abandoned_topics(
    endpoint: &Endpoint,
    shared: &Shared,
    topics: &Topics,
) -> Option<()> {
    let mut status = shared.status.subscribe();
    status
        .wait_for(|it| it.leader.is_some() && !it.voters.is_empty())
        .await
        .ok()?;
    // Each node reads all statuses here, so the nodes of a large site take turns.
    let turns = shared.online.count().saturating_sub(SMALL_SITE) as u32;
    tokio::time::sleep(
        TURN * u32::from_le_bytes(random().ok()?)
            .checked_rem(turns)
            .unwrap_or(0),
    )
    .await;
    let (publisher, mut events) =
        connect(endpoint, &[&format!("{}/nodes/+/status", topics.root())]).await?;
    let statuses = collect(&mut events, CONNECT_TIMEOUT, STATUS_PAUSE).await;
    let offline: Vec<Name> = statuses
        .iter()
        .filter_map(|it| offline_node(it, topics))
        .collect();
    let remove = async {
        let excess = offline.len().checked_sub(KEPT_STATUSES)?;
        // A voter's flag may still matter to its peer.
        let voters = status
            .wait_for(|it| it.leader.is_some() && !it.voters.is_empty())
            .await
            .ok()?
            .voters
            .clone();
        let online = shared.online.list();
        let is_abandoned = |name: &&Name| {
            !voters.iter().any(|it| it == name.as_str())
                && !online.iter().any(|it| it.name == **name)
        };
        for name in offline
            .iter()
            .filter(is_abandoned)
            .take(excess.min(MAX_REMOVED))
        {
            for topic in [topics.status(name), topics.flag(name)] {
                publisher
                    .publish(topic, Bytes::new(), Qos::AtLeastOnce, true)
                    .ok()?;
            }
        }
        Some(())
    };
    let until_disconnected =
        async { while !matches!(events.next().await, None | Some(Event::Disconnected { .. })) {} };
    if publisher.epoch().is_some() {
        tokio::select! {
            _ = remove => {}
            () = until_disconnected => {}
        }
    }
    publisher.disconnect().await;
    None
}

fn offline_node(message: &Incoming, topics: &Topics) -> Option<Name> {
    let status: serde_json::Value = serde_json::from_slice(&message.payload).ok()?;
    let name = Name::new(status["node"].as_str()?).ok()?;
    (message.retained && status["state"] == "offline" && message.topic == topics.status(&name))
        .then_some(name)
}

/// Returns the message that the broker retains on the topic `leader`.
pub(crate) async fn leader_record(endpoint: &Endpoint, topics: &Topics) -> Option<LeaderRecord> {
    let (publisher, mut events) = connect(endpoint, &[&topics.leader()]).await?;
    let reading = async {
        // The broker may be starting too, so a failed attempt is not the end.
        let mut limit = CONNECT_TIMEOUT;
        loop {
            match timeout(limit, events.next()).await.ok()?? {
                Event::Message(message) => return LeaderRecord::parse(&message.payload),
                Event::Subscribed { .. } | Event::SubscribeRefused { .. } => limit = SYSTEM_PAUSE,
                _ => {}
            }
        }
    };
    let record = timeout(CONNECT_TIMEOUT, reading).await;
    publisher.disconnect().await;
    record.ok()?
}

/// Begins to connect and to subscribe. The broker may refuse some of the filters.
async fn connect(endpoint: &Endpoint, filters: &[&str]) -> Option<(Publisher, Events)> {
    let (options, id) = (endpoint.options().await.ok()?, endpoint.client_id().ok()?);
    let (publisher, events) = mqtt::connect(options, move |_| {
        SessionSetup::without_will(id.clone(), Vec::new())
    })
    .ok()?;
    publisher
        .subscribe(filters.iter().map(|it| (it.to_string(), Qos::AtMostOnce)))
        .ok()?;
    Some((publisher, events))
}

/// Returns the messages until the connection ends, or until the broker is silent for `limit`. After it has answered a
/// subscription, the limit is `pause`.
async fn collect(events: &mut Events, mut limit: Duration, pause: Duration) -> Vec<Incoming> {
    let mut messages = Vec::new();
    while messages.len() < MAX_MESSAGES
        && let Ok(Some(event)) = timeout(limit, events.next()).await
    {
        match event {
            Event::Message(message) => messages.push(message),
            Event::Subscribed { .. } | Event::SubscribeRefused { .. } => limit = pause,
            Event::Disconnected { .. } => break,
            _ => {}
        }
    }
    messages
}
