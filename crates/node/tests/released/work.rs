//! The names added in 895e0c56: publishing as the leader, `on_stop`, "not now", and the faults of `TestCluster`.
//! Like `released.rs`, this has to compile unchanged with every later version.

use std::time::Duration;

use raft_over_mqtt::messaging::{
    ConsumeOptions, ConsumerStatus, Message, Messaging, MessagingError, NotNow, Output,
};
use raft_over_mqtt::testing::{BrokerQuirks, Link, TestCluster};
use raft_over_mqtt::{Error, Leadership, RaftNode, Result, blocking};
use tokio::task::JoinHandle;

const SOON: Duration = Duration::from_secs(5);

fn lead(leadership: &Leadership, blocking: &blocking::Leadership) -> Result<()> {
    let _: Messaging = leadership.messaging();
    let _: blocking::Messaging = blocking.messaging();
    blocking.on_stop(|| ())
}

fn consume(message: &Message, out: &Output, blocking: &blocking::Output) {
    let _: ConsumeOptions = ConsumeOptions::default().batch_wait(SOON);
    let _: Duration = message.waited;
    let _: Error = blocking.not_now("the database is away");
    if let Error::Messaging(MessagingError::NotNow(cause)) = out.not_now(1) {
        let _: NotNow = cause;
    }
}

fn caveat(status: ConsumerStatus) -> Option<String> {
    status.caveat
}

async fn faults() {
    let mut cluster = TestCluster::new(["a"], |url, name| RaftNode::elect(url, name));
    cluster.add_machine("b");
    let _: JoinHandle<u8> = cluster.spawn("a", async { 1 });
    cluster.cut_power("a");
    cluster.wipe_disk("a");
    cluster.stop_broker_keeping_data().await;

    let link: Link = cluster.link("a");
    let _: &str = link.url();
    link.set_round_trip(SOON);
    link.stall();
    link.resume();
    link.reset();
    link.go_silent();

    let mut quirks = BrokerQuirks::default();
    quirks.copies_for_each_filter = true;
    quirks.forgets_dup_flags = true;
    quirks.restarts_packet_ids = true;
    quirks.size_limit = Some(1_usize);
    quirks.retains_nothing = true;
    quirks.shows_version = true;
    cluster.set_broker_quirks(quirks);
}
