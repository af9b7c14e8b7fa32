//! What the status and a drill say about files that would not move, or that were left behind.

use std::fs;

use testkit::{Bench, eventually};

use super::moves::{await_standby, cluster, expect_found, machine, service};

#[test]
fn a_directory_that_never_held_a_file_fails_the_status_and_the_drill() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let start = |id| {
        bench.process(&format!(
            "run --name door --id {id} --sync-dir {id} {} -- sleep 600",
            bench.insecure()
        ))
    };
    let a = start("a");
    a.expect_soon(|| {
        bench
            .ask("service list")
            .stdout
            .contains("warning: the sync-dir on a has never held a file")
    });
    let b = start("b");
    await_standby(&bench, &b);
    bench
        .ask("status --check")
        .expect_exit(1)
        .assert_stdout_has("has never held a file");
    bench
        .ask("service drill door")
        .expect_failure(1, "on b: no files arrived");

    bench.write("a/notes", "first\n");
    eventually!(
        || bench.ask("status --check").code == Some(0),
        "{}",
        service(&bench)
    );
    bench.ask_ok("service drill door");
    assert_eq!(fs::read(bench.path("b/notes")).unwrap(), b"first\n");
}

#[test]
fn a_standby_whose_copies_the_cluster_has_lost_is_named_until_an_operator_has_seen_to_it() {
    let (node, bench) = cluster();
    let a = machine(&bench, "a", "--sync-age 1s");
    a.expect_soon(|| bench.path("a/.mqraft/stored").exists());
    drop((a, node));

    // Another cluster has never seen those copies, like the history of a peer that took over.
    let later = Bench::start();
    let _node = later.lone_leader();
    fs::create_dir(later.path("b")).unwrap();
    later.write("b/notes", "older\n");
    let b = machine(&later, "b", "");
    expect_found(&b, "older");
    std::os::unix::fs::symlink(bench.path("a"), later.path("a")).unwrap();
    let a = machine(&later, "a", "");
    a.expect_soon(|| {
        later
            .ask("status --check")
            .stdout
            .contains("on a: newer files were left behind")
    });
    fs::remove_file(bench.path("a/.mqraft/stored")).unwrap();
    a.expect_soon(|| later.ask("status --check").code == Some(0));
}
