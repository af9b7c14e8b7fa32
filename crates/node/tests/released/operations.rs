//! What the fourth release added: direct paths, take-overs, drills, maintenance, histories and the source of the lease.
//! Like `released.rs`, this has to compile unchanged with every later version.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use raft_over_mqtt::doctor::Disorder;
use raft_over_mqtt::{
    AgreedSettings, Candidacy, Client, DrillLeg, DrillState, DrillStatus, Error, EventKind,
    FilesBehind, FilesSetAside, GivenDrill, GivenMaintenance, HistoryWatch, Kv, LeaseChoice,
    LeaseSource, LogFunction, Maintenance, MoveReason, Mqtt, NodeBuilder, OrderReport, PairStatus,
    RaftNode, Result, ServiceEvent, ServiceStatus, reserved,
};

const SOON: Duration = Duration::from_secs(5);

fn a_direct_pair(builder: NodeBuilder, status: PairStatus) -> NodeBuilder {
    let _: Option<String> = status.set_aside;
    let addresses = || -> io::Result<Vec<IpAddr>> { Ok(Vec::new()) };
    let builder = builder.direct("0.0.0.0:7883").direct_addresses(addresses);
    builder.take_over_after(SOON).common_name("plant-a")
}

fn its_brokers(mqtt: Mqtt, client: &Client, error: &Error) -> Option<Mqtt> {
    let _: Option<Vec<String>> = client.direct_peers("gw-1");
    let _: Option<&'static str> = error.guesses();
    let _ = [Disorder::Delivered, Disorder::Stored, Disorder::Answered];
    let source = |_: SocketAddr| -> io::Result<Option<IpAddr>> { Ok(None) };
    mqtt.source_address(source).only_brokers()
}

fn a_node(node: &RaftNode) {
    let _: [Duration; 2] = [node.election_timeout(), node.heartbeat_interval()];
    node.set_log_function(|line: &str| println!("{line}"));
    node.log("started");
    let _: [Option<LogFunction>; 2] = [node.log_function(), node.take_log_function()];
}

#[cfg(unix)]
async fn a_client_through_its_node(
    node: &RaftNode,
    mqtt: Mqtt,
    key: raft_over_mqtt::ClusterKey,
) -> Result<Client> {
    let (ours, theirs) = tokio::net::UnixStream::pair().expect("two sockets");
    let connect = Client::through_node(ours, mqtt, "raft", "default", key, SOON);
    tokio::join!(connect, node.serve_client(theirs)).0
}

async fn settings(kv: &Kv) -> Result<AgreedSettings> {
    let agreed: AgreedSettings = kv.settings().await?;
    let _: [Duration; 2] = [kv.election_ttl(), agreed.round_trip()];
    let _: [Option<LeaseSource>; 2] = [agreed.recorded_source, Some(agreed.lease_source())];
    let sources = [
        LeaseSource::Automatic,
        LeaseSource::Failover,
        LeaseSource::Operator,
    ];
    let _: [&str; 3] = sources.map(LeaseSource::as_str);
    let [keep, ..] = [
        LeaseChoice::Keep,
        LeaseChoice::Fixed,
        LeaseChoice::Automatic,
    ];
    kv.change_settings(agreed.settings, keep).await
}

async fn maintain(kv: &Kv) -> Result<()> {
    for order in [
        Maintenance::Restart,
        Maintenance::Pause,
        Maintenance::Resume,
    ] {
        let mut given: GivenMaintenance = kv.maintain("collector", order).await?;
        given.settled().await?;
        let _: Option<&OrderReport> = given.report();
    }
    let _: bool = kv.accept_copy("collector").await?;
    kv.forget_machine("collector", "gw-3").await
}

async fn drill(kv: &Kv) -> Result<[DrillState; 5]> {
    let mut given: GivenDrill = kv.drill("collector").await?;
    let status: DrillStatus = given.next().await?;
    let _: (u64, [String; 2], Vec<String>) =
        (status.since_ms, [status.home, status.text], status.skipped);
    for DrillLeg {
        machine,
        down_ms,
        failure,
        ..
    } in status.legs
    {
        let _: (String, Option<u64>, Option<String>) = (machine, down_ms, failure);
    }
    Ok([
        status.state,
        DrillState::Running,
        DrillState::Passed,
        DrillState::Failed,
        DrillState::Interrupted,
    ])
}

async fn history(kv: &Kv) -> Result<[EventKind; 14]> {
    let _: Vec<ServiceEvent> = kv.history("collector").await?;
    let mut watch: HistoryWatch = kv.watch_history().await?;
    let (_service, event): (String, ServiceEvent) = watch.next().await?;
    let _: [Option<String>; 3] = [event.down_in_words(), event.from, event.cause];
    let _: ([String; 2], Option<MoveReason>) = ([event.machine, event.text], event.reason);
    let _: [u64; 3] = [event.at_ms, event.last_ms, event.token];
    let _: (u32, Option<u64>, bool) = (event.count, event.down_ms, event.down_is_bound);
    Ok([
        event.kind,
        EventKind::Started,
        EventKind::Moved,
        EventKind::Failed,
        EventKind::Restarted,
        EventKind::Recovered,
        EventKind::Stopped,
        EventKind::Paused,
        EventKind::Resumed,
        EventKind::StandbyLost,
        EventKind::StandbyBack,
        EventKind::DrillPassed,
        EventKind::DrillFailed,
        EventKind::Other,
    ])
}

fn a_service(status: ServiceStatus, mut candidacy: Candidacy) -> Candidacy {
    let _: [Vec<String>; 2] = [status.problems, status.files_warnings];
    let _: (usize, [bool; 2]) = (status.survives, [status.is_job, status.is_paused]);
    let _: (Option<DrillStatus>, u64) = (status.drill, status.history_revision);
    if let Some(FilesBehind {
        machine,
        why,
        copied_ms,
        accepted,
        ..
    }) = status.files_behind
    {
        let _: ([String; 2], Option<u64>, bool) = ([machine, why], copied_ms, accepted);
    }
    for FilesSetAside {
        machine,
        path,
        count,
        ..
    } in status.files_set_aside
    {
        let _: ([String; 2], usize) = ([machine, path], count);
    }
    (
        candidacy.promotes,
        candidacy.has_trial,
        candidacy.lacks_directory,
    ) = (true, true, true);
    (candidacy.silence, candidacy.resources) = (Some(SOON), vec![String::from("192.0.2.7")]);
    candidacy
}

/// Programs list and watch these keys by their prefixes.
#[test]
fn the_reserved_prefixes_stay() {
    assert_eq!(
        [reserved::RESERVED, reserved::NODES, reserved::FILES],
        [&b"_/"[..], b"_/node/", b"_/files/"]
    );
    assert_eq!(
        [
            reserved::SERVICES,
            reserved::HISTORY,
            reserved::LOCKS,
            reserved::ELECTIONS
        ],
        ["_/service/", "_/history/", "_/lock/", "_/election/"]
    );
}

#[cfg(all(unix, feature = "sync-dir"))]
mod files {
    use std::convert::Infallible;
    use std::path::Path;

    use raft_over_mqtt::{Candidate, Cluster, Result, StoredFiles, SyncedDir};

    async fn outlast(dir: &mut SyncedDir, candidate: &Candidate) -> Infallible {
        dir.report_to(candidate);
        dir.outlast_claim().await
    }

    async fn previous(cluster: &Cluster, to: &Path) -> Result<Option<StoredFiles>> {
        StoredFiles::previous(cluster, "collector", Some(to)).await
    }
}
