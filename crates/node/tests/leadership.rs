//! What a node costs while it waits.

use std::time::Duration;

use futures_util::future::select_all;
use testkit::{Broker, sized};

use crate::common::{NAMES, SOON, STEADY_LEASE, mqtt, start_all, voter, within};

/// A leader whose last handle was dropped waits for its guard without using the processor.
///
/// All nodes run on the test's thread, so that its processor time is theirs and not that of other tests.
#[tokio::test]
async fn an_abandoned_leader_waits_without_work() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let lease = sized(STEADY_LEASE, Duration::from_millis(600));
    let mut nodes = start_all(NAMES, |name| {
        let node = voter(mqtt(&broker.url()), name, &dir);
        node.election_timeout(lease).hand_over(None)
    })
    .await;
    let first = select_all(nodes.iter().map(|it| Box::pin(it.leadership())));
    let (held, n, _) = within(SOON, first).await;
    let held = held.expect("it runs");
    drop(nodes.remove(n));
    within(SOON, held.lost()).await;
    let worked = || {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::try_from(time).expect("it does not go back")
    };
    let before = worked();
    // The period that is measured, not a wait for an effect.
    let period = Duration::from_secs(sized(1, 3));
    tokio::time::sleep(period).await;
    let worked = worked() - before;
    println!("worked for {worked:?} in {period:?}");
    assert!(
        worked < Duration::from_millis(400),
        "{worked:?} in {period:?}"
    );
}
