//! Two machines with `records.py`, a witness and a broker, and the check of each start against the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use testkit::machines::now;
use testkit::{Bench, Lan, PATIENCE, Process, Rng, TempDir, temp_dir, todays_program, wait_for};

use super::disk::Disk;

pub(super) const WITNESS: usize = 3;
pub(super) const MACHINES: [usize; 3] = [1, 2, WITNESS];

/// Lines of `records.py`.
type Records = BTreeSet<String>;

/// The fields are dropped in this order: network with all processes, disks, files.
pub(super) struct Site {
    lan: Lan,
    machines: BTreeMap<usize, (Process, Disk)>,
    pub(super) broker: Option<Process>,
    dir: TempDir,
    /// Each record that was seen in the copy, and when first.
    pub(super) copied: BTreeMap<String, Duration>,
    /// The machine of each start of the program.
    pub(super) starts: Vec<usize>,
    /// The records that an active machine had when it lost power.
    before_cut: BTreeMap<usize, Records>,
    /// How often a disk has lost records that had reached the copy.
    pub(super) lossy_boots: usize,
    old_logs: Vec<String>,
}

impl Site {
    pub(super) fn new(ways: &str) -> Site {
        let site = Site {
            lan: Lan::create(MACHINES.len()).unwrap_or_else(|why| panic!("{why}")),
            machines: BTreeMap::new(),
            broker: None,
            dir: temp_dir(),
            copied: BTreeMap::new(),
            starts: Vec::new(),
            before_cut: BTreeMap::new(),
            lossy_boots: 0,
            old_logs: Vec::new(),
        };
        let broker = format!(
            "listener 1883 {}\nallow_anonymous true\nset_tcp_nodelay true\n",
            Lan::address(0)
        );
        fs::write(site.path("broker.conf"), broker).expect("a file");
        fs::write(site.path("records.py"), include_str!("records.py")).expect("a file");
        Bench::without_broker().run_ok(&format!("keygen {}", site.path("key").display()));
        fs::write(site.path("ways"), ways).expect("a file");
        fs::create_dir(site.path("starts")).expect("a directory");
        for machine in MACHINES {
            Disk::format(&site.path(&format!("gw-{machine}")));
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn connection() -> String {
        format!("--cluster-key-file key --broker mqtt://{}", Lan::address(0))
    }

    /// Runs a command of `mqraft` beside the broker. Returns its output if it succeeds.
    pub(super) fn ask(&self, words: &str) -> Option<String> {
        let mut command = self.lan.command(0, todays_program());
        command.args(format!("{words} {}", Site::connection()).split(' '));
        let done = command.current_dir(&self.dir).output().expect("ip runs");
        done.status
            .success()
            .then(|| String::from_utf8_lossy(&done.stdout).into_owned())
    }

    pub(super) fn service(&self) -> Value {
        let status = self.ask("status -o json").unwrap_or_default();
        serde_json::from_str::<Value>(&status).unwrap_or_default()["services"][0].clone()
    }

    /// Starts the broker and these machines, unless they run.
    pub(super) fn boot(&mut self, machines: &[usize]) {
        if self.broker.is_none() {
            let mut command = self.lan.command(0, "mosquitto");
            command.args(["-c", "broker.conf"]);
            self.broker = Some(Process::start(command, &self.dir));
        }
        for &machine in machines {
            if !self.machines.contains_key(&machine) {
                let disk = Disk::mount(self.path(&format!("gw-{machine}")));
                self.count_loss(machine, &disk);
                self.lan.mend(machine);
                self.machines
                    .insert(machine, (self.start_node(machine, &disk), disk));
            }
        }
    }

    fn count_loss(&mut self, machine: usize, disk: &Disk) {
        if let Some(before) = self.before_cut.remove(&machine) {
            let lost = &before - &self.records_on(disk);
            self.lossy_boots +=
                usize::from(lost.iter().any(|record| self.copied.contains_key(record)));
        }
    }

    /// Reads them from a duplicate, since SQLite would repair the files.
    fn records_on(&self, disk: &Disk) -> Records {
        let duplicate = temp_dir();
        for entry in fs::read_dir(disk.path("files"))
            .into_iter()
            .flatten()
            .flatten()
        {
            if let Ok(bytes) = fs::read(entry.path()) {
                fs::write(duplicate.path().join(entry.file_name()), bytes).expect("a file");
            }
        }
        self.records_in(duplicate.path())
    }

    fn records_in(&self, dir: &Path) -> Records {
        let mut python = self.lan.command(0, "python3");
        let done = python
            .arg(self.path("records.py"))
            .arg(dir)
            .output()
            .expect("ip runs");
        assert!(done.status.success(), "{done:?}");
        records(&done.stdout)
    }

    fn start_node(&self, machine: usize, disk: &Disk) -> Process {
        let id = format!("gw-{machine}");
        let node = format!(
            "--id {id} --voters gw-1,gw-2,gw-3 --data-dir {id}/node --failover 4s {}",
            Site::connection()
        );
        let words = match machine {
            WITNESS => format!("witness {node}"),
            _ => format!(
                "run {node} --name app --sync-dir {id}/files --sync-age 2s -- python3 records.py {id}/files starts"
            ),
        };
        let mut command = self.lan.command(machine, "nsenter");
        command
            .args([&disk.namespace(), "env", "--chdir"])
            .arg(self.dir.path());
        command.arg(todays_program()).args(words.split(' '));
        Process::start(command, &self.dir)
    }

    /// All are cut off first, so that none reacts to the end of another.
    pub(super) fn cut_power(&mut self, machines: &[usize], rng: &mut Rng) {
        machines.iter().for_each(|&machine| self.lan.cut(machine));
        machines
            .iter()
            .for_each(|&machine| self.lan.kill_all(machine));
        for &machine in machines {
            let disk = self.remove(machine);
            if self.starts.last() == Some(&machine) {
                self.before_cut.insert(machine, self.records_on(&disk));
            }
            disk.lose_power(rng.u8(..4) > 0);
        }
    }

    pub(super) fn shut_down(&mut self, machine: usize) {
        let (node, _) = self.machines.get_mut(&machine).expect("it runs");
        node.signal(Signal::TERM);
        assert!(
            wait_for(3 * PATIENCE, || node.has_ended()),
            "gw-{machine} does not shut down"
        );
        self.lan.power_off(machine);
        self.remove(machine);
    }

    fn remove(&mut self, machine: usize) -> Disk {
        let (node, disk) = self.machines.remove(&machine).expect("it runs");
        self.old_logs
            .push(format!("-- gw-{machine}\n{}", node.log()));
        disk
    }

    /// Waits for a condition that may start a process each time, and checks all starts meanwhile.
    #[track_caller]
    pub(super) fn await_that(&mut self, what: &str, mut condition: impl FnMut(&mut Site) -> bool) {
        let mut next_try = now();
        let holds = wait_for(3 * PATIENCE, || {
            if !self.check_starts() && now() < next_try {
                return false;
            }
            let holds = condition(self);
            next_try = now() + Duration::from_secs(1);
            holds
        });
        assert!(holds, "waited in vain until {what}: {}", self.service());
    }

    /// Returns whether there were new ones.
    fn check_starts(&mut self) -> bool {
        let entries = fs::read_dir(self.path("starts")).expect("a directory");
        let names: BTreeSet<String> = entries
            .flatten()
            .flat_map(|entry| entry.file_name().into_string())
            .collect();
        for name in &names {
            let (at, machine) = name.split_once(" gw-").expect("a time and a machine");
            let path = self.path("starts").join(name);
            let found = records(&fs::read(&path).expect("a report"));
            let at = Duration::from_nanos(at.parse().expect("a time"));
            self.assert_complete(&format!("the start on gw-{machine}"), &found, at);
            self.starts.push(machine.parse().expect("a number"));
            fs::remove_file(path).expect("a report");
        }
        !names.is_empty()
    }

    /// Fetches and checks the copy. Returns whether it has a record that was written after `since`.
    pub(super) fn fetch_copy(&mut self, since: Duration) -> bool {
        let _ = fs::remove_dir_all(self.path("copy"));
        if self.ask("service files app --to copy").is_none() {
            return false;
        }
        let found = self.records_in(&self.path("copy"));
        self.assert_complete("the copy", &found, now());
        let oldest = format!("{:015x}", since.as_micros());
        let is_fresh = found
            .iter()
            .any(|record| record.split(' ').nth(1) > Some(&oldest));
        for record in found {
            self.copied.entry(record).or_insert_with(now);
        }
        is_fresh
    }

    fn assert_complete(&self, what: &str, found: &Records, at: Duration) {
        let due = self.copied.iter().filter(|(_, seen)| **seen < at);
        let lost: Vec<_> = due
            .map(|(record, _)| record)
            .filter(|record| !found.contains(*record))
            .collect();
        assert!(
            lost.is_empty(),
            "{what} lacks {} of {} records that had reached the copy: {lost:?}",
            lost.len(),
            self.copied.len()
        );
    }
}

fn records(text: &[u8]) -> Records {
    String::from_utf8_lossy(text)
        .lines()
        .map(str::to_owned)
        .collect()
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let mut logs = self.old_logs[self.old_logs.len().saturating_sub(6)..].concat();
            logs.extend(
                self.machines.iter().map(|(machine, (node, _))| {
                    format!("-- gw-{machine}, running\n{}", node.log())
                }),
            );
            eprintln!("{logs}");
        }
    }
}
