//! Tests the `state_machine` module with nodes on threads of their own.

mod faults;

use std::pin::pin;
use std::task::Poll;

use crate::common::machines::{cluster_for_megabytes, count, counter, large};
use crate::common::{SOON, within};

/// The lagging copy has a runtime of its own, which runs only when the test lets it.
#[test]
fn a_submitter_that_sleeps_through_several_trims_gets_its_output() {
    let (runtime, sleepy) = (testkit::runtime(), testkit::runtime());
    let cluster = runtime.block_on(cluster_for_megabytes());
    let kv = cluster.node("gw-1").kv();
    // The one lagging call spans a hundred others.
    let (busy, lagging) = (
        runtime.block_on(counter(&kv)),
        sleepy.block_on(counter(&kv)).with_timeout(100 * SOON),
    );
    let submit_many = |commands| {
        for _ in 0..commands {
            runtime.block_on(busy.submit(large())).unwrap();
        }
    };
    submit_many(15);
    let mut submit = pin!(lagging.submit(count()));
    sleepy.block_on(async {
        let polled = std::future::poll_fn(|context| Poll::Ready(submit.as_mut().poll(context)));
        assert!(polled.await.is_pending());
        tokio::task::yield_now().await;
    });
    runtime.block_on(async {
        within(SOON, busy.wait_for(|it| it.count == 16))
            .await
            .unwrap()
    });
    submit_many(100);
    assert!(lagging.read_local(|it| it.count).unwrap() < 16);
    assert_eq!(sleepy.block_on(submit).unwrap(), 16);
    assert_eq!(lagging.read_local(|it| it.count).unwrap(), 116);
}
