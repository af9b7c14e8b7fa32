//! The tutorial's two machines, or two with keepalived, and their power.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::machines::now;
use testkit::{Lan, Process};

use crate::command::program;
use crate::service::site::{Site, node};
use crate::service::speed::Speed;

/// The machine that runs the service at first, and the other.
pub(super) const ACTIVE: usize = 1;
pub(super) const STANDBY: usize = 2;
pub(super) const BOTH: [usize; 2] = [ACTIVE, STANDBY];

/// The tutorial's settings. They are given as variables, so that a release without them can be measured too.
pub(super) const DIRECT: &str = "0.0.0.0:7374";
pub(super) const TAKE_OVER_AFTER: Duration = Duration::from_mins(1);

/// A pair that has not helped itself within this time waits for an operator.
const PATIENCE: Duration = TAKE_OVER_AFTER.saturating_add(Duration::from_secs(30));

/// `RestartSec` of the packaged unit.
const RESTART: Duration = Duration::from_secs(5);

/// A service that has worked for so long has not only been tried.
const STEADY: Duration = Duration::from_secs(6);

const SHELLY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../contrib/fence/shelly.sh");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supervisor {
    Mqraft,
    /// With plugs in place of the broker as tiebreaker.
    MqraftWithFence,
    Keepalived,
}

pub(super) struct Pair {
    plugs: Vec<Process>,
    pub(super) site: Site,
    supervisor: Supervisor,
    /// By its metric: otherwise the lead follows the service.
    standby_leads: bool,
    /// The machine that founds the cluster, until it gets a new card.
    founder: Option<usize>,
    /// Machines that their plugs have switched off.
    unpowered: BTreeSet<usize>,
    /// Since when a supervisor that has ended by itself is gone.
    ended: BTreeMap<usize, Instant>,
    pub(super) switched_off: usize,
    /// What was done, and the logs of supervisors that are gone.
    story: String,
}

impl Pair {
    /// Returns when the service works on [`ACTIVE`], and `mqraft` promises to survive the loss of either machine.
    pub(super) fn start(dir: &Path, supervisor: Supervisor, standby_leads: bool) -> Pair {
        let mut pair = Pair {
            plugs: Vec::new(),
            site: Site::new(dir, 2),
            supervisor,
            standby_leads,
            founder: Some(ACTIVE),
            unpowered: BTreeSet::new(),
            ended: BTreeMap::new(),
            switched_off: 0,
            story: String::new(),
        };
        if supervisor == Supervisor::MqraftWithFence {
            pair.plugs = BOTH.map(|machine| pair.start_plug(machine)).into();
        }
        pair.name_broker();
        pair.site.start_broker();
        pair.boot(ACTIVE);
        pair.site.active_for(Duration::ZERO);
        pair.boot(STANDBY);
        if supervisor != Supervisor::Keepalived {
            assert!(pair.await_whole(), "no pair:\n{}", pair.logs());
            // A cluster without keys has nothing to lose, and gives way more readily.
            pair.site.ask("put door open", |_| true);
            if pair.site.active_for(Duration::ZERO).machine != ACTIVE {
                let order = format!("service move hello --to {}", node(ACTIVE));
                pair.site.ask(&order, |_| true);
            }
            let leader = if standby_leads { STANDBY } else { ACTIVE };
            pair.site.lead_at(leader);
            assert!(pair.await_whole(), "no pair:\n{}", pair.logs());
        }
        pair
    }

    /// Lets the machines look up the broker's name.
    pub(super) fn name_broker(&self) {
        self.site
            .write("hosts", &format!("{} broker.example\n", Lan::address(0)));
    }

    fn start_plug(&self, machine: usize) -> Process {
        let mut command = self.site.lan.command(0, "python3");
        command.args(["-c", include_str!("plug.py"), &Lan::address(0)]);
        command.args([format!("800{machine}"), format!("{machine}.off")]);
        self.site.start(command)
    }

    pub(super) fn boot(&mut self, machine: usize) {
        self.note(&format!("{} boots", node(machine)));
        self.site.lan.mend(machine);
        if self.supervisor == Supervisor::Keepalived {
            for pid_file in ["pid", "main-pid", "vrrp-pid"] {
                let _ = fs::remove_file(self.site.path(&format!("{machine}.{pid_file}")));
            }
            return self.site.start_keepalived(machine, Speed::TwoSeconds);
        }
        let file = format!("{machine}.toml");
        self.site.write(&file, &self.configuration(machine));
        let mut command = self.site.lan.command(machine, "unshare");
        command.args([
            "--mount",
            "sh",
            "-c",
            "mount --bind hosts /etc/hosts && exec \"$@\"",
            "sh",
        ]);
        command.arg(program()).args(["node", "--config", &file]);
        command.env("MQRAFT_BROKER", "mqtt://broker.example");
        command.env("MQRAFT_CLUSTER_KEY_FILE", self.site.path("key"));
        command.env("MQRAFT_DIRECT", DIRECT);
        command.env(
            "MQRAFT_TAKE_OVER_AFTER",
            format!("{}s", TAKE_OVER_AFTER.as_secs()),
        );
        if self.standby_leads {
            command.env("MQRAFT_METRIC", if machine == STANDBY { "1" } else { "2" });
        }
        self.site.supervise(machine, command);
    }

    fn configuration(&self, machine: usize) -> String {
        let (id, script) = (node(machine), self.site.path("service.sh"));
        let founding = if self.founder == Some(machine) {
            "auto"
        } else {
            "join"
        };
        let tiebreaker = match self.supervisor {
            // Five times as long as the fence command takes.
            Supervisor::MqraftWithFence => format!(
                "failover = '15s'\nfence = 'sh {SHELLY} {}:800{}'",
                Lan::address(0),
                ACTIVE + STANDBY - machine
            ),
            _ => "failover = '5s'\ntiebreaker = 'broker'".to_owned(),
        };
        format!(
            "id = '{id}'\ndata-dir = '{id}'\n{founding} = true\n{tiebreaker}\n\
             [service.hello]\ncommand = 'exec {} work ${{MQRAFT_NODE#gw-}}'\n",
            script.display()
        )
    }

    pub(super) fn power_off(&mut self, machine: usize) {
        self.note(&format!("{} is off", node(machine)));
        self.site.lan.power_off(machine);
        self.forget_supervisor(machine);
    }

    pub(super) fn forget_supervisor(&mut self, machine: usize) {
        self.ended.remove(&machine);
        let gone = self.site.supervisors.remove(&machine);
        self.story.extend(gone.as_ref().map(Process::log));
    }

    /// The broker loses its power too, and with it all retained messages.
    pub(super) fn cut_all_power(&mut self) {
        BOTH.iter().for_each(|machine| self.site.lan.cut(*machine));
        BOTH.iter().for_each(|machine| self.power_off(*machine));
        self.site.broker = None;
    }

    pub(super) fn replace_card(&mut self, machine: usize) {
        self.founder.take_if(|founder| *founder == machine);
        let _ = fs::remove_dir_all(self.site.path(&node(machine)));
    }

    /// Lets time pass, in which plugs switch and systemd would start a supervisor again.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            for machine in BOTH {
                self.follow_plug(machine);
                self.restart_if_ended(machine);
            }
            std::thread::sleep(left.min(Duration::from_millis(50)));
        }
    }

    fn follow_plug(&mut self, machine: usize) {
        let is_off = self.site.path(&format!("{machine}.off")).exists();
        if is_off && self.unpowered.insert(machine) {
            self.switched_off += 1;
            self.power_off(machine);
        } else if !is_off && self.unpowered.remove(&machine) {
            self.boot(machine);
        }
    }

    fn restart_if_ended(&mut self, machine: usize) {
        let supervisor = self.site.supervisors.get_mut(&machine);
        if supervisor.is_some_and(Process::has_ended)
            && self
                .ended
                .entry(machine)
                .or_insert_with(Instant::now)
                .elapsed()
                > RESTART
        {
            self.forget_supervisor(machine);
            self.boot(machine);
        }
    }

    fn await_that(&mut self, condition: impl Fn(&Pair) -> bool) -> bool {
        let end = Instant::now() + PATIENCE;
        while !condition(self) {
            if Instant::now() > end {
                return false;
            }
            self.pass(Duration::from_secs(2));
        }
        true
    }

    /// Whether the service comes to work steadily from now on.
    pub(super) fn await_work(&mut self) -> bool {
        let since = now();
        self.await_that(|pair| {
            let mut lives = pair.site.work().lives.into_iter();
            lives.any(|life| life.until > life.from.max(since) + STEADY)
        })
    }

    /// Whether the pair comes to survive the loss of either machine. keepalived does not tell, and has no state to mend.
    pub(super) fn await_whole(&mut self) -> bool {
        self.supervisor == Supervisor::Keepalived
            || self.await_that(|pair| {
                let status = pair.site.mqraft(0, "status -o json --timeout 1s").output();
                let status = serde_json::from_slice(&status.expect("mqraft runs").stdout);
                let status: Value = status.unwrap_or_default();
                status["survives"]["loss_of"] == json!(BOTH.map(node))
                    && status["services"][0]["standbys"][0]["state"] == "ready"
            })
    }

    /// With the time of day, as in the logs.
    pub(super) fn note(&mut self, what: &str) {
        self.story += &format!("{} {what}\n", testkit::machines::time_of_day());
    }

    pub(super) fn logs(&self) -> String {
        self.story.clone() + &self.site.logs()
    }
}
