//! What a second session makes of its end. The test speaks for the node's own session.

use std::sync::atomic::AtomicU32;

use mqtt::broker::EmbeddedBroker;
use raft_over_mqtt::__private::Log;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

async fn soon<T>(future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(PATIENCE, future).await;
    result.expect("in time")
}

fn ended(epoch: Option<SessionEpoch>, reason: DisconnectReason) -> Event {
    Event::Disconnected {
        epoch,
        reason,
        retry_in: Duration::ZERO,
    }
}

fn hung_up() -> DisconnectReason {
    DisconnectReason::ClosedByBroker { detail: None }
}

fn options_for(url: &str) -> mqtt::Options {
    mqtt::Options::new(url.parse().expect("a URL"))
}

fn own_session(options: &mqtt::Options) -> Arc<OwnSession> {
    let setup = |_| SessionSetup::without_will("gw-1", Vec::new());
    let (publisher, _) = mqtt::connect(options.clone(), setup).expect("valid options");
    let log = Log::default();
    Arc::new(OwnSession::new(&publisher, "raft/plant-a", false, log))
}

/// A second session that ended after the node's own, when that one was due to return.
async fn ended_after_the_own() -> (Arc<OwnSession>, Carrier) {
    let broker = EmbeddedBroker::start().await.expect("a broker");
    let options = options_for(&broker.url());
    let own = own_session(&options);
    let id = |_| "gw-1-out".to_owned();
    let second = SecondSession::open(Arc::clone(&own), options, id, Vec::new());
    let mut second = second.expect("valid options");
    let event = soon(second.next()).await;
    assert!(matches!(event, Some(Event::Connected { .. })), "{event:?}");
    own.take(ended(Some(SessionEpoch(1)), hung_up()));
    // However long the test was held up, the two came together.
    second.up_at = Some(clock::now());
    broker.shutdown().await;
    soon(async {
        while second.events.is_some() {
            tokio::select! {
                biased;
                event = second.next() => panic!("too early to tell: {event:?}"),
                () = tokio::task::yield_now() => {}
            }
        }
    })
    .await;
    assert!(!own.is_only());
    (own, Carrier::Second(second))
}

#[tokio::test]
async fn a_broker_that_stops_and_ends_one_session_after_the_other_may_allow_both() {
    let (own, mut second) = ended_after_the_own().await;
    // As a proxy does whose broker has gone.
    own.take(ended(None, hung_up()));
    let epoch = SessionEpoch(3);
    own.take(Event::Connected { epoch });
    assert!(soon(second.next()).await.is_none());
    soon(second.close()).await;
    assert!(!own.is_only());
}

#[tokio::test]
async fn a_takeover_is_certain_once_the_own_session_is_back() {
    for is_closed in [false, true] {
        let (own, mut second) = ended_after_the_own().await;
        let epoch = SessionEpoch(2);
        own.take(Event::Connected { epoch });
        match is_closed {
            true => soon(second.close()).await,
            false => assert!(soon(second.next()).await.is_none()),
        }
        assert!(own.is_only());
    }
}

/// A broker that lets each client in and then hangs up; its URL.
async fn hanging_up_broker() -> String {
    const CONNACK: &[u8] = &[0x20, 3, 0, 0, 0];
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("mqtt://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            if client.read(&mut [0; 256]).await.is_ok() {
                drop(client.write_all(CONNACK).await);
            }
        }
    });
    url
}

#[tokio::test]
async fn a_trial_that_has_shown_nothing_is_repeated() {
    let options = options_for(&hanging_up_broker().await);
    let own = own_session(&options);
    let epoch = SessionEpoch(1);
    own.take(Event::Connected { epoch });
    let trials = Arc::new(AtomicU32::new(0));
    // Each second session ends the own one. The first time, that one needs two attempts to return.
    let (evicted, counted) = (Arc::clone(&own), Arc::clone(&trials));
    let id = move |_| {
        evicted.take(ended(Some(epoch), hung_up()));
        if counted.fetch_add(1, Ordering::Relaxed) == 0 {
            evicted.take(ended(None, hung_up()));
        }
        evicted.take(Event::Connected { epoch });
        "gw-1-out".to_owned()
    };
    soon(try_second(&own, options, id, std::future::pending())).await;
    assert!(own.is_only());
    assert_eq!(trials.load(Ordering::Relaxed), 2);
}
