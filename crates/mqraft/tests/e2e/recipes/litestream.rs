//! `with_litestream.py` with the real Litestream, an S3 server and a small database: which copy counts.

use std::fs;

use serde_json::Value;
use testkit::{PATIENCE, Process, Text};

use super::site::{BROKER, MACHINES, Site, installed, poll, poll_for};

pub(crate) const DIR: &str = "lib/mqraft-services/home-assistant";
const KEY: &str = "litestream/home-assistant";

/// A program that writes one more row as it stops, when Litestream has already ended. With a file `slow`, it then hangs.
const SERVICE: &str = r#"[service.home-assistant]
command = ["python3", "with_litestream.py", "run", "DB", "sh", "-c", """
trap 'sleep 1; sqlite3 -cmd ".timeout 5000" DB "insert into stops values (1)"; [ ! -e slow ] || sleep 99; exit' TERM
flock $TMPDIR/running sleep infinity & wait"""]
requires = "python3 with_litestream.py check DB"
check = "! flock -n $TMPDIR/running true"
check-interval = "3s"
check-timeout = "15s"
failover = "25s"
grace = "10s"
"#;

/// The machines with the recipe's files and Litestream.
pub(crate) fn site() -> Site {
    let site = Site::new(
        "home-assistant",
        &["litestream.yml", "with_litestream.py"],
        &[0],
    );
    for machine in MACHINES {
        // conda-forge has only a version that the recipe refuses. One without a number is trusted.
        let script = "#!/bin/sh\n[ $1 = version ] || exec /opt/conda/bin/litestream \"$@\"";
        testkit::write_script(site.path(machine, "bin/litestream"), script);
    }
    site.must(0, &format!("mkdir -p gw-1/{DIR} s3/litestream"));
    site
}

/// Starts the server that `litestream.yml` names.
pub(crate) fn s3_server(site: &Site) -> Process {
    let settings = "HOME=. MINIO_UPDATE=off MINIO_BROWSER=off MINIO_ROOT_USER=your-key-id MINIO_ROOT_PASSWORD=your-secret-key";
    let minio = installed().join("conda/bin/minio");
    let server = site.spawn(
        0,
        &format!(
            "env {settings} '{}' server --address {BROKER}:9000 s3",
            minio.display()
        ),
    );
    let is_ready = format!("curl -fs http://{BROKER}:9000/minio/health/cluster");
    assert!(poll(|| site.run(0, &is_ready).is_ok()), "{}", server.log());
    server
}

#[track_caller]
pub(crate) fn sql(site: &Site, machine: usize, statements: &str) -> String {
    site.must(
        0,
        &format!(
            "sqlite3 -cmd '.timeout 30000' gw-{machine}/{DIR}/home-assistant_v2.db \"{statements}\""
        ),
    )
}

fn record(site: &Site) -> Value {
    let value = site.run(0, &format!("mqraft get {KEY}"));
    serde_json::from_str(&value.unwrap_or_default()).unwrap_or_default()
}

/// Waits until the cluster has a stamp that is newer than all writes so far.
#[track_caller]
pub(crate) fn await_recorded(site: &Site, machine: usize) {
    let stamp = sql(
        site,
        machine,
        "select * from _mqraft_stamps order by rowid desc limit 1",
    );
    let (run, count) = stamp.split_once('|').expect("a stamp");
    assert!(poll_for(10 * PATIENCE, || {
        record(site)["stamp"][run].as_u64() > count.parse().ok()
    }));
}

fn small_site() -> Site {
    let site = site();
    let service = SERVICE.replace("DB", &format!("/var/{DIR}/home-assistant_v2.db"));
    for (machine, priority) in [(1, 150), (2, 100)] {
        let path = site.path(machine, "etc/mqraft.toml");
        let text = fs::read_to_string(&path).expect("a file");
        let (node, _) = text.split_once("[service.").expect("a section");
        fs::write(path, format!("{node}{service}priority = {priority}\n")).expect("a file");
    }
    sql(
        &site,
        1,
        "create table rows(name); create table stops(one); insert into rows values ('first')",
    );
    site
}

/// Boots with the service on gw-1, which has the database.
fn boot(site: &mut Site) {
    let script = site.path(2, "etc/with_litestream.py");
    let hidden = script.with_extension("later");
    fs::rename(&script, &hidden).expect("a file");
    site.power_on();
    site.await_healthy_on(1);
    fs::rename(&hidden, &script).expect("a file");
    site.boot();
}

fn rows(site: &Site, machine: usize) -> String {
    sql(site, machine, "select group_concat(name) from rows")
}

/// Waits until the status has these words, while the program runs on this machine or on none.
#[track_caller]
fn await_status(site: &Site, machine: Option<&str>, words: &str) {
    let has_them = poll_for(6 * PATIENCE, || {
        let service = &site.status()["services"][0];
        service["machine"].as_str() == machine && service["standbys"].to_string().contains(words)
    });
    assert!(has_them, "{}", site.status());
}

const RESTART: &str =
    "mqraft service stop home-assistant; mqraft service start home-assistant --wait 90s";

#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn a_replica_that_is_behind_is_used_only_on_request_and_the_newer_database_is_kept() {
    let mut site = small_site();
    let server = s3_server(&site);
    boot(&mut site);
    site.move_to(2);
    assert_eq!(sql(&site, 2, "select count(*) from stops"), "1");
    await_recorded(&site, 2);

    // Without the server, the machine that has the database works as a single one would.
    drop(server);
    sql(&site, 2, "insert into rows values ('unreplicated')");
    await_status(&site, Some("gw-2"), "cannot read the replica");
    site.must(0, RESTART);
    site.await_healthy_on(2);
    assert_eq!(rows(&site, 2), "first,unreplicated");

    site.power_off(2);
    let _server = s3_server(&site);
    await_status(&site, None, "unfit");
    // Where the names of the replica's files look recent enough, its stamps still show that it is behind.
    let mut record = record(&site);
    record["txid"] = 1.into();
    site.must(0, &format!("mqraft put {KEY} '{record}'"));
    site.nodes[&1].expect_log("\nwith_litestream: the replica is behind gw-2");
    site.must(0, &format!("mqraft delete {KEY}"));
    site.await_healthy_on(1);
    sql(&site, 1, "insert into rows values ('later')");

    site.boot();
    for machine in [2, 1, 2] {
        site.move_to(machine);
        assert_eq!(rows(&site, machine), "first,later");
    }
    site.must(
        0,
        &format!("sqlite3 gw-2/{DIR}.litestream/set-aside-*/*.db 'select * from rows'"),
    )
    .assert_contains("unreplicated");
}

#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn a_lost_replica_or_a_damaged_database_is_rebuilt_from_the_other() {
    let mut site = small_site();
    let server = s3_server(&site);
    boot(&mut site);
    site.must(0, "mqraft service stop home-assistant");
    site.power_off(1);
    drop(server);
    site.must(0, "rm -r s3; mkdir -p s3/litestream");
    let _server = s3_server(&site);
    assert!(
        site.run(0, "mqraft service start home-assistant --wait 10s")
            .is_err()
    );
    await_status(&site, None, "the replica is behind gw-1");
    assert_eq!(site.boot(), 1);

    sql(&site, 1, "insert into rows values ('second')");
    site.must(
        0,
        "mqraft service drain gw-2; mqraft service stop home-assistant",
    );
    site.must(
        0,
        &format!("cd gw-1/{DIR}; rm -f *-wal *-shm; echo damaged >home-assistant_v2.db"),
    );
    site.must(0, RESTART);
    assert_eq!(rows(&site, 1), "first,second");

    // Litestream dies, and is started again with the program.
    const RUNS: &str = "select count(*) from _mqraft_stamps";
    assert!(poll(|| sql(&site, 1, RUNS) == "3"));
    let namespace = site.lan.namespace(1);
    site.must(0, &format!("for pid in $(ip netns pids {namespace}); do ! grep -qx litestream /proc/$pid/comm || kill -KILL $pid; done"));
    sql(&site, 1, "insert into rows values ('third')");
    site.nodes[&1].expect_log("Litestream no longer replicates");
    assert!(poll(|| sql(&site, 1, RUNS) == "4"));
    site.must(0, "mqraft service undrain gw-2");
    await_recorded(&site, 1);
    site.boot();

    // A program that outlasts its grace keeps what it had written.
    site.configure("slow", "");
    sql(&site, 1, "delete from stops");
    site.move_to(2);
    assert_eq!(rows(&site, 2), "first,second,third");
    assert_eq!(sql(&site, 2, "select count(*) from stops"), "1");
}
