//! What a second session makes of its end. The test speaks for the node's own session.

use mqtt::broker::EmbeddedBroker;

use super::*;
use crate::log::Log;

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

/// A second session that ended after the node's own, when that one was due to return.
async fn ended_after_the_own() -> (Arc<OwnSession>, Carrier) {
    let broker = EmbeddedBroker::start().await.expect("a broker");
    let options = mqtt::Options::new(broker.url().parse().expect("a URL"));
    let setup = |_| SessionSetup {
        client_id: "gw-1".to_owned(),
        will: None,
        subscriptions: Vec::new(),
    };
    let (publisher, _) = mqtt::connect(options.clone(), setup).expect("valid options");
    let log = Log {
        node: "gw-1".into(),
        hook: None,
        history: Arc::default(),
    };
    let own = Arc::new(OwnSession::new(&publisher, "raft/plant-a", false, log));
    let id = |_| "gw-1-out".to_owned();
    let second = SecondSession::open(Arc::clone(&own), options, id, Vec::new());
    let mut second = second.expect("valid options");
    let event = soon(second.next()).await;
    assert!(matches!(event, Some(Event::Connected { .. })), "{event:?}");
    let hung_up = DisconnectReason::ClosedByBroker { detail: None };
    own.take(ended(Some(SessionEpoch(1)), hung_up));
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
    let silence = DisconnectReason::ConnectTimeout {
        timeout: PATIENCE,
        doing: "connecting",
    };
    own.take(ended(None, silence));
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
