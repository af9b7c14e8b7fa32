//! The interface for services, pairs and synced directories, as the third release has it. Like `released.rs`, this has
//! to compile unchanged with every later version, whichever crate defines the types then.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_over_mqtt::{
    Bytes, Candidacy, Candidate, CheckRules, Claim, Cluster, Condition, DEFAULT_PRIORITY, Failover,
    FailoverError, Fence, Finding, GivenOrder, Held, Kv, Move, MoveReason, Mqtt, NodeBuilder,
    Order, OrderReport, Outcome, PairStatus, Progress, Pulse, Result, SERVICES, ServiceState,
    ServiceStatus, Services, Session, Standby, StandbyState, Tally, Tiebreaker, Time, short_line,
};

const SOON: Duration = Duration::from_secs(5);

fn a_pair(builder: NodeBuilder, status: PairStatus) -> NodeBuilder {
    let _: [bool; 3] = [status.is_ready, status.awaits_operator, status.is_split];
    let _: Option<String> = status.peer;
    let _: [&str; 3] =
        [status.tiebreaker, Tiebreaker::Broker, Tiebreaker::Fence].map(Tiebreaker::flag);
    builder.failover(SOON).tiebreaker("broker").fence("true")
}

fn a_failover_time(mqtt: Mqtt) -> std::result::Result<Mqtt, FailoverError> {
    let failover = Failover::new(SOON)?;
    let _: [Duration; 5] = [
        failover.time(),
        failover.election_timeout(),
        failover.lease(),
        failover.heartbeat_interval(),
        failover.keep_alive(),
    ];
    Ok(mqtt.failover(failover))
}

async fn a_candidate() {
    let mut candidacy = Candidacy::new("gw-1");
    candidacy.machine = String::from("gw-2");
    candidacy.priority = DEFAULT_PRIORITY + 1_u32;
    candidacy.failback = Some(SOON);
    candidacy.has_check = true;
    candidacy.keeps_running = true;
    candidacy.is_permanent = true;
    candidacy.prepares = true;
    let candidate = Candidate::new(candidacy.clone());
    candidate.set_unfit(Some("no meter"));
    candidate.set_files_fault(Some("disk full"));
    candidate.set_kept(Some(1_u64));
    candidate.prepared();
    candidate.healthy();
    candidate.unhealthy("no answer");
    candidate.crashed("exit code 1");
    candidate.restarted();
    candidate.step_down();
    candidate.superseded().await;
    candidate.shut_down().await;
}

async fn contend(cluster: Cluster, candidate: &Candidate) -> Result<()> {
    let claim = Claim::Election {
        name: String::from("collector"),
        value: Bytes::new(),
    };
    let contender = cluster.contend(claim, SOON).as_candidate(candidate);
    let mut contender = contender.or_longer().failing_at_first().with_renewals(5);
    contender.set_ttl(SOON);
    let _: Progress = contender.try_step().await?;
    let held: Held = match contender.step().await? {
        Progress::Held(held) => held,
        Progress::Begun(_) | Progress::Occupied => contender.next().await?,
    };
    let fence: Fence = held.fence();
    let _: (&Session, Condition) = (fence.session(), fence.condition());
    fence.write(Vec::new()).await?;
    cluster.close().await
}

fn checks(now: Time) -> String {
    let rules = CheckRules {
        interval: SOON,
        timeout: SOON,
        timeout_follows: true,
        failures: 3_u32,
        start: CheckRules::for_failover(SOON).silence(),
    };
    let [mut tally, _] = [Tally::new(rules, now), Tally::of_requirement(rules)];
    tally.passed(SOON);
    tally.failed("no answer", now);
    tally.excused(now);
    let _: (u32, Duration, Duration) = (tally.failures(), tally.timeout(now), tally.interval());
    let [mut pulse, _] = [Pulse::required(rules, now), Pulse::optional(Some(SOON))];
    pulse.heard("READY=1", now);
    pulse.tick(now);
    let _: (Option<&Finding>, Option<Time>) = (pulse.finding(), pulse.deadline());
    match Finding::of_all([tally.finding(), &Finding::failing("no answer")]) {
        Finding::Pending | Finding::Passing => String::new(),
        Finding::Failing(why) => short_line(&why, 80),
    }
}

async fn operate(kv: &Kv, order: Order) -> Result<()> {
    let _: Option<ServiceStatus> = kv.service("collector").await?;
    let _: String = kv.move_service("collector", Some("gw-2")).await?;
    kv.clear_move("collector").await?;
    kv.stop_service("collector").await?;
    kv.block_service("collector", "no meter").await?;
    kv.start_service("collector").await?;
    kv.remove_service("collector").await?;
    kv.drain("gw-1").await?;
    kv.undrain("gw-1").await?;
    let _: (&str, Vec<ServiceStatus>) = (SERVICES, kv.services().await?);
    let mut services: Services = kv.watch_services().await?;
    let _: (Vec<ServiceStatus>, BTreeSet<String>) = (services.list(), services.drained());
    services.changed().await?;
    let mut given: GivenOrder = kv.order(order).await?;
    let _: (&Order, &[OrderReport]) = (given.order(), given.reports());
    given.settled().await
}

fn an_order(order: Order, report: OrderReport) -> String {
    let _: (ServiceStatus, String) = (report.service, report.text);
    let (Outcome::Pending | Outcome::Done | Outcome::Failed) = report.outcome;
    match order {
        Order::Move { service, to } => to.unwrap_or(service),
        Order::ClearMove(name)
        | Order::Stop(name)
        | Order::Start(name)
        | Order::Remove(name)
        | Order::Drain(name)
        | Order::Undrain(name) => name,
    }
}

fn a_service(status: ServiceStatus) -> bool {
    let _: [Option<String>; 5] = [
        status.fault(),
        status.why,
        status.machine,
        status.target,
        status.files_fault,
    ];
    let _: [Option<u64>; 2] = [status.token, status.since_ms];
    let _: (String, Vec<Standby>, Option<Move>) = (status.name, status.standbys, status.last_move);
    match status.state {
        ServiceState::Healthy | ServiceState::Running | ServiceState::Starting => {
            status.state.works()
        }
        ServiceState::Failing
        | ServiceState::Stopping
        | ServiceState::Stopped
        | ServiceState::Blocked
        | ServiceState::Down => status.state.is_fault(),
    }
}

fn a_standby(standby: Standby) {
    let _: (String, bool) = (standby.in_words(), standby.can_take_over());
    let _: (String, u32, Option<String>) = (standby.machine, standby.priority, standby.why);
    let (StandbyState::Ready
    | StandbyState::Failed
    | StandbyState::Unfit
    | StandbyState::Drained
    | StandbyState::Offline) = standby.state;
}

fn a_move(last: Move) -> [String; 9] {
    let _: [String; 3] = [last.from, last.to, last.text];
    let _: (u64, Option<MoveReason>) = (last.at_ms, last.reason);
    let reasons = [
        MoveReason::Failed,
        MoveReason::Unfit,
        MoveReason::Moved,
        MoveReason::Stopped,
        MoveReason::Drained,
        MoveReason::Failback,
        MoveReason::SteppedDown,
        MoveReason::ShutDown,
        MoveReason::Lost,
    ];
    reasons.map(|reason| reason.in_words("gw-1"))
}

#[cfg(all(unix, feature = "sync-dir"))]
mod files {
    use std::convert::Infallible;
    use std::path::{Path, PathBuf};
    use std::sync::Arc;
    use std::time::SystemTime;

    use raft_over_mqtt::{
        ExcludePattern, Pause, Program, StoredFile, StoredFileKind, StoredFiles, SyncSettings,
        SyncedDir,
    };

    use super::{BTreeSet, Cluster, Fence, Result, SOON};

    struct Collector;

    impl Program for Collector {
        fn mapped_inodes(&self) -> BTreeSet<u64> {
            BTreeSet::new()
        }

        fn pause(&self) -> Option<Box<dyn Pause>> {
            Some(Box::new(Collector))
        }
    }

    impl Pause for Collector {
        fn is_complete(&self) -> bool {
            true
        }
    }

    async fn sync(cluster: &Cluster, fence: &Fence, exclude: Vec<ExcludePattern>) -> Result<()> {
        let mut settings = SyncSettings::new("files");
        (settings.path, settings.exclude, settings.age) = (PathBuf::new(), exclude, SOON);
        let mut dir = SyncedDir::open(settings, "collector", "gw-1", SOON)?;
        if dir.would_start_empty(cluster).await? {
            let _: Result<Infallible> = dir.follow(cluster).await;
        }
        dir.take_over(cluster, fence).await?;
        let copying = dir.keep_copying(cluster, fence, Arc::new(Collector), drop::<Option<String>>);
        let _: Option<Infallible> = tokio::time::timeout(SOON, copying).await.ok();
        dir.hand_over(cluster, fence).await
    }

    async fn fetch(cluster: &Cluster, to: &Path) -> Result<Option<StoredFiles>> {
        if let Some(stored) = StoredFiles::list(cluster, "collector").await? {
            let _: (String, SystemTime, Vec<StoredFile>) =
                (stored.machine, stored.taken, stored.files);
        }
        StoredFiles::fetch(cluster, "collector", to).await
    }

    fn a_file(file: StoredFile) -> (PathBuf, u32, u64) {
        match file.kind {
            StoredFileKind::Folder => (file.path, file.mode, 0),
            StoredFileKind::File(size) => (file.path, file.mode, size),
            StoredFileKind::Symlink(to) | StoredFileKind::HardLink(to) => (to, file.mode, 0),
        }
    }
}
