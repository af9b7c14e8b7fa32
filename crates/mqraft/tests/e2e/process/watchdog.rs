//! The watchdog between `mqraft run` and its program, as real processes: this test plays mqraft.

#![cfg(target_os = "linux")]

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use raft_over_mqtt::kv::{KeyRange, Kv};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process};
use testkit::{
    Answer, Bench, PATIENCE, Process, TempDir, children_of, eventually, is_dead, runtime, sized,
    temp_dir, time_limit, wait_for,
};

/// Longer than any test.
const LONG: u64 = 600_000;

/// What the kernel may take to end a process, and this test to notice.
const SLACK: Duration = Duration::from_millis(900);

/// Microseconds on the clock that limits are told by.
fn now() -> u64 {
    raft_over_mqtt::coordination::now().0
}

#[derive(Debug, PartialEq, Eq)]
enum Report {
    Started(i32),
    Exited(u64),
    Overdue,
    Gone,
    /// The watchdog has ended.
    End,
}

/// A watchdog, and our end of what it listens to.
struct Watchdog {
    child: Child,
    control: Option<UnixStream>,
    dir: TempDir,
}

impl Watchdog {
    /// Runs a shell script; `term` and `kill` are milliseconds from now.
    fn start(script: &str, term: u64, kill: u64) -> Watchdog {
        let dir = temp_dir();
        let (ours, theirs) = UnixStream::pair().expect("a pair of sockets");
        let child = Command::new(env!("CARGO_BIN_EXE_mqraft"))
            .args(["__watchdog", "--", "sh", "-c", script])
            .current_dir(dir.path())
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .spawn()
            .expect("mqraft starts");
        let control = Some(ours);
        let mut watchdog = Watchdog {
            child,
            control,
            dir,
        };
        watchdog.limits(term, kill);
        watchdog.order(5, 0, 0);
        watchdog
    }

    fn order(&mut self, kind: u8, a: u64, b: u64) {
        let mut record = vec![kind];
        record.extend_from_slice(&a.to_le_bytes());
        record.extend_from_slice(&b.to_le_bytes());
        let control = self.control.as_mut().expect("not closed");
        control.write_all(&record).expect("it listens");
    }

    fn limits(&mut self, term: u64, kill: u64) {
        let now = now();
        self.order(1, now + term * 1_000, now + kill * 1_000);
    }

    fn stop(&mut self, signal: Signal, kill: u64) {
        let number = u64::try_from(signal.as_raw()).unwrap();
        self.order(3, number, now() + kill * 1_000);
    }

    fn report(&mut self) -> Report {
        let control = self.control.as_mut().expect("not closed");
        control
            .set_read_timeout(Some(PATIENCE))
            .expect("a timeout that is not zero");
        let mut record = [0; 17];
        match control.read_exact(&mut record) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Report::End,
            Err(error) => panic!("no report: {error}"),
            Ok(()) => {}
        }
        let number = u64::from_le_bytes(record[1..9].try_into().unwrap());
        match record[0] {
            1 => Report::Started(i32::try_from(number).unwrap()),
            2 => Report::Exited(number),
            3 => Report::Overdue,
            4 => Report::Gone,
            kind => panic!("a report of kind {kind}"),
        }
    }

    #[track_caller]
    fn expect_started(&mut self) -> Pid {
        match self.report() {
            Report::Started(pid) => Pid::from_raw(pid).expect("a pid"),
            other => panic!("{other:?}"),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Waits until the script has written a pid there.
    #[track_caller]
    fn pid_in(&self, name: &str) -> Pid {
        let mut pid = None;
        let path = self.path(name);
        let _ = wait_for(PATIENCE, || {
            let text = fs::read_to_string(&path).unwrap_or_default();
            pid = text.strip_suffix('\n').and_then(|text| text.parse().ok());
            pid.is_some()
        });
        Pid::from_raw(pid.expect("the script writes its pid")).expect("a pid")
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // A living one kills what it watches over.
        self.control = None;
        let _ = self.child.wait();
    }
}

/// A program that minds no SIGTERM, a child of it in the group, and one that has left both group and
/// session and whose parent is dead.
const STUBBORN: &str = "trap '' TERM
    sleep 600 & echo $! > child
    setsid sh -c 'echo $$ > stray; sleep 600' &
    setsid sh -c 'sh -c \"echo \\$\\$ > grandchild; sleep 600\" & exit' &
    echo $$ > own
    while true; do sleep 0.1; done";

impl Watchdog {
    fn family(&self) -> [Pid; 4] {
        ["own", "child", "stray", "grandchild"].map(|name| self.pid_in(name))
    }
}

/// mqraft sends no renewal, as when it is stopped or cut off: SIGTERM at the first limit, SIGKILL for
/// all processes at the second.
#[test]
fn without_a_renewal_the_watchdog_acts_alone() {
    let _turn = testkit::Turn::timed();
    let mut watchdog = Watchdog::start(STUBBORN, LONG, LONG);
    let group = watchdog.expect_started();
    let family = watchdog.family();
    assert_eq!(family[0], group);
    assert!(!family.into_iter().any(is_dead));
    let (term, kill) = sized((100, 4_000), (1_500, 2_500));
    watchdog.limits(term, kill);
    let kill_at = now() + kill * 1_000;
    assert_eq!(watchdog.report(), Report::Overdue);
    assert!(now() < kill_at, "SIGTERM comes before the kill");
    assert!(!is_dead(group), "it minds no SIGTERM");
    assert_eq!(watchdog.report(), Report::Exited(128 + 9));
    assert_eq!(watchdog.report(), Report::Gone);
    let late = now().saturating_sub(kill_at);
    assert!(
        late < time_limit(SLACK).as_micros() as u64,
        "{late} µs late"
    );
    assert!(family.into_iter().all(is_dead));
}

/// A program that ends when told is not killed.
#[test]
fn sigterm_comes_with_time_to_end() {
    let script =
        "trap 'echo ended > end; exit 4' TERM; echo $$ > own; while true; do sleep 0.05; done";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    watchdog.expect_started();
    watchdog.pid_in("own");
    watchdog.limits(700, LONG);
    assert_eq!(watchdog.report(), Report::Overdue);
    assert_eq!(watchdog.report(), Report::Exited(4));
    assert_eq!(watchdog.report(), Report::Gone);
    assert_eq!(fs::read_to_string(watchdog.path("end")).unwrap(), "ended\n");
}

#[test]
fn renewals_keep_it_running() {
    let (term, kill) = sized((3_000, 3_200), (1_000, 1_200));
    let mut watchdog = Watchdog::start("echo $$ > own; exec sleep 600", term, kill);
    let group = watchdog.expect_started();
    let end = now() + sized(3_500_000, 3_000_000);
    while now() < end {
        watchdog.limits(term, kill);
        // Nothing but time tells whether a limit that was taken back does anything.
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(!is_dead(group));
    assert_eq!(
        watchdog.report(),
        Report::Overdue,
        "and without them it ends"
    );
}

/// The watchdog took so long to come up that its first limits are over, and a renewal waits behind the order to start.
#[test]
fn a_slow_watchdog_starts_under_the_newest_limits() {
    let (ours, theirs) = UnixStream::pair().expect("a pair of sockets");
    let mut late = Command::new("sh");
    late.args(["-c", "kill -STOP $$; exec \"$0\" __watchdog -- sleep 600"]);
    let late = late
        .arg(env!("CARGO_BIN_EXE_mqraft"))
        .stdin(OwnedFd::from(theirs));
    let mut watchdog = Watchdog {
        child: late.spawn().expect("it starts"),
        control: Some(ours),
        dir: temp_dir(),
    };
    let pid = Pid::from_child(&watchdog.child);
    let stat = format!("/proc/{pid}/stat");
    eventually!(|| fs::read_to_string(&stat).is_ok_and(|stat| stat.contains(") T ")));
    watchdog.limits(0, 0);
    watchdog.order(5, 0, 0);
    watchdog.limits(LONG, LONG);
    kill_process(pid, Signal::CONT).expect("it is there");
    watchdog.expect_started();
}

/// kill -9 of mqraft.
#[test]
fn when_mqraft_dies_everything_is_killed_at_once() {
    let _turn = testkit::Turn::timed();
    let mut watchdog = Watchdog::start(STUBBORN, LONG, LONG);
    watchdog.expect_started();
    let family = watchdog.family();
    watchdog.control = None;
    let died = now();
    eventually!(|| family.into_iter().all(is_dead));
    let late = now() - died;
    assert!(late < time_limit(SLACK).as_micros() as u64, "{late} µs");
    watchdog.child.wait().expect("it ends by itself");
}

/// kill -9 of the watchdog: the program has the parent-death signal.
#[test]
fn when_the_watchdog_dies_the_program_does() {
    let mut watchdog = Watchdog::start("echo $$ > own; exec sleep 600", LONG, LONG);
    let program = watchdog.expect_started();
    // By then it is the program, not the stage before.
    watchdog.pid_in("own");
    watchdog.child.kill().expect("it runs");
    eventually!(|| is_dead(program));
}

/// As in a shutdown, or under a service manager that signals every process of the service.
#[test]
fn a_signal_to_the_watchdog_leaves_the_program_its_grace() {
    let script = "trap 'exit 4' TERM; echo $$ > own; while true; do sleep 0.05; done";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    watchdog.expect_started();
    watchdog.pid_in("own");
    for signal in [
        Signal::TERM,
        Signal::HUP,
        Signal::INT,
        Signal::QUIT,
        Signal::USR1,
        Signal::USR2,
    ] {
        kill_process(Pid::from_child(&watchdog.child), signal).expect("it runs");
    }
    watchdog.stop(Signal::TERM, LONG);
    assert_eq!(watchdog.report(), Report::Exited(4));
}

/// Paused between the order to start and the start, for instance.
#[test]
fn what_is_too_late_does_not_start() {
    let mut watchdog = Watchdog::start("echo $$ > own", 0, LONG);
    assert_eq!(watchdog.report(), Report::Gone);
    assert!(!watchdog.path("own").exists());
}

/// The exit code comes at once, the word that nothing is left only when that is so.
#[test]
fn a_program_is_gone_when_all_that_it_started_is() {
    let script = "setsid sh -c 'echo $$ > stray; exec sleep 600' & sleep 600 & echo $! > child
                  while ! [ -s stray ]; do sleep 0.01; done; exit 3";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    let leader = watchdog.expect_started();
    assert_eq!(watchdog.report(), Report::Exited(3));
    let (stray, child) = (watchdog.pid_in("stray"), watchdog.pid_in("child"));
    assert!(!is_dead(stray) && !is_dead(child));
    // Its pid is not given to another process meanwhile.
    assert!(test_kill_process(leader).is_ok(), "the leader was reaped");
    watchdog.stop(Signal::TERM, LONG);
    assert_eq!(watchdog.report(), Report::Gone);
    assert!(is_dead(stray) && is_dead(child));
}

/// As with `timeout 1h collector` in a script: it leaves the group, and is adopted when the script has ended.
#[test]
fn what_left_the_group_is_told_to_end_before_it_is_killed() {
    let script = "setsid sh -c 'setsid sh -c \"trap \\\"echo ended > end; exit\\\" TERM
                      echo \\$\\$ > deep; while true; do sleep 0.05; done\" &
                      echo $$ > stray; wait' &
                  echo $$ > own; wait";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    watchdog.expect_started();
    let family = ["own", "stray", "deep"].map(|name| watchdog.pid_in(name));
    watchdog.stop(Signal::TERM, LONG);
    assert_eq!(watchdog.report(), Report::Exited(128 + 15));
    assert_eq!(watchdog.report(), Report::Gone);
    assert!(family.into_iter().all(is_dead));
    assert_eq!(fs::read_to_string(watchdog.path("end")).unwrap(), "ended\n");
}

/// Linux keeps 15 bytes of a name, here seven letters and a half.
#[test]
fn a_process_whose_name_is_not_utf8_is_ended_too() {
    let script = "setsid sh -c 'printf измеритель > /proc/$$/comm; echo $$ > stray
                      while true; do sleep 0.05; done' &
                  wait";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    watchdog.expect_started();
    let stray = watchdog.pid_in("stray");
    let name = fs::read(format!("/proc/{stray}/comm")).expect("it runs");
    assert!(String::from_utf8(name).is_err());
    watchdog.stop(Signal::TERM, LONG);
    assert_eq!(watchdog.report(), Report::Exited(128 + 15));
    assert_eq!(watchdog.report(), Report::Gone);
    let outlived = kill_process(stray, Signal::KILL).is_ok();
    assert!(!outlived);
}

#[test]
fn signals_reach_the_whole_group() {
    // None that `nohup` has ignored: a shell cannot trap it any more.
    let script = "trap 'echo usr1 >> heard' USR1; (trap 'echo usr1 >> heard' USR1; echo r > ready; while true; do sleep 0.05; done) &
                  while true; do sleep 0.05; done";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    watchdog.expect_started();
    eventually!(|| watchdog.path("ready").exists());
    watchdog.order(2, Signal::USR1.as_raw() as u64, 0);
    let heard = watchdog.path("heard");
    eventually!(|| { fs::read_to_string(&heard).is_ok_and(|text| text.lines().count() == 2) });
}

/// A program that is stopped sees a SIGTERM only when it goes on.
#[test]
fn a_stopped_program_is_woken_to_end() {
    let script = "trap 'exit 5' TERM; echo $$ > own; while true; do sleep 0.05; done";
    let mut watchdog = Watchdog::start(script, LONG, LONG);
    let program = watchdog.expect_started();
    watchdog.pid_in("own");
    kill_process(program, Signal::STOP).expect("it runs");
    watchdog.stop(Signal::TERM, LONG);
    assert_eq!(watchdog.report(), Report::Exited(5));
}

#[test]
fn the_deadline_is_held_on_the_clock_that_counts_suspend() {
    let mut watchdog = Watchdog::start("exec sleep 600", LONG, LONG);
    watchdog.expect_started();
    let infos = fs::read_dir(format!("/proc/{}/fdinfo", watchdog.child.id())).expect("it runs");
    let clocks = infos.filter_map(|info| {
        let text = fs::read_to_string(info.ok()?.path()).ok()?;
        let line = text.lines().find(|line| line.starts_with("clockid:"))?;
        line.split_whitespace().nth(1).map(str::to_owned)
    });
    // CLOCK_BOOTTIME.
    assert_eq!(clocks.collect::<Vec<_>>(), ["7"]);
}

/// What a program cannot be, the exit code of a shell says.
#[test]
fn a_program_that_cannot_run_ends_with_the_exit_code_of_a_shell() {
    let exec = |parent: u32, program: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mqraft"));
        let parent = parent.to_string();
        let command = command.args(["__exec", &parent, "--", program]);
        command
            .stderr(Stdio::null())
            .status()
            .expect("it starts")
            .code()
    };
    let own = std::process::id();
    assert_eq!(exec(own, "true"), Some(0));
    assert_eq!(exec(own, "/no/such/program"), Some(127));
    assert_eq!(exec(own, "/"), Some(126));
    // Whose parent is another by now has lost its watchdog.
    assert_eq!(exec(1, "true"), Some(126));
}

// The command.

#[test]
fn a_ttl_without_time_to_stop_is_refused() {
    let bench = Bench::without_broker();
    let run = "run --broker mqtt://127.0.0.1:1 --insecure --grace 2s --ttl 6s -- true";
    let refused = bench.run(run).expect_exit(2);
    refused.assert_stderr_has("--grace 2s needs --ttl 6019ms or more");
}

#[test]
fn a_program_that_is_not_there_is_refused() {
    let bench = Bench::without_broker();
    let run = "run --broker mqtt://127.0.0.1:1 --insecure -- no-such-program";
    bench.run(run).expect_failure(2, "no-such-program");
}

/// A service that starts before its broker waits for it, and can be stopped meanwhile.
#[test]
fn without_a_broker_it_waits() {
    let bench = Bench::without_broker();
    let mut waiting = bench.process("run --broker mqtt://127.0.0.1:1 --insecure -- true");
    waiting.expect_log("waiting for the cluster");
    waiting.expect_exit_on(Signal::TERM, 0);
}

/// The environment, the exit code with `--once`, the demotion, and the release that lets the next one
/// start without waiting for the end of the claim.
#[test]
fn a_program_runs_once_and_hands_over() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let text = "echo $MQRAFT_NAME $MQRAFT_NODE $MQRAFT_FENCING_TOKEN $MQRAFT_TERM; exit 6";
    let script = bench.write("program", text);
    let demotion = bench.write("demotion", "echo demoted $MQRAFT_FENCING_TOKEN");
    let run = |site: &str| {
        let mut command = bench.command(&format!(
            "run --name pump --id {site} --once --ttl 60s {} --on-demote",
            bench.insecure()
        ));
        command.arg(format!("sh {}", demotion.display()));
        command.args(["--".as_ref(), "sh".as_ref(), script.as_os_str()]);
        Answer::of(command, &bench).expect_exit(6).stdout
    };
    let mut last = 0;
    for site in ["site-a", "site-b"] {
        let said = run(site);
        let lines: Vec<&str> = said.lines().collect();
        let [first, second] = lines[..] else {
            panic!("{said:?}")
        };
        let words: Vec<&str> = first.split(' ').collect();
        assert_eq!(words[..2], ["pump", site]);
        let token: u64 = words[2].parse().expect("a token");
        assert!(token > last, "tokens grow");
        assert!(
            words[3].parse::<u64>().is_ok_and(|term| term > 0),
            "{first}"
        );
        assert_eq!(second, format!("demoted {token}"));
        last = token;
    }
}

/// A site that waited and was stopped has left: the next one does not wait for the end of its lease.
#[test]
fn who_no_longer_waits_is_not_waited_for() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let site = |id: &str| bench.launch(&format!("run --id {id} --ttl 120s -- sleep 600"));
    let elected = || election_of(&bench.url());
    let mut first = site("site-a");
    first.expect_log("started");
    let mut second = site("site-b");
    second.expect_soon(|| elected().len() == 2);
    let mut third = site("site-c");
    third.expect_soon(|| elected().len() == 3);
    second.expect_exit_on(Signal::TERM, 0);
    assert_eq!(elected(), ["site-a", "site-c"]);
    first.expect_exit_on(Signal::TERM, 128 + 15);
    third.expect_log("started");
    third.expect_exit_on(Signal::TERM, 128 + 15);
    assert_eq!(elected(), [""; 0]);
}

#[test]
fn a_site_that_waits_names_each_holder() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let site = |id: &str| bench.launch(&format!("run --id {id} -- sleep 600"));
    let first = site("cellar");
    first.expect_log("program started");
    let second = site("attic");
    second.expect_log("held by \"cellar\"");
    eventually!(|| election_of(&bench.url()).len() == 2);
    let third = site("attic");
    third.expect_log("held by \"cellar\"");
    first.signal(Signal::TERM);
    third.expect_log("held by \"attic\"");
    third.assert_logged("another process with this machine's name");
    second.expect_log("program started");
    assert_eq!(second.log().matches("held by").count(), 1, "never itself");
}

#[test]
fn a_lock_that_is_waited_for_names_the_lease_of_its_holder() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let lock = format!("lock press --log info {} -- sleep 600", bench.insecure());
    let holder = bench.process(&lock);
    holder.expect_log("program started");
    let leases = asked(&bench.url(), async |kv| kv.leases().await.expect("a list"));
    let waiting = bench.process(&lock);
    let named = format!("\" under lease {},", leases[0]);
    waiting.expect_log(&named);
    let shown = bench.ask_ok(&format!("lease show {}", leases[0]));
    shown.assert_stdout_has("; it holds a lock for \"");
}

/// Two places, and a third that waits or does not; exit codes are the program's, or say that it did not run.
#[test]
fn a_lock_runs_as_many_as_it_has_places() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let lock = |flags: &str, program: &str| {
        format!("lock press {flags} {} -- {program}", bench.insecure())
    };
    let sleeping = || bench.process(&lock("-n 2 --log info", "sleep 600"));
    let mut first = sleeping();
    first.expect_log("started");
    let second = sleeping();
    second.expect_log("started");
    let refused = bench.run(&lock("-n 2 --no-wait", "true")).expect_exit(1);
    refused.assert_stderr_has("held by another client");
    // All must mean the same lock.
    let contradicts = bench.run(&lock("-n 3", "true")).expect_exit(1);
    contradicts.assert_stderr_has("for 2 holders");
    let mut waiting = bench.process(&lock("-n 2 --log info", "true"));
    waiting.expect_log("waiting for lock \"press\"");
    waiting.signal(Signal::INT);
    assert_eq!(waiting.exit_code(), Some(128 + 2), "it has not run");

    let mut third = bench.process(&lock("-n 2", "sh -c true"));
    first.expect_exit_on(Signal::TERM, 128 + 15);
    third.expect_exit(0);
    bench.run(&lock("-n 2 --no-wait", "false")).expect_exit(1);
    bench.run_ok(&lock("-n 2 --no-wait", "true"));
}

/// As during an upgrade. The lock must not stay with a command that can never run.
#[test]
fn a_lock_is_released_where_its_program_has_gone_meanwhile() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let lock = |rest: &str| format!("lock press --log info {} {rest}", bench.insecure());
    let first = bench.process(&lock("-- sleep 600"));
    first.expect_log("started");
    std::os::unix::fs::symlink("/bin/true", bench.path("job")).expect("a link");
    let mut second = bench.process(&lock("-- ./job"));
    second.expect_log("waiting for lock");
    fs::remove_file(bench.path("job")).expect("it is there");
    first.signal(Signal::TERM);
    second.expect_exit(127);
    bench.run_ok(&lock("--no-wait -- true"));
}

/// The cluster key is replaced, and the program notices nothing.
#[test]
fn a_rotation_of_the_key_loses_no_claim() {
    let bench = Bench::start();
    let key = bench.keygen("key");
    let flags = format!("--key-file {key} --broker {}", bench.url());
    let node = bench.process(&format!(
        "{} {flags}",
        bench.lone_node_without_flags("gw-1")
    ));
    // The program is told of the SIGHUP too; this one minds none, once it has said so.
    let text = "trap '' HUP; echo ignores SIGHUP >&2; exec sleep 600";
    bench.write("program", text);
    let (ttl, watched) = sized(("6500ms", 7), ("3500ms", 5));
    let run = bench.process(&format!(
        "run --grace 200ms --ttl {ttl} {flags} -- sh program"
    ));
    run.expect_log("ignores SIGHUP");
    for step in ["--add", "--promote", "--finish"] {
        bench.run_ok(&format!("key rotate --key-file {key} {step}"));
        run.signal(Signal::HUP);
        node.signal(Signal::HUP);
        let status = format!("key status {flags}");
        eventually!(|| bench.run(&status).code == Some(0));
    }
    // Longer than a claim lasts that is not renewed.
    let stopped = || run.log().contains("ended with") || run.log().contains("cannot wait");
    assert!(
        !wait_for(Duration::from_secs(watched), stopped),
        "{}",
        run.log()
    );
    bench.run_ok(&format!("put door open {flags}"));
}

/// Replacing the key file is enough: `mqraft run` gets no signal.
#[test]
fn a_key_file_is_followed_without_a_signal() {
    let bench = Bench::start();
    let key = bench.keygen("key");
    let flags = format!("--cluster-key-file {key} --broker {}", bench.url());
    let _node = bench.process(&format!(
        "{} {flags}",
        bench.lone_node_without_flags("gw-1")
    ));
    let run = bench.process(&format!("run --grace 200ms {flags} -- sleep 600"));
    run.expect_log("program started");
    for step in ["--add", "--promote", "--finish"] {
        let before = bench.run(&format!("key status {flags}")).stdout;
        bench.run_ok(&format!("key rotate --cluster-key-file {key} {step}"));
        let followed = || {
            let status = bench.run(&format!("key status {flags}"));
            status.code == Some(0) && status.stdout != before
        };
        eventually!(followed, "{step}");
    }
    // Longer than a claim lasts that is not renewed.
    let stopped = || run.log().contains("ended with") || run.log().contains("cannot wait");
    assert!(
        !wait_for(Duration::from_secs(sized(8, 10)), stopped),
        "{}",
        run.log()
    );
}

/// As after `mqraft recover`: the site waits for its old cluster no longer than it has to.
#[test]
fn a_site_finds_the_cluster_that_took_the_place_of_its_own() {
    let bench = Bench::start();
    let start = |dir: &str| {
        let dir = bench.path(dir).display().to_string();
        bench.process(&format!(
            "node --id gw-1 --voters gw-1 --insecure --broker {} --data-dir {dir}",
            bench.url()
        ))
    };
    let mut node = start("old");
    let flags = format!("--insecure --broker {}", bench.url());
    let run = bench.process(&format!("run --grace 200ms {flags} -- sleep 600"));
    run.expect_log("program started");
    node.kill();
    let _node = start("new");
    let started = || run.log().matches("program started").count() == 2;
    assert!(wait_for(2 * PATIENCE, started), "{}", run.log());
}

/// Under `nohup` SIGHUP ends nothing, neither us nor the program; keys are read again all the same.
#[test]
fn under_nohup_a_hang_up_only_reads_the_keys_again() {
    let bench = Bench::start();
    let key = bench.keygen("key");
    let flags = format!("--key-file {key} --broker {}", bench.url());
    let lone = bench.lone_node_without_flags("gw-1");
    let _node = bench.process(&format!("{lone} {flags}"));
    let mut command = Command::new("sh");
    command
        .args(["-c", "trap '' HUP; exec \"$0\" \"$@\""])
        .arg(env!("CARGO_BIN_EXE_mqraft"))
        .args(format!("run --once {flags} -- sleep 600").split(' '));
    let mut run = Process::start(command, &bench);
    run.expect_log("started");
    fs::write(&key, "no key").unwrap();
    run.signal(Signal::HUP);
    run.expect_log("the old one stays in use");
    run.signal(Signal::USR1);
    let code = 128 + Signal::USR1.as_raw();
    run.expect_exit(code);
}

/// What a terminal sends to the whole group of mqraft (Ctrl-C) ends the program by way of mqraft; the
/// watchdog is in another.
#[test]
fn an_interrupt_from_the_terminal_is_passed_on_once() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let text = "trap 'echo heard >> heard; sleep 0.3; exit 7' INT
                echo ready > ready; while true; do sleep 0.05; done";
    let script = bench.write("program", text);
    let mut command = bench.command(&format!("run {}", bench.insecure()));
    command.args(["--".as_ref(), "sh".as_ref(), script.as_os_str()]);
    command.process_group(0);
    let mut run = Process::start(command, &bench);
    run.expect_soon(|| bench.path("ready").exists());
    kill_process_group(Pid::from_child(&run.child), Signal::INT).expect("it runs");
    run.expect_exit(7);
    let heard = fs::read_to_string(bench.path("heard")).expect("a line");
    assert_eq!(heard, "heard\n");
}

/// A claim that an operator revokes is over at once: the program is killed without grace as soon as
/// mqraft hears of it, and starts again with the token of its next claim.
#[test]
fn a_claim_that_is_taken_away_ends_the_program() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let text = "trap 'echo asked >> starts' TERM
                echo $$ $MQRAFT_FENCING_TOKEN >> starts
                while true; do sleep 0.1; done";
    let script = bench.write("program", text);
    // So long that the session by itself notices nothing for 40 s.
    let mut command = bench.command(&format!("run --ttl 120s {}", bench.insecure()));
    command.args(["--".as_ref(), "sh".as_ref(), script.as_os_str()]);
    let run = Process::start(command, &bench);
    let starts = || -> Vec<(Pid, u64)> {
        let text = fs::read_to_string(bench.path("starts")).unwrap_or_default();
        let start = |line: &str| {
            let (pid, token) = line.split_once(' ').expect("none was asked to end");
            let pid = Pid::from_raw(pid.parse().expect("a pid")).expect("a pid");
            (pid, token.parse().expect("a token"))
        };
        text.lines().map(start).collect()
    };
    run.expect_soon(|| starts().len() == 1);
    revoke_all(&bench.url());
    run.expect_soon(|| starts().len() == 2);
    let (first, second) = (starts()[0], starts()[1]);
    assert!(is_dead(first.0), "it is killed before the next starts");
    assert!(first.1 < second.1, "tokens grow");
}

/// The candidates of the election, by place.
pub(crate) fn election_of(url: &str) -> Vec<String> {
    asked(url, async |kv| {
        let range = KeyRange::Prefix("_/election/default/".into());
        let mut standing = kv.list(range).await.expect("a list").pairs;
        standing.sort_by_key(|one| one.created);
        let name = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        standing.iter().map(|one| name(&one.value)).collect()
    })
}

/// Ends every lease.
pub(crate) fn revoke_all(url: &str) {
    asked(url, async |kv| {
        for lease in kv.leases().await.expect("a list") {
            kv.revoke(lease).await.expect("it lives");
        }
    });
}

fn asked<T>(url: &str, ask: impl AsyncFnOnce(Kv) -> T) -> T {
    runtime().block_on(async { ask(testkit::client(url).await.kv()).await })
}

/// `kill -9` of the watchdog: mqraft kills what it left, descendants that left the group included, and
/// starts the program again.
#[test]
fn mqraft_takes_over_from_a_dead_watchdog() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let text = "setsid sh -c 'echo $$ >> strays; exec sleep 600' &
                while true; do sleep 0.1; done";
    let script = bench.write("program", text);
    let mut command = bench.command(&format!("run {}", bench.insecure()));
    command.args(["--".as_ref(), "sh".as_ref(), script.as_os_str()]);
    let run = Process::start(command, &bench);
    let strays = || -> Vec<Pid> {
        let text = fs::read_to_string(bench.path("strays")).unwrap_or_default();
        let pids = text.lines().filter_map(|line| line.parse().ok());
        pids.filter_map(Pid::from_raw).collect()
    };
    run.expect_soon(|| strays().len() == 1);
    let first = strays()[0];
    kill_process(watchdog_of(run.child.id()), Signal::KILL).expect("it runs");
    run.expect_soon(|| strays().len() == 2);
    assert!(is_dead(first));
    // And from one that is stopped, when the end comes.
    kill_process(watchdog_of(run.child.id()), Signal::STOP).expect("it runs");
    run.signal(Signal::TERM);
    run.signal(Signal::INT);
    let mut run = run;
    run.expect_exit(128 + 9);
    assert!(strays().into_iter().all(is_dead));
}

/// The child of a process.
pub(crate) fn watchdog_of(parent: u32) -> Pid {
    eventually!(|| !children_of(parent).is_empty(), "no watchdog");
    children_of(parent)[0]
}
