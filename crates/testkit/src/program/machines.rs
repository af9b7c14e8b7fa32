//! Machines that each have `mqraft run --auto` and a program which notes when it is alive.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::{Bench, Process, written_so_far};

const PROGRAM: &str = r#"while true; do
  echo "$MQRAFT_NODE $MQRAFT_FENCING_TOKEN $$ $(date +%s%6N)" >> "$1"; sleep 0.2
done"#;

/// A program that has written no line for so long has ended.
const SILENT: Duration = Duration::from_secs(2);

/// A voter that stops within this time after another has gone keeps its vote (docs/internals/clusters.md).
const TOGETHER: Duration = Duration::from_secs(10);

/// One start of the program: from its first line to its last, since the Unix epoch.
#[derive(Clone, Debug)]
pub struct Life {
    /// The node's name.
    pub machine: String,
    /// The fencing token.
    pub token: u64,
    /// The time of the first line.
    pub from: Duration,
    /// The time of the last line.
    pub until: Duration,
}

/// The time since the Unix epoch.
pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

/// The time of day as in the logs, such as `08:15:00.250`.
pub fn time_of_day() -> String {
    let ms = now().as_millis();
    let (hour, minute, second) = (ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1_000 % 60);
    format!("{hour:02}:{minute:02}:{second:02}.{:03}", ms % 1_000)
}

impl Bench {
    /// The command of a machine. `flags` name the broker and how the cluster is formed.
    pub fn machine_command(&self, id: &str, flags: &str) -> Command {
        let (dir, lives) = (self.path(id), self.path("lives"));
        let mut command = self.command(&format!("run --id {id} {flags}"));
        command.arg("--data-dir").arg(dir);
        command.args(["--", "sh", "-c", PROGRAM, "sh"]).arg(lives);
        command
    }

    /// Starts [`Bench::machine_command`].
    pub fn machine(&self, id: &str, flags: &str) -> Process {
        Process::start(self.machine_command(id, flags), self)
    }

    /// Removes the data directory of a machine that is off.
    pub fn replace_disk(&self, id: &str) {
        fs::remove_dir_all(self.path(id)).unwrap();
    }

    /// A voter has just gone. Asserts that writes go on for as long as another voter's stop would count as a power-down.
    pub fn write_until_a_stop_is_no_power_down(&self) {
        let since = Instant::now();
        crate::eventually!(|| {
            self.ask_ok("put door open");
            since.elapsed() > TOGETHER
        });
    }

    /// All starts of the program, in order. Fails if two have overlapped.
    pub fn lives(&self) -> Vec<Life> {
        let path = self.path("lives");
        let text = match path.exists() {
            true => written_so_far(&path),
            false => String::new(),
        };
        let mut by_process = BTreeMap::new();
        for line in text.lines() {
            // A `date` that was ended with its program has printed nothing.
            let [machine, token, pid, at] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                continue;
            };
            let at = Duration::from_micros(at.parse().unwrap());
            let life = by_process.entry((pid, token)).or_insert(Life {
                machine: machine.to_owned(),
                token: token.parse().unwrap(),
                from: at,
                until: at,
            });
            life.until = at;
        }
        let mut lives: Vec<Life> = by_process.into_values().collect();
        lives.sort_by_key(|life| life.from);
        for pair in lives.windows(2) {
            assert!(pair[0].until < pair[1].from, "two at once: {pair:?}");
        }
        lives
    }

    /// The program that runs now, if it has started after `since`.
    pub fn running_since(&self, since: Duration) -> Option<Life> {
        let last = self.lives().pop();
        last.filter(|life| life.from > since && now() < life.until + SILENT)
    }
}
