//! A node without `data_dir` keeps its keys under every address of its broker, and never takes them to another broker.
//!
//! The default directory depends on the environment, so each node is a process that runs the test [`node`].

#![cfg(unix)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use raft_over_mqtt::{ErrorKind, RaftNode};
use testkit::{Broker, PlainClient, Process, SlowPath, TempDir, temp_dir};

use crate::common::SOON;

/// Holds `BROKER NAME TASK` in a process that is to be a node.
const ARGUMENTS: &str = "MQRAFT_TEST_DEFAULT_DIR";

/// Does its task, and prints the result.
#[tokio::test]
#[ignore = "a process of the other tests in this file"]
async fn node() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else {
        return;
    };
    let [broker, name, task] = arguments.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{ARGUMENTS} holds three words");
    };
    let mut node = RaftNode::elect(broker, name).unwrap();
    if task == "count-ephemeral" {
        node = node.ephemeral();
    }
    let node = match node.start().await {
        Ok(node) => node,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::DataDir, "{error}");
            return println!("result: {error}");
        }
    };
    let directory = node.data_dir().display().to_string();
    let result = match task {
        "start" => Ok(directory),
        "lead" => node.wait_for_leader(SOON).await.map(|_| directory),
        "stay" => std::future::pending().await,
        _ => (node.kv().with_timeout(SOON).add("invoice", 1).await).map(|it| it.to_string()),
    };
    node.shutdown().await.unwrap();
    println!("result: {}", result.unwrap_or_else(|it| it.to_string()));
}

/// A user's state folder.
struct Home(TempDir);

impl Home {
    fn new() -> Home {
        Home(temp_dir())
    }

    fn command(&self, url: &str, name: &str, task: &str) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "elect::default_dir::node",
                "--ignored",
                "--nocapture",
            ])
            .env(ARGUMENTS, format!("{url} {name} {task}"))
            .env("XDG_STATE_HOME", self.0.path());
        command
    }

    /// Runs the node gw-1 to its end.
    fn run(&self, url: &str, task: &str) -> String {
        result_of(self.command(url, "gw-1", task))
    }

    /// The directory of gw-1, as all releases name it.
    fn dir(&self, host: &str, port: u16) -> PathBuf {
        let path = format!("raft-over-mqtt/raft_default@{host}-{port}/gw-1");
        self.0.path().join(path)
    }
}

fn result_of(command: Command) -> String {
    let mut process = Process::start_with(command, |it| it);
    assert!(
        testkit::wait_for(2 * SOON, || process.has_ended()),
        "{}",
        process.log()
    );
    let output = process.stdout();
    let Some((_, result)) = output.split_once("result: ") else {
        panic!("{output}{}", process.log());
    };
    result.lines().next().unwrap().to_owned()
}

fn localhost(broker: &Broker) -> String {
    format!("mqtt://localhost:{}", broker.port())
}

fn forget_leader(broker: &Broker) {
    PlainClient::connect(&broker.url()).retain("raft/default/leader", "");
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().flatten() {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

#[track_caller]
fn assert_names(refusal: &str, dirs: &[PathBuf]) {
    assert!(refusal.contains("`data_dir`"), "{refusal}");
    for dir in dirs {
        assert!(refusal.contains(dir.to_str().unwrap()), "{refusal}");
    }
}

#[test]
fn a_count_continues_when_localhost_becomes_an_ip_address() {
    let (broker, home) = (Broker::start(), Home::new());
    assert_eq!(home.run(&localhost(&broker), "count"), "1");
    forget_leader(&broker);
    // An earlier release may have left this one.
    fs::create_dir_all(home.dir("127.0.0.1", broker.port())).unwrap();
    assert_eq!(home.run(&broker.url(), "count"), "2");
}

#[test]
fn a_count_continues_on_another_port_of_the_same_broker() {
    let (broker, home) = (Broker::start(), Home::new());
    let other_port = SlowPath::to(broker.port(), Duration::ZERO);
    assert_eq!(home.run(&broker.url(), "count"), "1");
    assert_eq!(home.run(&other_port.url(), "count"), "2");

    // The broker is needed only once.
    let (url, dir) = (other_port.url(), home.dir("127.0.0.1", broker.port()));
    drop((other_port, broker));
    assert_eq!(Path::new(&home.run(&url, "start")), dir);
}

#[test]
fn keys_go_to_another_broker_only_when_the_user_moves_them() {
    let (old, new, home) = (Broker::start(), Broker::start(), Home::new());
    let dirs = [&old, &new].map(|it| home.dir("127.0.0.1", it.port()));
    assert_eq!(home.run(&old.url(), "count"), "1");
    assert_names(&home.run(&new.url(), "count"), &dirs);
    fs::rename(&dirs[0], &dirs[1]).unwrap();
    assert_eq!(home.run(&new.url(), "count"), "2");
}

#[test]
fn a_test_broker_and_a_production_broker_keep_their_own_keys() {
    let (test, production, home) = (Broker::start(), Broker::start(), Home::new());
    let dirs = [&test, &production].map(|it| home.dir("127.0.0.1", it.port()));
    assert_eq!(home.run(&test.url(), "count"), "1");

    // The production broker already names a cluster, which is another one.
    let elsewhere = Home::new();
    result_of(elsewhere.command(&production.url(), "gw-2", "lead"));
    assert_names(&home.run(&production.url(), "count"), &dirs);

    fs::create_dir(&dirs[1]).unwrap();
    assert_eq!(home.run(&production.url(), "count"), "1");
    assert_eq!(home.run(&localhost(&test), "count"), "2");
}

#[test]
fn two_clusters_of_one_broker_are_refused_and_the_newer_of_one_cluster_is_taken() {
    let (broker, home) = (Broker::start(), Home::new());
    let dirs = ["127.0.0.1", "localhost"].map(|host| home.dir(host, broker.port()));
    assert_eq!(home.run(&broker.url(), "count"), "1");
    let older = temp_dir();
    copy(&dirs[0], older.path());
    assert_eq!(home.run(&broker.url(), "count"), "2");
    copy(older.path(), &dirs[1]);
    assert_eq!(home.run(&localhost(&broker), "count"), "3");

    let (other_broker, other) = (Broker::start(), Home::new());
    assert_eq!(other.run(&other_broker.url(), "count"), "1");
    fs::remove_dir_all(&dirs[1]).unwrap();
    copy(&other.dir("127.0.0.1", other_broker.port()), &dirs[1]);
    assert_names(&home.run(&broker.url(), "count"), &dirs);
}

#[test]
fn a_damaged_directory_with_keys_is_not_passed_over() {
    let (broker, other, home) = (Broker::start(), Broker::start(), Home::new());
    let dir = home.dir("127.0.0.1", broker.port());
    assert_eq!(home.run(&broker.url(), "count"), "1");
    fs::write(dir.join("identity"), "damaged").unwrap();
    let refusal = home.run(&localhost(&broker), "count");
    assert!(refusal.contains("identity"), "{refusal}");
    assert_names(&home.run(&other.url(), "count"), &[dir]);
}

#[test]
fn a_directory_without_keys_stops_no_start() {
    let (one, other, home) = (Broker::start(), Broker::start(), Home::new());
    let dirs = [&one, &other].map(|it| home.dir("127.0.0.1", it.port()));
    assert_eq!(Path::new(&home.run(&one.url(), "lead")), dirs[0]);
    assert_eq!(Path::new(&home.run(&localhost(&one), "start")), dirs[0]);

    let running = Process::start_with(home.command(&one.url(), "gw-1", "stay"), |it| it);
    let is_locked = || fs::read(dirs[0].join("LOCK")).is_ok_and(|it| !it.is_empty());
    running.expect_soon(is_locked);
    assert_eq!(Path::new(&home.run(&other.url(), "start")), dirs[1]);
    drop(running);

    fs::write(dirs[0].join("identity"), "damaged").unwrap();
    let new = home.run(&localhost(&one), "start");
    assert_eq!(Path::new(&new), home.dir("localhost", one.port()));
}

#[test]
fn a_new_name_waits_for_the_keys_that_were_stored_under_another_spelling() {
    let (broker, home) = (Broker::start(), Home::new());
    assert_eq!(home.run(&localhost(&broker), "count"), "1");
    forget_leader(&broker);
    let new = Process::start_with(home.command(&broker.url(), "gw-2", "stay"), |it| it);
    new.expect_log(home.dir("localhost", broker.port()).to_str().unwrap());
}

#[test]
fn only_an_ephemeral_node_writes_keys_in_the_temporary_folder() {
    let (broker, home) = (Broker::start(), Home::new());
    let file = home.0.path().join("file");
    fs::write(&file, "").unwrap();
    let run = |task| {
        let mut command = home.command(&broker.url(), "gw-1", task);
        command.env("XDG_STATE_HOME", &file).env("HOME", &file);
        command
            .env_remove("STATE_DIRECTORY")
            .env("TMPDIR", home.0.path());
        result_of(command)
    };
    let dir = PathBuf::from(run("lead"));
    assert!(dir.starts_with(home.0.path()), "{dir:?}");
    assert_names(&run("count"), &[dir]);
    assert_eq!(run("count-ephemeral"), "1");
}
