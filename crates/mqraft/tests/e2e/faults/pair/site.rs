//! The machines of one pair, their brokers, and the power switch.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use raft_over_mqtt::admin::Tiebreaker;
use serde_json::{Value, json};
use testkit::{Lan, Process, TempDir, temp_dir, todays_program, wait_for};

use super::writer::BROKERS;
use crate::faults::worker::PORT;

pub(crate) const MACHINES: [usize; 2] = [1, 2];
pub(crate) const SERVICE: &str = "collector";

/// The least that `--failover 2s` allows, and a second.
pub(crate) const TAKE_OVER_AFTER: Duration = Duration::from_secs(5);

/// The power switch is at machine 0, so a machine that is cut off does not reach it.
const FENCE: &str = r#"timeout 1 mosquitto_pub -h 10.214.0.1 -t plug -m "$MQRAFT_PEER" || exit 1
while pids=$(ip netns pids "$1"); [ -n "$pids" ]; do kill -STOP $pids; kill -KILL $pids; done
exit 0
"#;

/// How a pair is set up.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) tiebreaker: Tiebreaker,
    /// With `--direct` and `--take-over-after`, and so with one broker, on machine 0.
    pub(crate) has_both_settings: bool,
}

/// The fields are dropped in this order: processes, network, files.
pub(crate) struct Site {
    pub(crate) runs: BTreeMap<usize, Process>,
    pub(crate) brokers: BTreeMap<usize, Process>,
    _writer: Option<Process>,
    pub(crate) lan: Lan,
    dir: TempDir,
    pub(crate) layout: Layout,
    /// The directions in which nothing passes.
    blocked: BTreeSet<(usize, usize)>,
    founding: &'static str,
    /// The logs of processes that were replaced.
    old_logs: String,
}

pub(crate) fn node(machine: usize) -> String {
    format!("gw-{machine}")
}

impl Site {
    pub(crate) fn start(layout: Layout, founding: &'static str) -> Site {
        let mut site = Site {
            runs: BTreeMap::new(),
            brokers: BTreeMap::new(),
            _writer: None,
            lan: Lan::create(2).unwrap_or_else(|why| panic!("{why}")),
            dir: temp_dir(),
            layout,
            blocked: BTreeSet::new(),
            founding,
            old_logs: String::new(),
        };
        fs::write(site.path("fence.sh"), FENCE).expect("a file");
        let made = site.mqraft(0, "keygen key").output().expect("mqraft runs");
        assert!(made.status.success(), "{made:?}");
        site.boot();
        site.await_ready();
        // A cluster is founded with a lease of 1 s, and its first leader then sets the one of `--failover`.
        let has_short_lease = wait_for(testkit::PATIENCE, || {
            let settings = serde_json::from_str::<Value>(&site.ask("settings -o json"));
            settings.is_ok_and(|it| it["lease_ms"].as_u64().is_some_and(|ms| ms < 1_000))
        });
        assert!(has_short_lease, "the lease does not follow --failover");
        let mut writer = site
            .lan
            .command(0, std::env::current_exe().expect("this test"));
        writer
            .args(["--exact", "faults::pair::writer::writer", "--ignored"])
            .env(BROKERS, site.urls());
        site._writer = Some(Process::start(writer, &site.dir));
        site
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// The machines whose brokers the nodes use.
    pub(crate) fn broker_machines(&self) -> &'static [usize] {
        match self.layout.tiebreaker == Tiebreaker::Broker || self.layout.has_both_settings {
            true => &[0],
            false => &MACHINES,
        }
    }

    fn urls(&self) -> String {
        let url = |machine: &usize| format!("mqtt://{}", Lan::address(*machine));
        let urls: Vec<String> = self.broker_machines().iter().map(url).collect();
        urls.join(",")
    }

    fn mqraft(&self, machine: usize, words: &str) -> Command {
        let mut command = self.lan.command(machine, todays_program());
        command
            .args(words.split_whitespace())
            .current_dir(self.dir());
        command
            .env("MQRAFT_BROKER", self.urls())
            .env("MQRAFT_CLUSTER_KEY_FILE", self.path("key"));
        command
    }

    /// The output of a command on machine 0.
    pub(crate) fn ask(&self, words: &str) -> String {
        let done = self.mqraft(0, words).output().expect("mqraft runs");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Starts a command on machine 0.
    pub(crate) fn launch(&self, words: &str) -> Process {
        Process::start(self.mqraft(0, words), &self.dir)
    }

    pub(crate) fn block(&mut self, from: usize, to: usize) {
        self.blocked.insert((from, to));
        self.lan.block(from, to);
    }

    pub(crate) fn unblock(&mut self, from: usize, to: usize) {
        if self.blocked.remove(&(from, to)) {
            self.lan.unblock(from, to);
        }
    }

    /// Starts each broker and each `mqraft run` that does not run.
    pub(crate) fn boot(&mut self) {
        self.boot_only(&MACHINES);
    }

    /// Starts the brokers, and `mqraft run` on these machines.
    pub(crate) fn boot_only(&mut self, machines: &[usize]) {
        for &machine in [0].iter().chain(self.broker_machines()) {
            if self
                .brokers
                .get_mut(&machine)
                .is_none_or(Process::has_ended)
            {
                self.start_broker(machine);
            }
        }
        for &machine in machines {
            if self.runs.get_mut(&machine).is_none_or(Process::has_ended) {
                self.start_run(machine);
            }
        }
    }

    /// It saves its retained messages each second.
    fn start_broker(&mut self, machine: usize) {
        let (dir, name) = (self.dir().display(), format!("broker-{machine}"));
        let configuration = format!(
            "listener 1883\nallow_anonymous true\nuser root\nlog_type error\nset_tcp_nodelay true\n\
             persistence true\npersistence_location {dir}/\npersistence_file {name}.db\nautosave_interval 1\n"
        );
        fs::write(self.path(&name), configuration).expect("a file");
        let mut command = self.lan.command(machine, "mosquitto");
        command.args(["-c", &name]);
        self.brokers
            .insert(machine, Process::start(command, &self.dir));
    }

    fn start_run(&mut self, machine: usize) {
        let (id, founding) = (node(machine), self.founding);
        let line = format!(
            "run --id {id} --data-dir {id} {founding} --name {SERVICE} --failover 2s --check notify"
        );
        let mut command = self.mqraft(machine, &line);
        if self.layout.has_both_settings {
            command.args(["--direct", "0.0.0.0:7374"]);
            command.args([
                "--take-over-after",
                &format!("{}s", TAKE_OVER_AFTER.as_secs()),
            ]);
        }
        match self.layout.tiebreaker {
            Tiebreaker::Broker => command.args(["--tiebreaker", "broker"]),
            _ => command.args([
                "--fence",
                &format!("sh fence.sh {}", self.lan.namespace(3 - machine)),
            ]),
        };
        command
            .arg("--")
            .arg(std::env::current_exe().expect("this test"));
        command.args([
            "--exact",
            "faults::worker::worker",
            "--ignored",
            "--nocapture",
        ]);
        command.env(PORT, "0").env("TMPDIR", self.dir());
        let replaced = self
            .runs
            .insert(machine, Process::start(command, &self.dir));
        self.old_logs.extend(replaced.as_ref().map(Process::log));
    }

    /// Waits until either machine may fail and stands by or runs the service. Boots a machine that is fenced meanwhile.
    pub(crate) fn await_ready(&mut self) {
        let mut status = Value::Null;
        let is_ready = wait_for(2 * testkit::PATIENCE, || {
            self.boot();
            status = serde_json::from_str(&self.ask("status -o json")).unwrap_or_default();
            let service = &status["services"][0];
            let is_ready = status["survives"]["loss_of"] == json!(MACHINES.map(node))
                && service["machine"].is_string()
                && service["standbys"][0]["state"] == "ready";
            if !is_ready {
                // The rate of questions: each is a process.
                std::thread::sleep(Duration::from_millis(500));
            }
            is_ready
        });
        assert!(is_ready, "the pair is not ready: {status:#}");
    }

    /// The lines of all logs, in the order of their times.
    pub(crate) fn logs(&self) -> Vec<String> {
        let all: String = self
            .runs
            .values()
            .map(Process::log)
            .chain([self.old_logs.clone()])
            .collect();
        let mut lines: Vec<String> = all.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }
}
