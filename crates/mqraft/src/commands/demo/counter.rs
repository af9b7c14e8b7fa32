//! The demo's service: a shell script that counts in a file, under `mqraft run --sync-dir`.
//!
//! A machine is a node, an `mqraft run` and a folder of its own. When the node dies, its `mqraft run` gets SIGKILL too,
//! so the next machine has only the copy of the file that the cluster holds.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use daemon::exit::{Exit, Failure};
use raft_over_mqtt::service::StoredFiles;
use rustix::process::Pid;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr};
use tokio::sync::mpsc;

use crate::local::{self, Cluster, Node};

const SERVICE: &str = "counter";

/// Prints the number that it found at its start, the current one, and its process id. The rename keeps the file whole in a crash.
const SCRIPT: &str = r#"set -e; cd "$1"
found=0; [ ! -e count ] || read -r found <count
count=$found
while :; do
  count=$((count + 1)); echo $count >next; mv next count
  echo "$found $count $$" >&2; sleep 1
done"#;

/// How long the watchdog of a killed `mqraft run` may take to end the script and release its claim.
const ENDING: Duration = Duration::from_secs(10);

pub(super) struct Counter {
    cluster: Arc<Cluster>,
    dir: PathBuf,
    is_enabled: bool,
    /// The `mqraft run` of each machine, until all that it has started has ended too.
    runs: Vec<Option<Child>>,
    last: Option<Count>,
    reports: mpsc::UnboundedReceiver<Report>,
    reporter: mpsc::UnboundedSender<Report>,
}

/// A line of the script.
#[derive(Clone, Copy)]
pub(super) struct Count {
    pub(super) machine: usize,
    /// The number in the file when the script started; 0 without a file.
    pub(super) found: u64,
    pub(super) value: u64,
    script: Pid,
}

impl Count {
    fn parse(machine: usize, line: &str) -> Option<Count> {
        let mut words = line.split(' ');
        Some(Count {
            machine,
            found: words.next()?.parse().ok()?,
            value: words.next()?.parse().ok()?,
            script: Pid::from_raw(words.next()?.parse().ok().filter(|pid| *pid > 0)?)?,
        })
    }
}

pub(super) enum Report {
    Counted(Count),
    /// An `mqraft run`, its watchdog and the script have all closed their stderr.
    Ended {
        machine: usize,
        last_words: String,
    },
}

impl Counter {
    pub(super) fn new(cluster: Arc<Cluster>, dir: &Path) -> Counter {
        let (reporter, reports) = mpsc::unbounded_channel();
        Counter {
            runs: cluster.voters.iter().map(|_| None).collect(),
            cluster,
            dir: dir.to_owned(),
            is_enabled: false,
            last: None,
            reports,
            reporter,
        }
    }

    pub(super) fn enable(&mut self) {
        self.is_enabled = true;
    }

    /// The machine that counted last.
    pub(super) fn machine(&self) -> Option<usize> {
        self.last.map(|count| count.machine)
    }

    /// The process of the script that counted last.
    pub(super) fn script(&self) -> Option<Pid> {
        self.last.map(|count| count.script)
    }

    /// How often the script has counted since its last start.
    pub(super) fn counted_here(&self) -> u64 {
        self.last
            .map_or(0, |count| count.value.saturating_sub(count.found))
    }

    /// A machine's cell in the table.
    pub(super) fn state(&self, machine: usize) -> String {
        match (&self.runs[machine], self.last) {
            (None, _) => "-".to_owned(),
            (_, Some(count)) if count.machine == machine => format!("counted {}", count.value),
            _ => "standby".to_owned(),
        }
    }

    /// The number in the cluster's copy of the file.
    pub(super) async fn stored(&self, client: &raft_over_mqtt::Cluster) -> Option<u64> {
        let copy = tempfile::tempdir_in(&self.dir).ok()?;
        StoredFiles::fetch(client, SERVICE, copy.path())
            .await
            .ok()?;
        let text = std::fs::read_to_string(copy.path().join("count")).ok()?;
        text.trim().parse().ok()
    }

    /// Starts and kills each `mqraft run` with its node.
    pub(super) fn follow(&mut self, nodes: &[Node]) -> Result<(), Failure> {
        for (machine, node) in nodes.iter().enumerate() {
            // The last machine begins, which shows that a service need not run on the leader.
            let may_start = self.is_enabled && (self.last.is_some() || machine + 1 == nodes.len());
            match (&mut self.runs[machine], node.pid()) {
                (Some(run), None) => drop(run.start_kill()),
                (None, Some(_)) if may_start => self.start(machine, node).map_err(|error| {
                    Failure::new(Exit::Disk, format!("cannot start the service: {error}"))
                })?,
                _ => {}
            }
        }
        Ok(())
    }

    fn start(&mut self, machine: usize, node: &Node) -> io::Result<()> {
        let name = &self.cluster.voters[machine];
        let files = format!("{name}-files");
        std::fs::create_dir_all(self.dir.join(&files))?;
        // A machine without any file would first wait for one that has some.
        std::fs::write(self.dir.join(&files).join("count.sh"), SCRIPT)?;
        let mut run = local::program()?
            .envs(node.own_broker.iter().map(|url| ("MQRAFT_BROKER", url)))
            // A killed `mqraft run` cannot remove its socket.
            .env("TMPDIR", &self.dir)
            .current_dir(&self.dir)
            // The configuration of this machine is for another cluster.
            .args(["run", "--config=/dev/null", "--insecure"])
            .args([
                "--cluster",
                &self.cluster.name,
                "--id",
                name,
                "--name",
                SERVICE,
            ])
            .arg(format!("--child-of={}", std::process::id()))
            // Shorter than the default, unless the claim has to outlast a slower election.
            .args(
                self.cluster
                    .timing
                    .election_timeout
                    .is_none()
                    .then_some("--failover=6s"),
            )
            .args(["--sync-dir", &files, "--sync-age=1s"])
            // The service is to move also if its machine is killed while an election has delayed the copy.
            .arg("--sync-stale=accept")
            .args(["--", "sh", &format!("{files}/count.sh"), &files])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(stderr) = run.stderr.take() {
            tokio::spawn(report(stderr, machine, self.reporter.clone()));
        }
        self.runs[machine] = Some(run);
        Ok(())
    }

    pub(super) async fn next_report(&mut self) -> Option<Report> {
        self.reports.recv().await
    }

    /// Records a report, and returns its count. Fails if an `mqraft run` has ended by itself.
    pub(super) async fn take(&mut self, report: Report) -> Result<Option<Count>, Failure> {
        match report {
            Report::Counted(count) => Ok(Some(*self.last.insert(count))),
            Report::Ended {
                machine,
                last_words,
            } => {
                if let Some(mut run) = self.runs[machine].take()
                    && run.wait().await.is_ok_and(|end| end.code().is_some())
                {
                    let name = &self.cluster.voters[machine];
                    let message = format!("`mqraft run` stopped on {name}: {last_words}");
                    return Err(Failure::new(Exit::Stopped, message));
                }
                Ok(None)
            }
        }
    }

    /// Kills the service everywhere, and waits until none of its processes is left.
    pub(super) async fn end(&mut self) {
        for run in self.runs.iter_mut().flatten() {
            let _ = run.start_kill();
        }
        let ended = async {
            while self.runs.iter().any(Option::is_some)
                && let Some(report) = self.next_report().await
            {
                let _ = self.take(report).await;
            }
        };
        let _ = tokio::time::timeout(ENDING, ended).await;
    }
}

/// Passes on the script's lines, which stand between those of the log.
async fn report(stderr: ChildStderr, machine: usize, reporter: mpsc::UnboundedSender<Report>) {
    let mut lines = BufReader::new(stderr).lines();
    let mut last_words = String::new();
    while let Ok(Some(line)) = lines.next_line().await {
        match Count::parse(machine, &line) {
            Some(count) => drop(reporter.send(Report::Counted(count))),
            None => last_words = line,
        }
    }
    let _ = reporter.send(Report::Ended {
        machine,
        last_words,
    });
}
