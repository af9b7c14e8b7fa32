//! A disk that runs full: the node stops and says so, nothing acknowledged is lost, and with room
//! it goes on.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use raft_over_mqtt::{Error, Mqtt, Remote};
use testkit::Mosquitto;

const SOON: Duration = Duration::from_secs(60);
const VALUE: usize = 32 << 10;

#[test]
fn a_full_disk_stops_the_node_and_loses_nothing() {
    if !testkit::mosquitto_or_skip() {
        return;
    }
    let dir = testkit::temp_dir();
    // Room for the log's first two segments and little more.
    let Some(disk) = SmallDisk::mount_or_skip(dir.path().join("disk"), "size=10m") else {
        return;
    };
    let mosquitto = Mosquitto::start();
    let mut node = start_node(&mosquitto, &disk.path);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");

    let acknowledged = runtime.block_on(fill(&mosquitto));
    assert!(acknowledged > 0, "some writes fit");
    let (status, said) = node.wait(SOON);
    assert_eq!(status.code(), Some(6), "{said}");
    assert!(said.contains("no space left"), "{said}");

    disk.resize("size=200m");
    let _node = start_node(&mosquitto, &disk.path);
    runtime.block_on(async {
        let mut remote = remote(&mosquitto, SOON).await;
        for number in 0..acknowledged {
            let value = remote
                .get(format!("key-{number}"))
                .await
                .expect("a read")
                .value;
            assert_eq!(
                value.map(|v| v.0.len()),
                Some(VALUE),
                "key-{number} was acknowledged"
            );
        }
        remote.put("after", "all").await.expect("and life goes on");
    });
}

/// Before a write fails, the status says that the next one may, and it says so no longer once there is room.
#[test]
fn a_full_disk_is_told_while_the_node_runs() {
    if !testkit::mosquitto_or_skip() {
        return;
    }
    let dir = testkit::temp_dir();
    let Some(disk) = SmallDisk::mount_or_skip(dir.path().join("disk"), "size=40m") else {
        return;
    };
    let mosquitto = Mosquitto::start();
    let _node = start_node(&mosquitto, &disk.path);
    let mut last = String::new();
    let mut is = |verdict: &str, code: i32| {
        testkit::wait_for(SOON, || {
            let status = Command::new(env!("CARGO_BIN_EXE_mqraft"))
                .args(["status", "--check", "--cluster", "small", "--insecure"])
                .args(["--broker", &mosquitto.url()])
                .output()
                .expect("mqraft starts");
            last = String::from_utf8_lossy(&status.stdout).into_owned();
            let line = last.lines().last().unwrap_or_default();
            line.starts_with(verdict) && status.status.code() == Some(code)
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
    assert!(last.lines().count() == 3, "{last}");
}

/// What is left of it is no cluster: neither a broken one nor, to a node that is started there, an empty one.
#[test]
fn a_restore_without_room_can_be_tried_again() {
    if !testkit::mosquitto_or_skip() {
        return;
    }
    let dir = testkit::temp_dir();
    let Some(disk) = SmallDisk::mount_or_skip(dir.path().join("disk"), "size=6m") else {
        return;
    };
    let mosquitto = Mosquitto::start();
    let source = dir.path().join("source");
    std::fs::create_dir(&source).expect("a directory");
    let _node = start_node(&mosquitto, &source);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let mut remote = remote(&mosquitto, SOON).await;
        for number in 0..100 {
            let put = remote.put(format!("key-{number}"), vec![b'x'; VALUE]);
            put.await.expect("a write");
        }
    });
    let mqraft = |arguments: &[&str]| {
        let done = Command::new(env!("CARGO_BIN_EXE_mqraft"))
            .args(arguments)
            .output()
            .expect("mqraft starts");
        let said = String::from_utf8_lossy(&done.stderr).into_owned();
        (done.status.code(), said)
    };
    let saved = dir.path().join("saved").display().to_string();
    let url = mosquitto.url();
    let connection = ["--cluster", "small", "--insecure", "--broker", &url];
    let save = ["snapshot", "save", &saved];
    assert_eq!(mqraft(&[&save[..], &connection].concat()).0, Some(0));
    let target = disk.path.display().to_string();
    let restore = [
        "snapshot",
        "restore",
        &saved,
        "--data-dir",
        &target,
        "--id",
        "gw-1",
    ];
    // Not even the first file of the log fits, or the state does not.
    for size in ["size=1m", "size=6m"] {
        disk.resize(size);
        let (code, said) = mqraft(&restore);
        assert_eq!(code, Some(6), "{said}");
        assert!(said.contains("holds no cluster"), "{said}");
        assert!(said.contains("free some and try again"), "{said}");
    }
    disk.resize("size=40m");
    assert_eq!(mqraft(&restore), (Some(0), String::new()));
}

/// An empty file would be in the way of the next attempt. The limit on the size of files stands for the full disk.
#[test]
fn a_key_or_configuration_without_room_can_be_written_again() {
    let dir = testkit::temp_dir();
    let mqraft = env!("CARGO_BIN_EXE_mqraft");
    let key = dir.path().join("cluster.key").display().to_string();
    let config = dir.path().join("config").display().to_string();
    let keygen = ["keygen", &key];
    let init = [
        "init",
        "--dir",
        &config,
        "--id",
        "gw-1",
        "--broker",
        "mqtt://127.0.0.1",
        "--insecure",
    ];
    for (arguments, file) in [
        (&keygen[..], key.clone()),
        (&init[..], format!("{config}/mqraft.toml")),
    ] {
        let full = Command::new("sh")
            .args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh", mqraft])
            .args(arguments)
            .output()
            .expect("sh starts");
        assert_eq!(full.status.code(), Some(6), "{full:?}");
        assert!(!Path::new(&file).exists(), "{full:?}");
        let done = Command::new(mqraft).args(arguments).output();
        assert!(done.expect("mqraft starts").status.success());
        assert!(Path::new(&file).exists());
    }
}

/// Puts until no answer comes; how many were acknowledged.
async fn fill(mosquitto: &Mosquitto) -> usize {
    // The first put waits for the cluster to form; the one that fails need not wait long.
    let mut remote = remote(mosquitto, Duration::from_secs(10)).await;
    for number in 0.. {
        match remote.put(format!("key-{number}"), vec![b'x'; VALUE]).await {
            Ok(_) => {}
            Err(Error::Unknown(_)) => return number,
            Err(error) => panic!("{error}"),
        }
    }
    unreachable!("the disk is small")
}

async fn remote(mosquitto: &Mosquitto, timeout: Duration) -> Remote {
    let mqtt = Mqtt::new(&mosquitto.url()).expect("a URL");
    Remote::connect(mqtt, "raft", "small", None, timeout)
        .await
        .expect("a session")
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

struct Node {
    process: Child,
    log: PathBuf,
}

fn start_node(mosquitto: &Mosquitto, disk: &Path) -> Node {
    let log = disk.with_extension("log");
    let file = std::fs::File::create(&log).expect("a log file");
    let process = Command::new(env!("CARGO_BIN_EXE_mqraft"))
        .args([
            "node",
            "--cluster",
            "small",
            "--id",
            "gw-1",
            "--voters",
            "gw-1",
            "--insecure",
        ])
        .args(["--broker", &mosquitto.url()])
        .arg("--data-dir")
        .arg(disk.join("gw-1"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(file)
        .spawn()
        .expect("mqraft starts");
    Node { process, log }
}

impl Node {
    fn wait(&mut self, deadline: Duration) -> (ExitStatus, String) {
        let ended = testkit::wait_for(deadline, || {
            self.process.try_wait().is_ok_and(|status| status.is_some())
        });
        let said = std::fs::read_to_string(&self.log).unwrap_or_default();
        assert!(ended, "the node goes on without a disk: {said}");
        (self.process.wait().expect("it ended"), said)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
