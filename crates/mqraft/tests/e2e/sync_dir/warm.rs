//! A warm standby whose program has its files open all the time.

use std::process::Command;

use testkit::{Process, python_or_skip, require};

use super::moves::{await_standby, cluster};

#[test]
fn an_open_database_and_a_mapped_file_follow_each_move() {
    require!(python_or_skip());
    let (_node, bench) = cluster();
    bench.write("warm.py", include_str!("warm.py"));
    let expect = |program: &Process, line: &str| {
        program.expect_soon(|| program.stdout().lines().last() == Some(line))
    };
    let start = |id: &str| {
        let mut python = Command::new("python3");
        python.args(["warm.py", id]).current_dir(bench.path(""));
        let program = Process::start(python, &bench);
        expect(&program, "open");
        let mut command = bench.command(&format!(
            "run --name door --id {id} --sync-dir {id} --on-demote true {}",
            bench.insecure()
        ));
        command.args(["--on-promote", "touch $MQRAFT_NODE.work"]);
        (program, Process::start(command, &bench))
    };
    let (a, machine) = start("a");
    expect(&a, "a 1 ok");
    let (b, _machine) = start("b");
    let move_to = |program, line| {
        await_standby(&bench, &machine);
        bench.ask_ok("service move door --no-wait");
        expect(program, line);
    };
    move_to(&b, "ab 2 ok");
    move_to(&a, "aba 3 ok");
    // Now the copy has no `-wal` and `-shm`, which the standby has open.
    bench.write("a.close", "");
    expect(&a, "closed");
    move_to(&b, "abab 4 ok");
}
