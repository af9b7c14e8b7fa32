//! `mqraft run` as a node of the cluster: real processes against a real Mosquitto, and nothing beside.

#![cfg(target_os = "linux")]

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use testkit::{Bench, PATIENCE, Process, VOTERS, is_dead, require_mosquitto, wait_for};

use crate::run::election_of;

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
        fs::write(bench.path("program"), text).expect("a script");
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
        let insecure = self.bench.insecure();
        self.bench
            .process(&format!("{words} {insecure} -- sh program"))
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
    require_mosquitto!();
    // Time for a shell on a busy machine to note that it was told.
    let mut sites = Sites::start("--grace 1s --ttl 5s");
    let (first, program) = sites.note(0);
    let status = format!("status {}", sites.bench.insecure());
    let status = sites.bench.run(&status).expect_exit(0).stdout;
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
    assert!(wait_for(PATIENCE, || is_over(&next_program)));
    let (third, _) = sites.note(3);
    assert_ne!(third, second);
}

/// After SIGTERM the next site takes over without waiting for a lease or an election, and the exit code is the program's.
#[test]
fn a_site_that_is_told_to_end_hands_over_at_once() {
    require_mosquitto!();
    let mut sites = Sites::start("--ttl 10m");
    let (first, _) = sites.note(0);
    let mut site = sites.take(&first);
    site.signal(Signal::TERM);
    assert_eq!(site.exit_code(), Some(9), "{}", site.log());
    assert_eq!(sites.note(1), (first.clone(), "told".to_owned()));
    assert_ne!(sites.note(2).0, first);
}

/// `mqraft node`, a site that is its client and one that is a node share the election.
#[test]
fn sites_of_both_kinds_exclude_each_other() {
    require_mosquitto!();
    let bench = Bench::start();
    let _node = bench.process(&bench.lone_node("gw-1"));
    let insecure = bench.insecure();
    let client = || bench.process(&format!("run --id desk --ttl 10m {insecure} -- sleep 600"));
    let mut first = client();
    assert!(first.await_log("program started"), "{}", first.log());
    let dir = bench.path("gw-2").display().to_string();
    let mut site = bench.process(&format!(
        "run --id gw-2 --data-dir {dir} --ttl 10m {insecure} -- sleep 600"
    ));
    assert!(site.await_log("waiting for election"), "{}", site.log());
    assert!(await_candidates(&bench, 2), "{}", site.log());
    let mut last = client();
    assert!(last.await_log("waiting for election"), "{}", last.log());
    assert!(await_candidates(&bench, 3), "{}", last.log());
    let hand_over = |from: &mut Process, to: &Process| {
        assert!(!to.log().contains("program started"), "{}", to.log());
        from.signal(Signal::TERM);
        assert_eq!(from.exit_code(), Some(128 + 15), "{}", from.log());
        assert!(to.await_log("program started"), "{}", to.log());
    };
    hand_over(&mut first, &site);
    hand_over(&mut site, &last);
    last.signal(Signal::TERM);
    assert_eq!(last.exit_code(), Some(128 + 15));
}

/// A node that must stop cannot keep the claim: the program gets its grace, and the reason is the exit code.
#[test]
fn a_program_ends_with_its_node() {
    require_mosquitto!();
    let mut sites = Sites::start("--ttl 10m");
    let (first, _) = sites.note(0);
    let insecure = sites.bench.insecure();
    let remove = format!("member remove {first} {insecure}");
    sites.bench.run(&remove).expect_exit(0);
    let mut site = sites.take(&first);
    assert_eq!(sites.note(1), (first, "told".to_owned()), "{}", site.log());
    assert_eq!(site.exit_code(), Some(7), "{}", site.log());
    assert!(!site.log().contains("shutting down"), "{}", site.log());
}

/// The environment and the file may be those of a node beside: only a flag makes `run` one, `--node` where all
/// else stands in the file.
#[test]
fn a_nodes_configuration_alone_makes_no_node() {
    require_mosquitto!();
    let bench = Bench::start();
    let file = bench.path("mqraft.toml");
    let text = format!(
        "broker = {:?}\ninsecure = true\nid = \"gw-1\"\nvoters = [\"gw-1\"]\ndata-dir = \"data\"\n",
        bench.url()
    );
    fs::write(&file, text).expect("a file");
    let config = format!("--config {}", file.display());
    let mut node = bench.process(&format!("node {config}"));
    bench.await_leader();
    bench
        .run(&format!("run --once {config} -- true"))
        .expect_exit(0);
    let refused = bench.run(&format!("run --once --node {config} -- true"));
    let refused = refused.expect_exit(6);
    assert!(refused.stderr.contains("data"), "{refused:?}");
    node.signal(Signal::TERM);
    assert_eq!(node.exit_code(), Some(0));
    let run = format!("run --once --node {config} -- sh -c true");
    let alone = bench.run(&run).expect_exit(0);
    assert!(alone.stderr.contains("gw-1: "), "one log: {alone:?}");
    assert!(alone.stderr.contains("program started"), "{alone:?}");
}

/// The first start names the voters that it waits for, and can be stopped meanwhile.
#[test]
fn a_site_waits_for_the_other_voters() {
    require_mosquitto!();
    let bench = Bench::start();
    let words = bench.node("gw-1", &bench.insecure());
    let words = words.replacen("node ", "run ", 1);
    let mut site = bench.process(&format!("{words} -- true"));
    assert!(site.await_log("waiting for the cluster"), "{}", site.log());
    assert!(site.await_log("gw-3"), "{}", site.log());
    let since = std::time::Instant::now();
    site.signal(Signal::TERM);
    assert_eq!(site.exit_code(), Some(0), "{}", site.log());
    assert!(since.elapsed() < Duration::from_secs(10), "{}", site.log());
}

/// Without a quorum no session lives on. A site that waits says what that means to its program.
#[test]
fn a_site_whose_session_expired_says_that_its_program_does_not_run() {
    require_mosquitto!();
    let bench = Bench::start();
    let mut voter = bench.process(&bench.lone_node("gw-1"));
    bench.await_leader();
    let site = |id: &str| {
        let words = format!("run --id {id} {QUICK} {} -- sleep 600", bench.insecure());
        bench.process(&words)
    };
    let first = site("one");
    assert!(first.await_log("program started"), "{}", first.log());
    let second = site("two");
    assert!(second.await_log("waiting for election"), "{}", second.log());
    assert!(await_candidates(&bench, 2), "{}", second.log());
    voter.kill();
    let said = "the claim's session expired while the cluster did not answer, so the program does not run here";
    assert!(second.await_log(said), "{}", second.log());
}

/// No machine has this address: it is reserved for documentation. Nothing is sent to it.
#[cfg(feature = "http")]
#[test]
fn node_and_program_do_not_wait_for_the_address_of_the_dashboard() {
    require_mosquitto!();
    let bench = Bench::start();
    fs::write(bench.path("token"), "0123456789abcdef0123").expect("a file");
    let words = bench.lone_node("gw-1").replacen("node ", "run ", 1);
    let http = "--http 203.0.113.77:7373 --http-token-file token";
    let run = bench.run(&format!("{words} {http} --once -- true"));
    let log = run.expect_exit(0).stderr;
    assert!(
        log.contains("does not have the address 203.0.113.77"),
        "{log}"
    );
    assert!(log.contains("program started"), "{log}");
}
