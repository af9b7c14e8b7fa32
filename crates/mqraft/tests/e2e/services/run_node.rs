//! `mqraft run` as a node of the cluster: real processes against a real Mosquitto, and nothing beside.

#![cfg(target_os = "linux")]

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use testkit::{
    Bench, PATIENCE, Process, Text, VOTERS, eventually, is_dead, sized, time_limit, wait_for,
};

use crate::process::watchdog::election_of;

/// Short, so that a site that vanished is not waited for.
const QUICK: &str = "--grace 200ms --ttl 3500ms";

/// Three sites whose program notes each start, with the site and its own pid, and that it was told to end.
struct Sites {
    bench: Bench,
    running: Vec<Process>,
}

impl Sites {
    fn start(flags: &str) -> Sites {
        let bench = Bench::start();
        let text = "trap 'echo $MQRAFT_NODE told >> notes; exit 9' TERM
                    echo $MQRAFT_NODE $$ >> notes
                    while true; do sleep 0.05; done";
        bench.write("program", text);
        let mut sites = Sites {
            bench,
            running: Vec::new(),
        };
        for id in VOTERS.split(',') {
            let site = sites.site(id, flags);
            sites.running.push(site);
        }
        sites
    }

    fn site(&self, id: &str, flags: &str) -> Process {
        let words = self.bench.node(id, flags).replacen("node ", "run ", 1);
        self.bench.launch(&format!("{words} -- sh program"))
    }

    fn notes(&self) -> Vec<(String, String)> {
        let text = fs::read_to_string(self.bench.path("notes")).unwrap_or_default();
        let words = text.lines().filter_map(|line| line.split_once(' '));
        words
            .map(|(site, what)| (site.to_owned(), what.to_owned()))
            .collect()
    }

    /// Waits for the note of this number: which site wrote it, and what.
    #[track_caller]
    fn note(&self, number: usize) -> (String, String) {
        let came = wait_for(PATIENCE, || self.notes().len() > number);
        let logs: Vec<String> = self.running.iter().map(Process::log).collect();
        assert!(came, "{:?} {logs:#?}", self.notes());
        self.notes()[number].clone()
    }

    fn take(&mut self, id: &str) -> Process {
        let position = self.running.iter().position(|site| site.is_called(id));
        self.running.swap_remove(position.expect("it runs"))
    }
}

fn is_over(pid: &str) -> bool {
    is_dead(Pid::from_raw(pid.parse().expect("a pid")).expect("a pid"))
}

/// A site logs that it waits before it has its place in the queue.
fn await_candidates(bench: &Bench, count: usize) -> bool {
    wait_for(PATIENCE, || election_of(&bench.url()).len() == count)
}

/// Nothing but three such processes and a broker: they form the cluster, one of them runs the program, and
/// whatever becomes of that one, the program ends in time and another site starts it.
#[test]
fn sites_that_are_nodes_need_no_others() {
    // Time for a shell on a busy machine to note that it was told.
    let mut sites = Sites::start(sized("--grace 2s --ttl 10s", "--grace 1s --ttl 5s"));
    let (first, program) = sites.note(0);
    let status = format!("status {}", sites.bench.insecure());
    let status = sites.bench.run_ok(&status).stdout;
    assert!(VOTERS.split(',').all(|id| status.contains(id)), "{status}");

    // Hung: its watchdog ends the program, in time for the next.
    let hung = sites.take(&first);
    hung.signal(Signal::STOP);
    assert_eq!(sites.note(1), (first.clone(), "told".to_owned()));
    let (second, next_program) = sites.note(2);
    assert_ne!(second, first);
    assert!(is_over(&program), "it ended before the next began");
    hung.signal(Signal::CONT);
    sites.running.push(hung);

    // Killed: the program is too.
    sites.take(&second).kill();
    eventually!(|| is_over(&next_program));
    let (third, _) = sites.note(3);
    assert_ne!(third, second);
}

/// After SIGTERM the next site takes over without waiting for a lease or an election, and the exit code is the program's.
#[test]
fn a_site_that_is_told_to_end_hands_over_at_once() {
    let mut sites = Sites::start("--ttl 10m");
    let (first, _) = sites.note(0);
    let mut site = sites.take(&first);
    site.expect_exit_on(Signal::TERM, 9);
    assert_eq!(sites.note(1), (first.clone(), "told".to_owned()));
    assert_ne!(sites.note(2).0, first);
}

/// `mqraft node`, a site that is its client and one that is a node share the election.
#[test]
fn sites_of_both_kinds_exclude_each_other() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let client = || bench.launch("run --id desk --ttl 10m -- sleep 600");
    let mut first = client();
    first.expect_log("program started");
    let dir = bench.path("gw-2").display().to_string();
    let mut site = bench.launch(&format!(
        "run --id gw-2 --data-dir {dir} --ttl 10m -- sleep 600"
    ));
    site.expect_log("waiting for election");
    assert!(await_candidates(&bench, 2), "{}", site.log());
    let mut last = client();
    last.expect_log("waiting for election");
    assert!(await_candidates(&bench, 3), "{}", last.log());
    let hand_over = |from: &mut Process, to: &Process| {
        to.assert_not_logged("program started");
        from.expect_exit_on(Signal::TERM, 128 + 15);
        to.expect_log("program started");
    };
    hand_over(&mut first, &site);
    hand_over(&mut site, &last);
    last.expect_exit_on(Signal::TERM, 128 + 15);
}

/// A node that must stop cannot keep the claim: the program gets its grace, and the reason is the exit code.
#[test]
fn a_program_ends_with_its_node() {
    let mut sites = Sites::start("--ttl 10m");
    let (first, _) = sites.note(0);
    let insecure = sites.bench.insecure();
    let remove = format!("member remove {first} {insecure}");
    sites.bench.run_ok(&remove);
    let mut site = sites.take(&first);
    assert_eq!(sites.note(1), (first, "told".to_owned()), "{}", site.log());
    site.expect_exit(7);
    site.assert_not_logged("shutting down");
}

/// The environment and the file may be those of a node beside: only a flag makes `run` one, `--node` where all
/// else stands in the file.
#[test]
fn a_nodes_configuration_alone_makes_no_node() {
    let bench = Bench::start();
    let text = format!(
        "broker = {:?}\ninsecure = true\nid = \"gw-1\"\nvoters = [\"gw-1\"]\ndata-dir = \"data\"\n",
        bench.url()
    );
    let file = bench.write("mqraft.toml", text);
    let config = format!("--config {}", file.display());
    let mut node = bench.process(&format!("node {config}"));
    bench.await_leader();
    bench.run_ok(&format!("run --once {config} -- true"));
    let refused = bench.run(&format!("run --once --node {config} -- true"));
    refused.expect_failure(6, "data");
    node.expect_exit_on(Signal::TERM, 0);
    let run = format!("run --once --node {config} -- sh -c true");
    let alone = bench.run_ok(&run);
    assert!(alone.stderr.contains("gw-1: "), "one log: {alone:?}");
    alone.assert_stderr_has("program started");
}

/// The first start names the voters that it waits for, and can be stopped meanwhile.
#[test]
fn a_site_waits_for_the_other_voters() {
    let bench = Bench::start();
    let words = bench.node("gw-1", &bench.insecure());
    let words = words.replacen("node ", "run ", 1);
    let mut site = bench.process(&format!("{words} -- true"));
    site.expect_log("waiting for the cluster");
    site.expect_log("gw-3");
    let since = std::time::Instant::now();
    site.expect_exit_on(Signal::TERM, 0);
    assert!(
        since.elapsed() < time_limit(Duration::from_secs(10)),
        "{}",
        site.log()
    );
}

/// Without a quorum no session lives on. A site that waits says what that means to its program.
#[test]
fn a_site_whose_session_expired_says_that_its_program_does_not_run() {
    let bench = Bench::start();
    let mut voter = bench.lone_leader();
    let site = |id: &str| bench.launch(&format!("run --id {id} {QUICK} -- sleep 600"));
    let first = site("one");
    first.expect_log("program started");
    let second = site("two");
    second.expect_log("waiting for election");
    assert!(await_candidates(&bench, 2), "{}", second.log());
    voter.kill();
    let said = "the claim's session expired while the cluster did not answer, so the program does not run here";
    second.expect_log(said);
}

/// No machine has this address: it is reserved for documentation. Nothing is sent to it.
#[cfg(feature = "http")]
#[test]
fn node_and_program_do_not_wait_for_the_address_of_the_dashboard() {
    let bench = Bench::start();
    bench.write("token", "0123456789abcdef0123");
    let words = bench.lone_node("gw-1").replacen("node ", "run ", 1);
    let http = "--http 203.0.113.77:7373 --http-token-file token";
    let run = bench.run(&format!("{words} {http} --once -- true"));
    let log = run.expect_exit(0).stderr;
    log.assert_contains("does not have the address 203.0.113.77");
    log.assert_contains("program started");
}
