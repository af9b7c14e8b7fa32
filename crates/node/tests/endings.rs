//! Runs the cases of `endings.txt` against the async and the blocking API.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;

use raft_over_mqtt::Error;
use raft_over_mqtt::blocking::RaftNode;
use raft_over_mqtt::kv::Kv;
use testkit::{Broker, temp_dir, wait_for};

use crate::common::{NAMES, SOON, STEADY_LEASE, mqtt, until, voter};

/// One case, and what its work has done so far.
#[derive(Default)]
struct Case {
    consumes: bool,
    work: &'static str,
    runs: AtomicU32,
    /// The keys of the first run.
    kv: OnceLock<Kv>,
    may_end: AtomicBool,
    has_next_message: AtomicBool,
}

impl Case {
    async fn run(&self, kv: Kv, payload: &[u8]) -> io::Result<()> {
        if payload == b"next" {
            self.has_next_message.store(true, SeqCst);
            return Ok(());
        }
        if self.runs.fetch_add(1, SeqCst) > 0 {
            return Ok(());
        }
        self.kv.set(kv.clone()).unwrap();
        until(SOON, "the state", || self.may_end.load(SeqCst)).await;
        kv.put("door", "open").await.unwrap();
        match self.work {
            "returns" => Ok(()),
            "throws" => Err(io::Error::other("stale token")),
            _ => std::future::pending().await,
        }
    }
}

/// Makes the call of a case. Returns `None` if it was cancelled.
type Api = fn(&RaftNode, &Case) -> Option<io::Result<()>>;

fn call_async(node: &RaftNode, case: &Case) -> Option<io::Result<()>> {
    let call = async {
        let node = node.as_async();
        if case.consumes {
            return node
                .consume("test", [topic(node)], async |it, out| {
                    case.run(out.kv(), &it.payload).await
                })
                .await;
        }
        node.try_lead(async |leadership| {
            leadership.is_stop_requested();
            case.run(leadership.kv(), b"").await?;
            leadership.is_stop_requested();
            Ok(())
        })
        .await
    };
    node.block_on(async {
        tokio::select! {
            done = call => Some(done),
            () = until(SOON, "the state", || case.may_end.load(SeqCst)), if case.work == "is-cancelled" => None,
        }
    })
}

fn call_blocking(node: &RaftNode, case: &Case) -> Option<io::Result<()>> {
    let run = |kv: &Kv, payload: &[u8]| node.block_on(case.run(kv.clone(), payload));
    Some(match case.consumes {
        true => node.consume("test", [topic(node.as_async())], |it, out| {
            run(out.kv().as_async(), &it.payload)
        }),
        false => node.try_lead(|leadership| run(leadership.kv().as_async(), b"")),
    })
}

fn topic(node: &raft_over_mqtt::RaftNode) -> String {
    format!("in/{}", node.name())
}

/// Stops the node even if an assertion fails, which ends the threads that use it.
struct StopOnDrop<'a>(&'a RaftNode);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        let _ = self.0.shutdown();
    }
}

fn check(api: Api, url: &str, line: &'static str) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let (name, state, dir) = (words[..3].join("-"), words[1], temp_dir());
    let names = [&*name, NAMES[1]];
    let [node, standby] = names.map(|it| {
        let node = voter(mqtt(url), it, &dir).voters(names).cluster(&name);
        node.election_timeout(STEADY_LEASE)
            .start_blocking()
            .unwrap()
    });
    let case = Case {
        consumes: words[0] == "consume",
        work: words[2],
        ..Case::default()
    };
    let transfer = |to| {
        standby
            .block_on(standby.as_async().admin().transfer(Some(to)))
            .is_ok()
    };
    let result = thread::scope(|scope| {
        let stop = StopOnDrop(&node);
        let call = scope.spawn(|| api(&node, &case));
        assert!(wait_for(SOON, || transfer(names[0])), "{line}");
        if case.consumes {
            assert!(
                wait_for(SOON, || matches!(node.get("_/consumer/test"), Ok(Some(_)))),
                "{line}"
            );
            for payload in ["first", "next"] {
                node.messaging()
                    .publish(topic(node.as_async()), payload)
                    .unwrap();
            }
        }
        assert!(wait_for(SOON, || case.kv.get().is_some()), "{line}");
        match state {
            "handing-over" => drop(scope.spawn(|| transfer(names[1]))),
            "stopping" => drop(scope.spawn(|| node.shutdown())),
            _ => {}
        }
        assert!(
            wait_for(SOON, || state == "leading" || !node.is_leader()),
            "{line}"
        );
        case.may_end.store(true, SeqCst);
        assert!(
            wait_for(SOON, || call.is_finished()
                || case.has_next_message.load(SeqCst)),
            "{line}"
        );
        drop(stop);
        call.join().unwrap()
    });
    let result = result.map_or("cancelled", |done| done.map_or("error", |()| "ok"));
    let log = node.as_async().log_lines(0);
    let is_logged = log
        .iter()
        .any(|it| it.message.contains("the work failed") || it.message.contains("stale token"));
    let (runs, logged) = (
        case.runs.load(SeqCst).to_string(),
        if is_logged { "yes" } else { "no" },
    );
    assert_eq!([result, &runs, logged], words[3..], "{line}");
    let late = node.block_on(case.kv.get().unwrap().put("door", "late"));
    assert!(
        matches!(late, Err(Error::LeadershipLost)),
        "{line}: {late:?}"
    );
}

fn check_all(api: Api, applies: fn(&str) -> bool) {
    let broker = Broker::start();
    let (url, lines) = (&broker.url(), include_str!("endings.txt").lines());
    let cases: Vec<&str> = lines
        .filter(|it| !it.starts_with('#') && applies(it))
        .collect();
    // All at once would starve the nodes of a slow machine beyond their leases.
    for batch in cases.chunks(4) {
        thread::scope(|scope| {
            for &line in batch {
                scope.spawn(move || check(api, url, line));
            }
        });
    }
}

#[test]
fn async_work_ends_as_the_table_says() {
    check_all(call_async, |_| true);
}

#[test]
fn blocking_work_ends_as_the_table_says() {
    check_all(call_blocking, |line| !line.contains("cancelled"));
}
