//! The module `blocking`, from threads that have no runtime.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use mqtt::broker::EmbeddedBroker;
use raft_over_mqtt::blocking::RaftNode;
use raft_over_mqtt::kv::{KeyEvent, KeyRange};
use raft_over_mqtt::presence::{PresenceChange, PresenceEvent};
use raft_over_mqtt::{Error, NodeBuilder};
use testkit::{TempDir, sized, wait_for};

use crate::common::{NAMES, SOON, mqtt, steady, voter};

/// Three voters, of which the first leads.
struct Three {
    nodes: [RaftNode; 3],
    _broker: (EmbeddedBroker, tokio::runtime::Runtime),
    _dir: TempDir,
}

fn three(configure: impl Fn(NodeBuilder) -> NodeBuilder) -> Three {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let broker = runtime.block_on(EmbeddedBroker::start()).expect("a broker");
    let dir = TempDir::new().expect("a directory");
    let nodes = NAMES.map(|name| {
        let metric = if name == NAMES[0] { 1.0 } else { 2.0 };
        let node = voter(mqtt(&broker.url()), name, &dir).metric(metric);
        configure(node).start_blocking().expect("it starts")
    });
    assert!(wait_for(SOON, || nodes[0].is_leader()));
    Three {
        nodes,
        _broker: (broker, runtime),
        _dir: dir,
    }
}

fn another_leads(nodes: &[RaftNode]) -> bool {
    wait_for(SOON, || nodes[1..].iter().any(RaftNode::is_leader))
}

#[test]
fn a_callback_ends_blocking_work_and_work_without_one_is_waited_for() {
    for has_callback in [true, false] {
        let cluster = three(|node| node.stall_timeout(Duration::from_secs(3600)));
        let [a, b, _] = &cluster.nodes;
        let ((stop, stopped), (reports, steps)) = (mpsc::channel(), mpsc::channel());
        let (node, callback) = (a.clone(), stop.clone());
        let work = thread::spawn(move || {
            node.try_lead(|leadership| {
                let stop = callback.clone();
                if has_callback {
                    leadership.on_stop(move || stop.send(()).expect("it waits"))?;
                }
                reports.send("began").expect("the test waits");
                stopped.recv().expect("a sender");
                reports.send("ended").expect("the test waits");
                Ok::<_, Error>(())
            })
        });
        assert_eq!(steps.recv_timeout(SOON), Ok("began"));
        b.is_leader();
        a.step_down(Duration::from_secs(3600)).expect("it runs");
        if !has_callback {
            assert!(wait_for(SOON, || !a.is_leader()));
            assert!(!wait_for(Duration::from_secs(3), || b.is_leader()));
            stop.send(()).expect("it waits");
        }
        assert!(another_leads(&cluster.nodes));
        assert_eq!(steps.try_recv(), Ok("ended"));
        a.shutdown().expect("it stops");
        work.join().expect("no panic").expect("no error");
    }
}

#[test]
fn keys_are_written_read_and_watched() {
    let cluster = three(|node| node);
    let [a, b, _] = &cluster.nodes;
    let door = String::from("door/1");
    a.put(&door, "shut").expect("a leader");
    let doors = KeyRange::Prefix("door/".into());
    let (listed, mut watch) = b.list_and_watch(doors.clone()).expect("a leader");
    assert_eq!(listed, a.list(doors).expect("a leader"));
    assert_eq!(listed.len(), 1);
    let nothing = watch.next_timeout(Duration::from_millis(1));
    assert!(matches!(nothing, Err(RecvTimeoutError::Timeout)));

    let swapped = b.compare_and_swap(&door, Some("shut".into()), Some("open".into()));
    assert!(swapped.expect("a leader").applied);
    assert_eq!(a.get(door.as_str()).expect("a leader"), Some("open".into()));
    assert!(a.delete(&door).expect("a leader").applied);
    assert!(matches!(watch.next_timeout(SOON), Ok(Ok(KeyEvent::Put(_)))));
    assert!(matches!(watch.next(), Some(Ok(KeyEvent::Delete { .. }))));

    b.shutdown().expect("it stops");
    assert!(matches!(watch.next(), Some(Err(Error::Closed))));
    assert!(watch.next().is_none());
}

#[test]
fn dropping_the_last_handle_stops_the_node_even_inside_a_runtime() {
    let cluster = three(|node| node);
    let [a, b, _c] = cluster.nodes;
    assert!(wait_for(SOON, || b.active_nodes().len() == 3));
    let mut changes = b.presence_changes();
    let stopped = a.as_async().clone();
    cluster._broker.1.block_on(async { drop(a) });
    assert!(!stopped.status().connected);
    while !matches!(
        changes.next_timeout(SOON).expect("a change"),
        PresenceChange::Event(PresenceEvent::Departed(node)) if node.name.as_str() == NAMES[0]
    ) {}
}

#[test]
fn work_wakes_when_the_lead_is_lost_and_starts_again_when_it_returns() {
    let cluster = three(steady);
    let [a, ..] = &cluster.nodes;
    let (report, tokens) = mpsc::channel();
    thread::scope(|scope| {
        let work = scope.spawn(|| {
            let mut is_first = true;
            a.lead(|leadership| {
                report.send(leadership.token()).expect("the test listens");
                std::mem::take(&mut is_first) && leadership.sleep(2 * SOON)
            })
        });
        let first = tokens.recv_timeout(SOON).expect("it works");
        a.step_down(2 * SOON).expect("it runs");
        assert!(another_leads(&cluster.nodes));
        assert!(!work.is_finished());
        a.step_down(Duration::ZERO).expect("it runs");
        // The lead returns after a back-off, which each further election prolongs.
        assert!(tokens.recv_timeout(4 * SOON).expect("it works again") > first);
        assert!(work.join().expect("no panic").is_ok());
    });
}

#[test]
fn work_that_fails_gives_up_the_lead() {
    let cluster = three(|node| node);
    let done = cluster.nodes[0].try_lead(|_| Err(Error::Busy));
    assert!(matches!(done, Err(Error::Busy)));
    assert!(another_leads(&cluster.nodes));
}

#[test]
fn work_that_panics_gives_up_the_lead() {
    let cluster = three(|node| node);
    let work = || cluster.nodes[0].lead(|_| panic!("a bug in the work"));
    assert!(catch_unwind::<_, Result<(), Error>>(AssertUnwindSafe(work)).is_err());
    assert!(another_leads(&cluster.nodes));
}

#[test]
fn work_that_hangs_gives_up_the_lead_when_it_returns_but_work_that_sleeps_does_not() {
    let _turn = testkit::Turn::timed();
    let [stall, longer] = sized([2_000, 3_000], [500, 1_500]).map(Duration::from_millis);
    let cluster = three(|node| steady(node).stall_timeout(stall));
    let [a, ..] = &cluster.nodes;
    let ended = a.lead(|leadership| {
        assert!(leadership.sleep(longer), "sleeping is not a stall");
        assert!(wait_for(SOON, || !a.is_leader()), "this wait is one");
        assert!(wait_for(SOON, || !a.health().expect("it runs").is_node_ok));
        let others = || cluster.nodes[1..].iter().any(RaftNode::is_leader);
        assert!(!wait_for(longer, others));
        a.shutdown().expect("it stops");
    });
    assert!(matches!(ended, Err(Error::Closed)), "{ended:?}");
    assert!(another_leads(&cluster.nodes));
}

#[test]
fn a_node_on_a_runtime_that_is_not_running_warns() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    let broker = runtime.block_on(EmbeddedBroker::start()).expect("a broker");
    let dir = TempDir::new().expect("a directory");
    let node = runtime.block_on(voter(mqtt(&broker.url()), NAMES[0], &dir).start());
    let node = node.expect("it starts");
    let has_warned = || {
        node.log_lines(0)
            .iter()
            .any(|line| line.message.contains("start_blocking"))
    };
    assert!(wait_for(SOON, has_warned));
    drop(runtime);
}
