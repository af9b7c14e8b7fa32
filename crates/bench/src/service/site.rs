//! Machines on a switch, a broker on machine 0, and the service under `mqraft` or keepalived on the others.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use testkit::machines::now;
use testkit::{Lan, Process, TempDir, wait_for};

use super::speed::Speed;
use super::work::{Life, Work};
use crate::command::program;

const BROKER: &str = "listener 1883\nallow_anonymous true\nuser root\nlog_type error\n";

/// How long a service may take to start for the first time, or a command to succeed.
const START: Duration = Duration::from_mins(1);

/// The fields are dropped in this order: processes, network, files.
pub(super) struct Site {
    /// By machine: `mqraft` or keepalived.
    pub(super) supervisors: BTreeMap<usize, Process>,
    pub(super) broker: Option<Process>,
    pub(super) lan: Lan,
    dir: TempDir,
}

/// The name of a machine's node.
pub(super) fn node(machine: usize) -> String {
    format!("gw-{machine}")
}

impl Site {
    /// Machine 0 and so many others; nothing runs yet.
    pub(super) fn new(dir: &Path, others: usize) -> Site {
        let site = Site {
            supervisors: BTreeMap::new(),
            broker: None,
            lan: Lan::create(others).unwrap_or_else(|why| panic!("{why}")),
            dir: TempDir::new_in(dir).expect("create a directory"),
        };
        site.write("mosquitto.conf", BROKER);
        site.write("service.sh", include_str!("service.sh"));
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(site.path("service.sh"), executable).expect("a file of ours");
        let mut keygen = Command::new(program());
        let made = keygen.arg("keygen").arg(site.path("key")).output();
        let made = made.expect("mqraft runs");
        assert!(made.status.success(), "{made:?}");
        site
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("write a file");
    }

    pub(super) fn start_broker(&mut self) {
        let mut command = self.lan.command(0, "mosquitto");
        command.args(["-c", "mosquitto.conf"]);
        self.broker = Some(Process::start(command, &self.dir));
    }

    pub(super) fn mqraft(&self, machine: usize, words: &str) -> Command {
        let mut command = self.lan.command(machine, program());
        command.args(words.split_whitespace());
        command.env("MQRAFT_BROKER", format!("mqtt://{}", Lan::address(0)));
        command.env("MQRAFT_CLUSTER_KEY_FILE", self.path("key"));
        command
    }

    pub(super) fn start(&self, command: Command) -> Process {
        Process::start(command, &self.dir)
    }

    pub(super) fn supervise(&mut self, machine: usize, command: Command) {
        self.supervisors.insert(machine, self.start(command));
    }

    pub(super) fn start_witness(&mut self, machine: usize, flags: &str) {
        let id = node(machine);
        let command = self.mqraft(
            machine,
            &format!("witness --id {id} --data-dir {id} {flags}"),
        );
        self.supervise(machine, command);
    }

    /// A node that runs the service, with its check.
    pub(super) fn start_run(&mut self, machine: usize, flags: &str) {
        let id = node(machine);
        let mut command = self.mqraft(machine, &format!("run --id {id} --data-dir {id} {flags}"));
        command.args(["--check", &format!("./service.sh check {machine}")]);
        command.args(["--", "./service.sh", "work", &machine.to_string()]);
        self.supervise(machine, command);
    }

    /// Two machines with the service, and the witness beside the broker.
    pub(super) fn start_pair(&mut self, flags: &str) {
        let flags = format!("--voters gw-0,gw-1,gw-2 {flags}");
        self.start_broker();
        self.start_witness(0, &flags);
        self.start_run(1, &flags);
        self.start_run(2, &flags);
    }

    /// Starts the broker, and the service under `mqraft` on two machines.
    pub(super) fn start_mqraft(&mut self, speed: Speed) {
        if speed != Speed::Setup {
            return self.start_pair(speed.flags());
        }
        self.start_broker();
        let invitation = self.set_up(1, &format!("setup mqtt://{} --yes", Lan::address(0)), "");
        fs::copy(self.path("gw-1/cluster.key"), self.path("key")).expect("setup wrote a key");
        self.active_for(Duration::ZERO);
        self.set_up(2, "join", &invitation);
        self.await_redundancy();
    }

    /// Runs `mqraft setup` or `mqraft join`, adds the service and starts the node. Returns the command's output.
    fn set_up(&mut self, machine: usize, words: &str, input: &str) -> String {
        let id = node(machine);
        let words = format!("{words} --id {id} --dir {id} --data-dir {id}/data");
        self.write("input", input);
        let mut command = self.lan.command(machine, program());
        command.args(words.split_whitespace());
        command.stdin(fs::File::open(self.path("input")).expect("a file of ours"));
        let done = command
            .current_dir(&self.dir)
            .output()
            .expect("mqraft runs");
        assert!(done.status.success(), "{done:?}");

        let file = format!("{id}/mqraft.toml");
        let settings = fs::read_to_string(self.path(&file)).expect("a configuration");
        let script = self.path("service.sh");
        let [work, check] = ["work", "check"]
            .map(|mode| format!("exec {} {mode} ${{MQRAFT_NODE#gw-}}", script.display()));
        let service = format!("[service.hello]\ncommand = '{work}'\ncheck = '{check}'\n");
        self.write(&file, &format!("{settings}\n{service}"));

        let mut command = self.lan.command(machine, program());
        command.args(["node", "--config", &file]);
        self.supervise(machine, command);
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Waits until the status promises that the pair survives the loss of either machine.
    pub(super) fn await_redundancy(&self) {
        self.ask("status --check", |status| {
            status.contains("the loss of gw-1 or gw-2")
        });
    }

    /// By default it checks and advertises once a second.
    pub(super) fn start_keepalived(&mut self, machine: usize, speed: Speed) {
        let script = self.path("service.sh");
        let (script, interface) = (script.display(), Lan::INTERFACE);
        let notify = ["master", "backup", "fault", "stop"].map(|state| {
            format!(
                "notify_{state} \"{script} notify {machine} {}\"",
                state.to_uppercase()
            )
        });
        let (checks, advertisements) = (speed.vrrp_script(), speed.vrrp_instance());
        let config = format!(
            "global_defs {{\n script_user root\n }}\n\
             vrrp_script works {{\n script \"{script} check {machine}\"\n {checks}\n }}\n\
             vrrp_instance service {{\n state BACKUP\n nopreempt\n interface {interface}\n virtual_router_id 1\n\
             {advertisements}\n\
             virtual_ipaddress {{\n {}/24\n }}\n track_script {{\n works\n }}\n {}\n }}\n",
            Lan::address(100),
            notify.join("\n")
        );
        let file = |ending| self.path(&format!("{machine}.{ending}"));
        self.write(&format!("{machine}.conf"), &config);
        self.write(&format!("{machine}.standby"), "");
        let mut command = self.lan.command(machine, "keepalived");
        command.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp"]);
        command.arg("--use-file").arg(file("conf"));
        command.arg("--pid").arg(file("main-pid"));
        command.arg("--vrrp_pid").arg(file("vrrp-pid"));
        self.supervise(machine, command);
    }

    /// Repeats a command on machine 0 until it succeeds with an output that suits, and returns that.
    pub(super) fn ask(&self, words: &str, suits: impl Fn(&str) -> bool) -> String {
        let mut said = String::new();
        let is_done = wait_for(START, || {
            let done = self.mqraft(0, words).output().expect("mqraft runs");
            said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
            let is_done = done.status.success() && suits(&said);
            if !is_done {
                std::thread::sleep(Duration::from_millis(500));
            }
            is_done
        });
        assert!(is_done, "mqraft {words}: {said}\n{}", self.logs());
        said
    }

    pub(super) fn lead_at(&self, machine: usize) {
        self.ask(&format!("transfer {}", node(machine)), |_| true);
    }

    pub(super) fn work(&self) -> Work {
        Work::read(&self.path("work"))
    }

    /// Waits until one process of the service has worked for this long.
    pub(super) fn active_for(&self, time: Duration) -> Life {
        let end = now() + START + time;
        loop {
            let last = self.work().lives.pop();
            let is_active = |life: &Life| {
                life.until > (life.from + time).max(now() - Duration::from_millis(200))
            };
            if let Some(life) = last.filter(is_active) {
                return life;
            }
            assert!(now() < end, "the service does not start:\n{}", self.logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub(super) fn logs(&self) -> String {
        self.supervisors.values().map(Process::log).collect()
    }
}
