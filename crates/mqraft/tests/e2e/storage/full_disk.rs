//! A disk that runs full: the node stops and says so, nothing acknowledged is lost, and with room
//! it goes on.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use raft_over_mqtt::{Client, Error, Mqtt};
use testkit::{Bench, Process, Text, client, runtime, todays_program};

const SOON: Duration = Duration::from_mins(1);
const VALUE: usize = 32 << 10;

#[test]
fn a_full_disk_stops_the_node_and_loses_nothing() {
    let bench = Bench::start();
    // Room for the log's first two segments and little more.
    let Some(disk) = SmallDisk::mount_or_skip(bench.path("disk"), "size=10m") else {
        return;
    };
    let mut node = start_node(&bench);
    let acknowledged = runtime().block_on(fill(&bench));
    assert!(acknowledged > 0, "some writes fit");
    node.expect_exit(6);
    node.assert_logged("no space left");

    disk.resize("size=200m");
    let _node = start_node(&bench);
    runtime().block_on(async {
        let client = client(&bench.url()).await;
        for number in 0..acknowledged {
            let reading = client
                .kv()
                .read(format!("key-{number}"))
                .await
                .expect("a read");
            let length = reading.value.map(|value| value.0.len());
            assert_eq!(length, Some(VALUE), "key-{number} was acknowledged");
        }
        client
            .kv()
            .put("after", "all")
            .await
            .expect("and life goes on");
    });
}

/// Before a write fails, the status says that the next one may, and it says so no longer once there is room.
#[test]
fn a_full_disk_is_told_while_the_node_runs() {
    let bench = Bench::start();
    let Some(disk) = SmallDisk::mount_or_skip(bench.path("disk"), "size=40m") else {
        return;
    };
    let _node = start_node(&bench);
    let mut last = String::new();
    let mut is = |verdict: &str, code: i32| {
        testkit::wait_for(SOON, || {
            let status = bench.ask("status --check");
            last = status.stdout;
            let line = last.lines().last().unwrap_or_default();
            line.starts_with(verdict) && status.code == Some(code)
        })
    };
    assert!(is("ok: ", 0));
    let ballast = disk.path.join("ballast");
    let filled = Command::new("dd")
        .args(["if=/dev/zero", "bs=64k"])
        .arg(format!("of={}", ballast.display()))
        .stderr(Stdio::null())
        .status();
    assert!(filled.is_ok_and(|status| !status.success()), "it is full");
    assert!(is("degraded: ", 1));
    std::fs::remove_file(ballast).expect("room again");
    assert!(is("ok: ", 0));
    assert!(last.lines().count() == 4, "{last}");
}

/// A failed restore leaves no cluster: neither a broken one nor, to a node that is started there, an empty one.
#[test]
fn a_restore_without_room_can_be_tried_again() {
    let bench = Bench::start();
    let Some(disk) = SmallDisk::mount_or_skip(bench.path("disk"), "size=6m") else {
        return;
    };
    let _node = bench.lone_voter();
    runtime().block_on(async {
        let client = client(&bench.url()).await;
        for number in 0..100 {
            client
                .kv()
                .put(format!("key-{number}"), vec![b'x'; VALUE])
                .await
                .expect("a write");
        }
    });
    bench.ask_ok("snapshot save saved");
    let restore = || bench.run("snapshot restore saved --data-dir disk --id gw-1");
    // Not even the first file of the log fits, or the state does not.
    for size in ["size=1m", "size=6m"] {
        disk.resize(size);
        let said = restore().expect_exit(6).stderr;
        said.assert_contains("holds no cluster");
        said.assert_contains("free some and try again");
    }
    disk.resize("size=40m");
    assert_eq!(restore().expect_exit(0).stderr, "");
}

/// An empty file would be in the way of the next attempt. The limit on the size of files stands for the full disk.
#[test]
fn a_key_or_configuration_without_room_can_be_written_again() {
    let bench = Bench::without_broker();
    let init = "init --dir config --id gw-1 --broker mqtt://127.0.0.1 --insecure";
    for (words, file) in [
        ("keygen cluster.key", "cluster.key"),
        (init, "config/mqraft.toml"),
    ] {
        // Output goes to pipes, which the limit spares.
        let full = Command::new("sh")
            .args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh"])
            .arg(todays_program())
            .args(words.split(' '))
            .current_dir(&bench)
            .output()
            .expect("sh starts");
        assert_eq!(full.status.code(), Some(6), "{full:?}");
        assert!(!bench.path(file).exists(), "{full:?}");
        bench.run_ok(words);
        assert!(bench.path(file).exists());
    }
}

/// Starts a lone voter on the small disk.
fn start_node(bench: &Bench) -> Process {
    let node = "node --id gw-1 --voters gw-1 --data-dir disk/gw-1";
    bench.launch(node)
}

/// Puts until no answer comes; returns how many puts were acknowledged.
async fn fill(bench: &Bench) -> usize {
    // The first put waits for the cluster to form; the one that fails need not wait long.
    let mqtt = Mqtt::new(&bench.url()).expect("a URL");
    let client = Client::connect(mqtt, "raft", "default", None, Duration::from_secs(10));
    let client = client.await.expect("a session");
    for number in 0.. {
        match client
            .kv()
            .put(format!("key-{number}"), vec![b'x'; VALUE])
            .await
        {
            Ok(_) => {}
            Err(Error::Unknown(_)) => return number,
            Err(error) => panic!("{error}"),
        }
    }
    unreachable!("the disk is small")
}

/// A file system of a few megabytes, unmounted at the end.
struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    fn mount_or_skip(path: PathBuf, size: &str) -> Option<SmallDisk> {
        std::fs::create_dir(&path).expect("a mount point");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", size, "tmpfs"])
            .arg(&path)
            .status()
            .is_ok_and(|status| status.success());
        if mounted {
            return Some(SmallDisk { path });
        }
        testkit::skip("mounting a small file system needs root");
        None
    }

    fn resize(&self, size: &str) {
        let remounted = Command::new("mount")
            .args(["-o", &format!("remount,{size}")])
            .arg(&self.path)
            .status();
        assert!(remounted.expect("mount runs").success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: the node may still be ending.
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}
