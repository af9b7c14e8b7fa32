//! A program written against the released interface: it names each public item as a user would, with all
//! arguments, fields and variants. It has to compile as it is with every later version, deprecation warnings
//! aside. Items that a release adds get a function of their own here; what stands here is not changed.
//!
//! Most of it needs a cluster and is compiled only.

#![allow(deprecated, dead_code)]

mod counter;
mod election;
mod messaging;
mod names;
mod operations;
mod options;
mod services;
mod stored;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raft_over_mqtt::doctor::{
    Access, Doctor, Finding, Outcome, Pace, Purpose, Report, Right, Rights, RoundTrip, Severity,
    Timeouts,
};
use raft_over_mqtt::{
    Action, ActionResult, ActiveNode, AgreedChange, AgreedChanges, AgreedMembers, AgreedNode,
    AgreedRole, Assignment, Autopilot, Broker, Change, Client, ClusterKey, Comparison, Condition,
    DisconnectReason, Error, Granted, HandOver, Held, KeyError, KeyEvent, KeyFile, KeyFileError,
    KeyRange, KeyRing, KeyValue, Kv, LEGACY_ROLE, Leadership, LeadershipToken, LeaseGrant, LeaseId,
    LeaseStatus, LegacyLed, LegacyStatus, LockToken, MAX_LOCK_NAME, Member, MemberOperation,
    Members, Metric, MetricError, Mqtt, Name, NameError, NewCluster, NodeBuilder, NodeStatus,
    Observer, Outage, PresenceChange, PresenceChanges, PresenceEvent, PresenceManager, Probe,
    Probed, RaftNode, RangeReading, RangeRequest, Reading, Recovery, Remote, Result, Role,
    SavedMeta, SavedSnapshot, Session, Settings, Status, StopReason, TagError, Tags, Target, Time,
    Timeout, Transacted, Transaction, Value, Version, VersionError, Watch, Work, Write,
    WriteAccess, Written,
};

const SOON: Duration = Duration::from_secs(5);

/// The parts that need no cluster also do what they did.
#[test]
fn a_program_of_the_first_release_compiles_and_runs() {
    let key = raft_over_mqtt::generate_cluster_key().expect("random bytes");
    let again = ClusterKey::parse(&key.to_text()).expect("a key");
    assert_eq!(again.id(), key.id());
    keys(key).expect("three steps of a rotation");
    assert!(matches!(ClusterKey::parse("none"), Err(KeyError::Prefix)));
    names_and_tags();
    let [node, ..] = &rights().expect("a prefix")[..] else {
        panic!("a node needs rights");
    };
    assert!(node.filter.starts_with("raft/plant-a/"));
    assert!(Mqtt::new("http://127.0.0.1").is_err());
    let mqtt = broker().expect("a URL");
    assert_eq!(mqtt.url(), "mqtt://127.0.0.1:1883, mqtt://127.0.0.1:1884");
    assert_eq!(mqtt.split().count(), 2);
    assert_eq!(ranges().len(), 3);
    assert_eq!(MAX_LOCK_NAME, 256);
    assert_eq!(LEGACY_ROLE, "legacy");
}

fn broker() -> Result<Mqtt> {
    let first = Mqtt::new("mqtt://127.0.0.1:1883")?
        .credentials("plant-a", "secret")
        .load_certificates("authority.pem", "certificate.pem", "key.pem")
        .tls(Some(PathBuf::from("authority.pem")), None, None)
        .keep_alive(SOON)
        .version(Version::Auto);
    let second = Mqtt::new("mqtt://127.0.0.1:1884")?.version(Version::V5);
    Ok(first.and(second.version(Version::V311)))
}

fn keys(key: ClusterKey) -> std::result::Result<(), KeyFileError> {
    // A key's id is one byte, so a random key may have the id of any fixed one.
    let mut others = (7..).map(|byte| ClusterKey::from_bytes([byte; 32]));
    let next = others.find(|next| next.id() != key.id()).expect("a key");
    let ring: KeyRing = KeyRing::of(key.clone()).also(next.clone());
    assert!(!ring.is_insecure() && ring.ids().len() == 2);
    assert!(KeyRing::insecure().is_insecure() && KeyRing::from(None).is_insecure());
    let file = KeyFile::parse(&key.to_text())?;
    let file = file.add_next(next)?.promote()?.finish()?;
    assert_eq!(KeyFile::parse(&file.to_text())?.ring().ids().len(), 1);
    match file.finish() {
        Err(KeyFileError::NoPrevious | KeyFileError::NoNext | KeyFileError::UnderWay) => Ok(()),
        Err(KeyFileError::SameId | KeyFileError::Part | KeyFileError::TooMany) => Ok(()),
        Err(KeyFileError::Key(KeyError::Prefix | KeyError::Digits)) => Ok(()),
        Err(error) => Err(error),
        Ok(_) => panic!("there is nothing to finish"),
    }
}

fn names_and_tags() {
    let name: Name = "gw-1".parse().expect("a name");
    assert_eq!(name.as_str(), name.to_string());
    match Name::new("gw 1") {
        Err(NameError::Character(character)) => assert_eq!(character, ' '),
        Err(NameError::Empty | NameError::TooLong(_) | NameError::First(_))
        | Err(NameError::Reserved)
        | Ok(_) => panic!("a space is no part of a name"),
    }
    let metric: std::result::Result<Metric, MetricError> = Metric::new(f64::NAN);
    assert!(metric.is_err() && Metric::new(1.0).expect("a number").value() == 1.0);
    let tags = Tags::new([("site", "north")]).expect("a tag");
    assert_eq!(tags.get("site"), Some("north"));
    assert_eq!(tags.iter().count(), 1);
    assert!(!tags.is_empty());
    match Tags::new([("", "north")]) {
        Err(TagError::Key(_)) => {}
        Err(TagError::TooMany(_) | TagError::Value(_) | TagError::Control(_)) | Ok(_) => {
            panic!("a tag has a key")
        }
    }
}

async fn a_node(key: ClusterKey) -> Result<RaftNode> {
    let builder: NodeBuilder = RaftNode::initialize(broker()?, "gw-1")
        .prefix("raft")
        .cluster("plant-a")
        .voters(["gw-1", "gw-2", "gw-3"])
        .data_dir("/var/lib/mqraft")
        .tag("site", "north")
        .metric(10.0)
        .election_timeout(Duration::from_secs(1))
        .heartbeat_interval(Duration::from_millis(250))
        .hand_over(Some(HandOver {
            hysteresis: 0.1,
            hold: SOON,
            tenure: SOON,
        }))
        .hand_over(None)
        .autopilot(Autopilot {
            dwell: SOON,
            ..Autopilot::of(3)
        })
        .request_timeout(SOON)
        .keys(KeyRing::of(key.clone()))
        .cluster_key(key)
        .insecure()
        .frame_version(2)
        .legacy("fleet")
        .home_assistant("homeassistant")
        .requests(WriteAccess::below(["door/"]))
        .requests(WriteAccess::read_only())
        .mirror(["door/"])
        .log_function(|line| println!("{line}"));
    let _others = (
        RaftNode::initialize(broker()?, "gw-4".to_owned()).witness(),
        RaftNode::initialize(broker()?, "gw-5").expect_voters(3),
    );
    builder.start().await
}

async fn use_a_node(node: RaftNode, key: ClusterKey) -> Result<()> {
    let _: (bool, u64, f64) = (node.is_leader(), node.term(), node.metric());
    let _: Option<String> = node.leader();
    let _: Option<f64> = node.leader_metric();
    let _: BTreeMap<String, u64> = node.rejections();
    if let Some(LeadershipToken(token)) = node.fencing_token() {
        println!("{token}");
    }
    match node.role() {
        Some(Role::Leader | Role::Follower | Role::Learner) | None => {}
        Some(Role::PreCandidate | Role::Candidate) => {}
    }
    node.set_metric(5.0).await?;
    node.set_keys(key).await?;
    let written: Written = node.put("door", "open").await?;
    println!("{} at {}", written.applied, written.revision);
    node.delete("door").await?;
    let swap = node.compare_and_swap("door", Some("open".into()), None);
    swap.await?;
    let value = node.get("door").await?;
    println!("{:?}", value.as_deref().map(<[u8]>::len));
    let Reading {
        revision,
        value,
        modified,
    } = node.get_stale("door").await?;
    println!("{value:?} at {revision}, since {modified}");
    let _: String = node.transfer(Some("gw-2")).await?;
    node.propose(Write::put("door", "shut")).await?;
    change_members(node.members().await?, &node).await?;
    let mut changes = node.watch_status();
    let status = changes.wait_for(|status| status.leader.is_some()).await;
    look_at_status(&*status.map_err(|_| Error::Closed)?);
    look_at_status(&node.status());
    presence(node.presence_manager(), &node.kv()).await?;
    node.shutdown().await?;
    let stopped: std::result::Result<(), Arc<Error>> = node.stopped().await;
    stopped.map_err(Error::Ended)
}

fn look_at_status(status: &Status) {
    let flags = [status.connected, status.witness, status.is_leader];
    let counts = [status.term, status.last_index, status.commit_index];
    println!("{flags:?} {counts:?} {}", status.applied_index);
    println!("{:?} {}", status.role, status.applied_digest);
    println!("{} {:?}", status.metric, status.leader_metric);
    for names in [&status.voters, &status.missing_voters] {
        println!("{}", names.join(" "));
    }
    let _: (&Option<String>, &Option<String>) = (&status.leader, &status.trouble);
    for broker in &status.brokers {
        let Broker { url, connected, .. } = broker;
        println!("{url}: {connected}");
    }
    let legacy: Option<&LegacyStatus> = status.legacy.as_ref();
    if let Some(LegacyLed { node, heard_at }) = legacy.and_then(|legacy| legacy.leader.as_ref()) {
        let _: (&String, &SystemTime) = (node, heard_at);
    }
    println!("{:?}", legacy.map(|legacy| (legacy.nodes, legacy.follows)));
}

async fn change_members(members: Members, node: &RaftNode) -> Result<()> {
    let Members {
        members,
        settings,
        index,
        leader,
    } = members;
    println!("{leader} at {index}");
    for member in members {
        let Member {
            name,
            key,
            voter,
            witness,
            leaving,
            heard,
            caught_up,
            match_index,
        } = member;
        println!("{name} {key} {match_index}");
        println!("{:?}", [voter, witness, leaving, heard, caught_up]);
    }
    let who = "gw-4".to_owned();
    let change = Change {
        members: vec![
            MemberOperation::Add {
                who: who.clone(),
                witness: false,
            },
            MemberOperation::Promote(who.clone()),
            MemberOperation::Demote(who.clone()),
            MemberOperation::Remove(who),
        ],
        settings: Some(Settings {
            lease_ms: 1_000,
            drift_ppm: 500,
            lease_reads: settings.lease_reads,
        }),
    };
    node.change(change).await.map(drop)
}

async fn presence(manager: PresenceManager, kv: &Kv) -> Result<()> {
    println!("{}", manager.active_nodes_count());
    for node in manager.active_nodes() {
        let ActiveNode {
            name,
            key,
            role,
            term,
            metric,
            tags,
        } = node;
        println!("{name} {key} {role} {term} {} {tags:?}", metric.value());
    }
    let agreed: Arc<AgreedMembers> = manager.agreed();
    println!("{}", agreed.revision);
    let mut changes: PresenceChanges = manager.changes();
    match changes.next().await {
        Some(PresenceChange::Event(PresenceEvent::Arrived(node)))
        | Some(PresenceChange::Event(PresenceEvent::Changed(node)))
        | Some(PresenceChange::Event(PresenceEvent::Departed(node))) => println!("{}", node.name),
        Some(PresenceChange::Missed(missed)) => println!("{missed}"),
        None => {}
    }
    let (members, mut changes): (AgreedMembers, AgreedChanges) = AgreedMembers::watch(kv).await?;
    for node in members.nodes {
        let AgreedNode { name, role, .. } = node;
        match role {
            AgreedRole::Voter | AgreedRole::Learner => println!("{name}"),
            AgreedRole::Witness | AgreedRole::Observer => println!("{name} {}", role.as_str()),
        }
    }
    let AgreedChange {
        revision,
        name,
        node,
        arrived,
    } = changes.next().await?;
    println!("{revision} {name} {} {arrived}", node.is_some());
    Ok(())
}

/// What a closure captures, what it gives back, and where its future runs.
async fn lead(node: RaftNode) -> Result<()> {
    let mut times = 0;
    let done: u64 = node
        .while_leader(|leadership| async move {
            println!("the only one, with fencing token {}", leadership.token());
            act(&leadership).await
        })
        .await?;
    node.while_leader(|leadership: Arc<Leadership>| {
        times += 1;
        let done = done + times;
        async move { println!("{} {done}", leadership.is_held()) }
    })
    .await?;
    println!("{times}");
    node.while_leader(act_alone).await?;
    let task = tokio::spawn(async move {
        let tokens = Arc::new(std::sync::Mutex::new(Vec::new()));
        node.while_leader(|leadership| {
            tokens.lock().expect("no panic").push(leadership.token());
            let tokens = Arc::clone(&tokens);
            async move {
                tokio::time::sleep(Duration::from_millis(2)).await;
                drop(tokens);
            }
        })
        .await
    });
    task.await.map_err(|_| Error::Closed)?
}

async fn act(leadership: &Leadership) -> u64 {
    let _: Duration = leadership.remaining();
    leadership.lost().await;
    leadership.token().0
}

async fn act_alone(leadership: Arc<Leadership>) {
    leadership.lost().await;
}

fn ranges() -> [KeyRange; 3] {
    let interval = KeyRange::Interval {
        from: "a".into(),
        to: Some(Value("b".into())),
    };
    assert!(interval.contains(b"aa") && interval.start() == "a");
    [
        KeyRange::Key("door".into()),
        KeyRange::Prefix("door/".into()),
        interval,
    ]
}

async fn the_state(kv: Kv) -> Result<()> {
    let kv: Kv = kv.with_timeout(SOON);
    let _: Duration = kv.timeout();
    kv.put("door", vec![1, 2]).await?;
    kv.put_with(String::from("door"), "open", Some(LeaseId(7)))
        .await?;
    kv.propose(Write::Delete { key: "door".into() }).await?;
    kv.delete("door").await?;
    let swap = kv.compare_and_swap("door", None, Some("open".into()));
    swap.await?;
    let _: i64 = kv.add("count", 1).await?;
    if let Some(pair) = kv.get("door").await? {
        let KeyValue {
            key,
            value,
            created,
            modified,
            version,
            lease,
        } = pair;
        println!("{key:?} {value:?} {created} {modified} {version} {lease}");
    }
    let [one, many, interval] = ranges();
    let RangeReading {
        revision,
        pairs,
        more,
        count,
    } = kv
        .range(RangeRequest {
            range: interval,
            after: None,
            limit: 10,
            keys_only: false,
            count_only: false,
        })
        .await?;
    println!("{revision} {} {more} {count:?}", pairs.len());
    let list: RangeReading = kv.list(many.clone()).await?;
    let mut watch: Watch = kv.watch(one, list.revision + 1);
    match watch.next().await {
        Ok(KeyEvent::Put(pair)) => println!("{:?}", pair.key),
        Ok(KeyEvent::Delete { key, revision }) => println!("{key:?} {revision}"),
        Err(Error::Compacted { oldest }) => println!("{oldest}"),
        Err(error) => return Err(error),
    }
    let (_, mut watch) = kv.list_and_watch(many).await?;
    let events: Vec<KeyEvent> = watch.next_batch().await?;
    println!(
        "{:?}",
        events.first().map(|e| (e.key().len(), e.revision()))
    );
    transact(&kv).await?;
    leases(&kv).await
}

async fn transact(kv: &Kv) -> Result<()> {
    let condition = |target, comparison| Condition {
        key: "door".into(),
        target,
        comparison,
    };
    let Transacted {
        revision,
        succeeded,
        results,
        term,
    } = kv
        .transact(Transaction {
            conditions: vec![
                condition(Target::Value("open".into()), Comparison::Equal),
                condition(Target::Version(1), Comparison::NotEqual),
                condition(Target::Created(1), Comparison::Less),
                condition(Target::Modified(1), Comparison::Greater),
                condition(Target::Lease(LeaseId::NONE), Comparison::Equal),
            ],
            then: vec![
                Action::Put {
                    key: "door".into(),
                    value: "shut".into(),
                    lease: None,
                },
                Action::Get {
                    range: KeyRange::Key("door".into()),
                    oldest: 0,
                },
            ],
            otherwise: vec![
                Action::Delete(KeyRange::Key("door".into())),
                Action::Add {
                    key: "count".into(),
                    delta: 1,
                },
            ],
        })
        .await?;
    println!("{revision} {succeeded} {term}");
    for result in results {
        match result {
            ActionResult::Put => {}
            ActionResult::Deleted(count) => println!("{count}"),
            ActionResult::Got(pairs) => println!("{}", pairs.len()),
            ActionResult::Sum(sum) => println!("{sum}"),
        }
    }
    Ok(())
}

async fn leases(kv: &Kv) -> Result<()> {
    let granted: Granted = kv.grant(SOON).await?;
    let Granted { grant, asked_at } = kv.keep_alive(granted.lease()).await?;
    let LeaseGrant {
        lease,
        ttl_ms,
        drift_ppm,
    } = grant;
    println!("{lease} {ttl_ms} {drift_ppm} {:?}", grant.certain());
    let until: Time = granted.until();
    let _: Duration = until.since(asked_at);
    let LeaseStatus {
        lease,
        ttl_ms,
        remaining_ms,
        keys,
    } = kv.lease(lease).await?;
    println!("{ttl_ms} {remaining_ms} {keys}");
    let _: Vec<LeaseId> = kv.leases().await?;
    kv.revoke(lease).await.map(drop)
}

async fn sessions(kv: &Kv) -> Result<()> {
    let session: Session = Session::begin(kv, SOON).await?;
    let _: (LeaseId, Duration, &Kv) = (session.lease(), session.ttl(), session.kv());
    println!("{:?} {}", session.until(), session.is_alive());
    let _: Option<Time> = *session.watch_until().borrow();
    let lock: Held = session.lock("press-7").await?;
    let token: LockToken = lock.token();
    println!("{token} {} {}", token.value(), lock.term());
    println!("{:?} {}", lock.until(), lock.is_held());
    println!("{}", lock.session().lease());
    tokio::select! {
        () = lock.lost() => {}
        () = session.ended() => {}
    }
    lock.release().await?;
    let _: Option<Held> = session.try_lock("press-7").await?;
    let _: Held = session.semaphore("ovens", 2).await?;
    let _: Option<Held> = session.try_semaphore("ovens", 2).await?;
    let _: Held = session.campaign("controller", "north").await?;
    if let Some((value, token)) = kv.elected("controller").await? {
        println!("{value:?} {token}");
    }
    let _: Option<LockToken> = kv.lock_holder("press-7").await?;
    let _: Watch = kv.watch_election("controller").await?;
    let _: u64 = session.barrier("start", 3).await?;
    kv.reset_barrier("start").await?;
    let mut work: Work = session.work("lines", "a", ["line-1", "line-2"]).await?;
    let Assignment {
        revision,
        members,
        mine,
    } = work.next().await?;
    let _: (u64, BTreeSet<String>, Vec<String>) = (revision, members, mine);
    let _: Work = kv.node_work("gw-1", vec![String::from("line-1")]);
    session.end().await
}

async fn from_outside(key: Option<ClusterKey>) -> Result<()> {
    let keys = key.clone();
    let client = Client::connect(broker()?, "raft", "plant-a", keys, SOON).await?;
    client.kv().put("door", "open").await?;
    client.set_keys(key.clone()).await?;
    let keys = key.clone();
    let mut remote = Remote::connect(broker()?, "raft", "plant-a", keys, SOON).await?;
    remote.propose(Write::put("door", "open")).await?;
    remote.put("door", "open").await?;
    let _: Reading = remote.get("door").await?;
    let swap = remote.compare_and_swap("door", None, Some("open".into()));
    swap.await?;
    let _: String = remote.transfer(None).await?;
    let _: Members = remote.members().await?;
    let _: Members = remote.change(Change::default()).await?;
    let (node, _): (String, Reading) = remote.get_stale("door", None).await?;
    for status in remote.statuses(SOON).await? {
        let NodeStatus {
            node,
            role,
            leader,
            voters,
            trouble,
            ..
        } = status;
        println!("{node} {role} {leader:?} {voters:?} {trouble:?}");
    }
    let _: Option<NodeStatus> = remote.status_of(&node, SOON).await?;
    let _: Option<NodeStatus> = remote.leading(SOON).await?;
    remote.leader_changed(SOON).await?;
    let _: &BTreeMap<String, Vec<String>> = remote.not_formed();
    remote.set_keys(key)?;
    let saved: SavedSnapshot = remote.save_snapshot(None, false).await?;
    remote.close().await;
    snapshots(&saved)?;
    let tags = [("site".to_owned(), "north".to_owned())];
    let _: Observer = Observer::start(broker()?, "raft", "plant-a", "sensor-17", None, tags)?;
    let home = "homeassistant";
    raft_over_mqtt::remove_from_home_assistant(broker()?, "raft", "plant-a", home, SOON).await?;
    let mut probe = Probe::connect(broker()?, &["raft/#".to_owned()], SOON).await?;
    probe.publish("raft/test", "hello")?;
    let Probed { topic, payload } = probe.next().await?;
    println!("{topic} {}", payload.len());
    probe.close().await;
    let _: usize = Probe::clear_retained(broker()?, "raft/plant-a", SOON).await?;
    Ok(())
}

/// The items of the second release.
async fn further_settings(builder: NodeBuilder) -> Result<()> {
    let _: NodeBuilder = builder.one_session();
    let mqtt = broker()?
        .alpn("mqtt")
        .client_id("gw-1")
        .password_file("password")
        .client_id_below("gw-1")?;
    println!("{}", mqtt.has_files());
    mqtt.check_files()?;
    let timeout: Timeout = Timeout::overall(SOON);
    let _: (Duration, Duration) = (timeout.limit(), timeout.left());
    let client = Client::connect(mqtt.clone(), "raft", "plant-a", None, timeout).await?;
    let _: (Option<String>, Option<DisconnectReason>) =
        (client.broker_fault(), client.last_disconnect());
    let each = Timeout::each(SOON);
    let remote = Remote::connect(mqtt.clone(), "raft", "plant-a", None, each).await?;
    let mut outage = Outage::default();
    if let Some(why) = remote.last_disconnect()
        && let Some(line) = outage.tell(&why.kind().to_string())
    {
        println!("{line}");
    }
    outage.end();
    let _: Doctor = Doctor::new(mqtt, "raft", "plant-a", "gw-1", None)
        .data_dir("/var/lib/mqraft")
        .one_session(true)
        .force_login(false);
    let nap: Duration = raft_over_mqtt::nap(SOON);
    raft_over_mqtt::sleep_until(raft_over_mqtt::now() + nap).await;
    let file = Path::new("cluster.key");
    println!("{}", raft_over_mqtt::input::read_text(file)?);
    let _: KeyFile = KeyFile::read(file)?;
    let _: std::result::Result<Version, VersionError> = "5".parse();
    Ok(())
}

fn snapshots(saved: &SavedSnapshot) -> Result<()> {
    let meta: &SavedMeta = saved.meta();
    println!("{} {} {}", meta.cluster(), meta.node, meta.revision);
    println!("{} {}", meta.complete, saved.state_bytes());
    let _: u64 = raft_over_mqtt::write_snapshot("plant-a.snapshot", saved)?;
    let read = raft_over_mqtt::read_snapshot(PathBuf::from("plant-a.snapshot"))?;
    raft_over_mqtt::replace_file("copy", &read.to_bytes())?;
    let new = raft_over_mqtt::restore_snapshot(&read, "/var/lib/new", "gw-1", Some("plant-b"))?;
    let NewCluster {
        id,
        cluster,
        formation,
        term,
        index,
        revision,
        ..
    } = new;
    println!("{id} {cluster} {formation:?} {term} {index} {revision}");
    let recovery: Recovery = raft_over_mqtt::recover("/var/lib/old", "/var/lib/new", None)?;
    println!("{} {}", recovery.node, recovery.voters.join(" "));
    println!("{} {}", recovery.was_voter, recovery.torn);
    println!("{} {}", recovery.last_index, recovery.committed_index);
    println!("{} {}", recovery.keys, recovery.new.cluster);
    Ok(())
}

async fn look_at_a_broker(key: ClusterKey) -> Result<()> {
    let report: Report = Doctor::new(broker()?, "raft", "plant-a", "gw-1", key)
        .voters(["gw-1", "gw-2"])
        .timing(Duration::from_secs(1), None)
        .requests(true)
        .mirror(true)
        .thorough(false)
        .timeout(SOON)
        .examine_until(std::future::pending())
        .await?;
    println!("{} {}", report.broker, report.is_complete());
    for finding in &report.findings {
        match finding {
            Finding::NotConnected(reason) => println!("{}", why(reason)),
            Finding::Connected { version, took } => println!("{version} {took:?}"),
            Finding::Topic {
                topic,
                purpose: Purpose::Own | Purpose::Peer | Purpose::Broadcast,
                outcome: Outcome::PublishRefused(_) | Outcome::SubscribeRefused,
            } => println!("{topic}"),
            Finding::RoundTrip(RoundTrip { samples, max, .. }) => println!("{samples} {max:?}"),
            finding => println!("{}", finding.severity() == Severity::Fine),
        }
    }
    let pace = Pace {
        round_trip: SOON,
        large_frame: None,
    };
    let timeouts = Timeouts::of(SOON, SOON, pace);
    println!("{:?} {:?}", timeouts.recommended, timeouts.severity());
    match report.severity() {
        Severity::Fine | Severity::Advice | Severity::Warning | Severity::Fault => Ok(()),
    }
}

fn rights() -> Result<Vec<Right>> {
    let rights = Rights::new("raft", "plant-a")?
        .requests(true)
        .mirror(true)
        .home_assistant(Some("homeassistant".to_owned()))
        .legacy(None);
    assert_eq!(rights.root(), "raft/plant-a");
    let mut all = rights.node("gw-1")?;
    all.extend(rights.any_node("%u"));
    all.extend(rights.client());
    all.extend(rights.reader());
    all.extend(rights.asker("panel")?);
    for Right { access, .. } in &all {
        match access {
            Access::Read | Access::Write | Access::ReadWrite => {}
        }
    }
    Ok(all)
}

/// Every variant, without a wildcard.
fn in_words(write: &Write, condition: &Condition, version: Version) -> &'static str {
    match write {
        Write::Put { key: _, value, .. } if value.is_empty() => "clear",
        Write::Put { .. } | Write::CompareAndSwap { .. } | Write::Delete { key: _ } => "one key",
        Write::Grant { ttl_ms: _ } | Write::Revoke(_) | Write::Expire(_) => "a lease",
        Write::Own(actions) if actions.is_empty() => "nothing",
        Write::Transaction(Transaction { then: actions, .. }) | Write::Own(actions) => {
            match &actions[0] {
                Action::Put { .. } | Action::Delete(_) | Action::Add { .. } => "write",
                Action::Get { range, oldest: _ } => match range {
                    KeyRange::Key(_) | KeyRange::Prefix(_) | KeyRange::Interval { .. } => "read",
                },
            }
        }
    };
    match (&condition.target, condition.comparison) {
        (Target::Value(_) | Target::Version(_), Comparison::Equal | Comparison::NotEqual) => "same",
        (Target::Created(_) | Target::Modified(_), Comparison::Less) => "before",
        (Target::Lease(_), Comparison::Greater) => "another",
        (_, Comparison::Equal | Comparison::NotEqual) => "others",
        (_, Comparison::Less | Comparison::Greater) => match version {
            Version::Auto | Version::V5 | Version::V311 => "in order",
        },
    }
}

/// How a program decides what to do next.
fn advice(error: &Error) -> &'static str {
    match error {
        Error::Unknown(after) if *after > SOON => "read, then write again",
        Error::Unknown(_) | Error::TimedOut(_) | Error::Busy => "try again",
        Error::Connect(reason) => why(reason),
        Error::Stopped(reason) => match reason {
            StopReason::NameTaken(_) | StopReason::Removed => "look for the other one",
            StopReason::Twin(_) => "empty the copy",
            StopReason::NoWitness | StopReason::Witness => "start it as what it is",
            StopReason::Snapshot(_) => "upgrade",
        },
        Error::NotYet(_, _) | Error::Refused(_) => "ask an operator",
        Error::Compacted { oldest: _ } | Error::NoSuchLease => "begin anew",
        Error::Full(_) | Error::TooLarge(_) => "store less",
        Error::Name { source, .. } if *source == NameError::Empty => "give it a name",
        Error::Name { .. } | Error::Prefix(_) | Error::OtherPrefix { .. } => "name it otherwise",
        Error::Metric(_) | Error::Tags(_) | Error::Timing(_) | Error::Voters(_) => "settings",
        Error::FrameVersion(_) | Error::Missing(_) | Error::Insecure { .. } => "settings",
        Error::TooManyBrokers(_) | Error::Mqtt(_) => "settings",
        Error::Open(_) | Error::Disk(_) | Error::Formation(_) | Error::Unfinished(_) => "the disk",
        Error::File { .. } | Error::Snapshot { .. } | Error::Copy(_) => "the file",
        Error::Found(_) | Error::NotEmpty(_) => "another directory",
        Error::Ended(error) => advice(error),
        Error::Unexpected | Error::Closed | Error::Random(_) => "end",
        _ => "tell a person",
    }
}

fn why(reason: &DisconnectReason) -> &'static str {
    match reason {
        DisconnectReason::NotAuthorised | DisconnectReason::BadCredentials => "credentials",
        DisconnectReason::Unreachable { .. } | DisconnectReason::Broken { .. } => "network",
        reason if reason.is_permanent() => "settings",
        _ => "later",
    }
}
