//! A broker and three machines, each with a `mqraft run` for each of three services.

use std::time::Duration;

use raft_over_mqtt::Error;
use raft_over_mqtt::kv::Kv;
use rustix::process::{Pid, Signal, kill_process};
use testkit::{Bench, Broker, Cable, PATIENCE, Process, VOTERS, children_of, free_port};
use tokio::runtime::Runtime;

use crate::faults::worker::PORT;

pub(crate) const MACHINES: [&str; 3] = ["gw-1", "gw-2", "gw-3"];
pub(crate) const SERVICES: [&str; 3] = ["collector", "bridge", "flows"];

/// The service that has a requirement and failback, and ignores SIGTERM on the first machine.
pub(crate) const BRIDGE: usize = 1;

/// The service whose `mqraft run` is also the machine's voter.
pub(crate) const WITH_VOTER: usize = 2;

/// The machine with the highest priority for [`BRIDGE`].
pub(crate) const PREFERRED: usize = 2;

/// One `mqraft run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seat {
    pub(crate) machine: usize,
    pub(crate) service: usize,
}

impl Seat {
    pub(crate) fn on(machine: usize) -> [Seat; 3] {
        [0, 1, 2].map(|service| Seat { machine, service })
    }

    /// The name of a file about this service on this machine.
    pub(crate) fn file(self, what: &str) -> String {
        format!(
            "{what}-{}-{}",
            SERVICES[self.service], MACHINES[self.machine]
        )
    }
}

pub(crate) struct Plant {
    /// By machine and service; a process that has ended stays until the next start.
    runs: [[Option<Process>; 3]; 3],
    ports: [[u16; 3]; 3],
    pub(crate) cables: [Cable; 3],
    pub(crate) bench: Bench,
    runtime: Runtime,
    /// The logs of processes that were replaced.
    old_logs: Vec<String>,
}

impl Plant {
    pub(crate) fn start() -> Plant {
        let bench = Bench::of(Broker::builder().nodelay(true).start());
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let mut plant = Plant {
            runs: Default::default(),
            ports: MACHINES.map(|_| SERVICES.map(|_| free_port())),
            cables: MACHINES.map(|_| runtime.block_on(Cable::to(bench.mosquitto().port()))),
            bench,
            runtime,
            old_logs: Vec::new(),
        };
        for seat in (0..3).flat_map(Seat::on) {
            plant.launch(seat);
        }
        plant
    }

    /// Starts `mqraft run`, after the one before has ended.
    pub(crate) fn launch(&mut self, seat: Seat) {
        if let Some(mut old) = self.runs[seat.machine][seat.service].take() {
            old.exit_code();
            self.old_logs.extend(labelled(seat, &old));
        }
        let (id, name) = (MACHINES[seat.machine], SERVICES[seat.service]);
        let (url, port) = (
            self.cables[seat.machine].url(),
            self.ports[seat.machine][seat.service],
        );
        let (failover, start) = testkit::sized(("12s", "10s"), ("2s", "3s"));
        let mut command = self.bench.command(&format!(
            "run --insecure --broker {url} --id {id} --name {name} --failover {failover} --check-start {start}"
        ));
        let stubborn = ["sh", "-c", "trap '' TERM; exec \"$@\"", "sh"];
        match seat.service {
            BRIDGE => command
                .args(["--check", &format!("rm {}", seat.file("beat"))])
                .args(["--requires", &format!("test ! -e {}", seat.file("unfit"))])
                .args(["--priority", &(100 + seat.machine).to_string()])
                .args(["--failback", "1s", "--"])
                .args(stubborn.into_iter().filter(|_| seat.machine == 0)),
            WITH_VOTER => command
                .args(["--check", "notify", "--on-demote", "true"])
                .args(["--voters", VOTERS, "--data-dir", id, "--"]),
            _ => command
                .args(["--check", &format!("http://127.0.0.1:{port}/")])
                .args(["--priority", &(100 - seat.machine).to_string(), "--"]),
        };
        command.arg(std::env::current_exe().expect("this test"));
        command.args([
            "--exact",
            "faults::worker::worker",
            "--ignored",
            "--nocapture",
        ]);
        command.env(PORT, port.to_string());
        command.env("TMPDIR", self.bench.dir.path());
        self.runs[seat.machine][seat.service] = Some(Process::start(command, &self.bench));
    }

    pub(crate) fn run(&mut self, seat: Seat) -> &mut Process {
        let run = self.runs[seat.machine][seat.service].as_mut();
        run.expect("each seat is started with the plant")
    }

    /// All processes of a machine die without a last word.
    pub(crate) fn cut_power(&mut self, machine: usize) {
        let mut all: Vec<Pid> = Vec::new();
        for seat in Seat::on(machine) {
            let run = self.run(seat);
            if !run.has_ended() {
                all.push(Pid::from_child(&run.child));
            }
        }
        // A parent is stopped before its children are looked for, so it reaps none and starts none.
        let mut next = 0;
        while let Some(&pid) = all.get(next) {
            let _ = kill_process(pid, Signal::STOP);
            all.extend(children_of(pid.as_raw_pid().unsigned_abs()));
            next += 1;
        }
        for pid in all.into_iter().rev() {
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Gives an operator's command, again while the cluster does not answer. `None` if it is refused.
    #[track_caller]
    pub(crate) fn command<T>(&self, give: impl AsyncFn(&Kv) -> Result<T, Error>) -> Option<T> {
        let given = async {
            loop {
                let client = testkit::client(&self.bench.url()).await;
                let done = give(&client.kv().with_timeout(Duration::from_secs(2))).await;
                let _ = client.close().await;
                match done {
                    Ok(answer) => return Some(answer),
                    Err(Error::Refused(_)) => return None,
                    Err(error) => assert!(error.is_transient(), "{error}"),
                }
            }
        };
        let limited = async { tokio::time::timeout(PATIENCE, given).await };
        let answer = self.runtime.block_on(limited);
        answer.expect("a majority is there, and does not answer")
    }

    /// The lines of all logs, in the order of their times.
    pub(crate) fn logs(&self) -> Vec<String> {
        let mut lines = self.old_logs.clone();
        for seat in (0..3).flat_map(Seat::on) {
            let run = self.runs[seat.machine][seat.service].iter();
            lines.extend(run.flat_map(|run| labelled(seat, run)));
        }
        lines.sort();
        lines
    }
}

impl Drop for Plant {
    fn drop(&mut self) {
        (0..3).for_each(|machine| self.cut_power(machine));
    }
}

/// The lines of a log, with the seat behind the time.
fn labelled(seat: Seat, run: &Process) -> Vec<String> {
    let label = format!(" {}/{} ", MACHINES[seat.machine], SERVICES[seat.service]);
    let label = |line: &str| line.replacen(' ', &label, 1);
    run.log().lines().map(label).collect()
}
