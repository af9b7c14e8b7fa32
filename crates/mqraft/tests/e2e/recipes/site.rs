//! Two machines with one recipe, a witness, and the cluster's broker or direct paths.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use testkit::{Lan, PATIENCE, Process, TempDir, temp_dir, todays_program, wait_for};

pub(crate) const MACHINES: [usize; 2] = [1, 2];

/// The addresses that the recipes give their broker and their device. Machine 0 has both.
pub(crate) const BROKER: &str = "192.0.2.1";
pub(crate) const DEVICE: &str = "192.0.2.20";

const CLUSTER_BROKER: &str = "listener 1884\nset_tcp_nodelay true\nallow_anonymous true\n";

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/recipes");
pub(crate) const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../contrib/recipes");

/// The fields are dropped in this order: processes, network, files.
pub(crate) struct Site {
    pub(crate) nodes: BTreeMap<usize, Process>,
    brokers: BTreeMap<usize, Process>,
    pub(crate) lan: Lan,
    dir: TempDir,
    recipe: &'static str,
    /// The machines with a broker for the cluster. Without any, the nodes have direct paths.
    broker_machines: &'static [usize],
    /// Those that a section with an address gets, as `setpriv` takes them.
    capabilities: &'static str,
    /// The logs of nodes that were replaced.
    old_logs: String,
}

pub(crate) fn other(machine: usize) -> usize {
    3 - machine
}

/// Waits for a condition that starts a process each time.
#[must_use]
pub(crate) fn poll(condition: impl FnMut() -> bool) -> bool {
    poll_for(3 * PATIENCE, condition)
}

/// [`poll`] with another deadline. A longer one has longer pauses.
#[must_use]
pub(crate) fn poll_for(deadline: Duration, mut condition: impl FnMut() -> bool) -> bool {
    wait_for(deadline, || {
        let holds = condition();
        if !holds {
            std::thread::sleep(deadline / 360);
        }
        holds
    })
}

/// The directory that the machines see as `/opt`.
pub(crate) fn installed() -> PathBuf {
    let dir = std::env::var_os("MQRAFT_RECIPES");
    dir.expect("MQRAFT_RECIPES names what install.sh has filled")
        .into()
}

fn node_js() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut places = std::env::split_paths(&path).map(|dir| dir.join("node"));
    places.find(|node| node.exists()).expect("Node.js")
}

impl Site {
    /// Configures the machines, with these files of the recipe in their `/etc/mqraft`. Nothing runs yet.
    pub(crate) fn new(
        recipe: &'static str,
        files: &[&str],
        broker_machines: &'static [usize],
    ) -> Site {
        let read =
            |file: &str| fs::read_to_string(format!("{RECIPES}/{recipe}/{file}")).expect(file);
        let section = read("service.toml");
        let site = Site {
            nodes: BTreeMap::new(),
            brokers: BTreeMap::new(),
            lan: Lan::create(2).unwrap_or_else(|why| panic!("{why}")),
            dir: temp_dir(),
            recipe,
            broker_machines,
            capabilities: match section.contains("\naddress =") {
                true => "-all,+net_admin,+net_raw",
                false => "-all",
            },
            old_logs: String::new(),
        };
        fs::set_permissions(&site.dir, Permissions::from_mode(0o755)).expect("a directory");
        site.must(0, "mqraft keygen key");
        site.must(0, &format!("for a in {BROKER}/24 {DEVICE}/24 '2001:db8::1/64 nodad'; do ip address add $a dev switch; done"));
        for machine in [0, 1, 2] {
            site.must(0, &format!("umask 022; mkdir gw-{machine}; cd gw-{machine}; mkdir -p bin etc tmp lib/mqraft lib/mqraft-services; cp ../key etc/cluster.key"));
            let (data, section) = match machine {
                0 => ("data", ""),
                _ => ("/var/lib/mqraft", section.as_str()),
            };
            let direct = if broker_machines.is_empty() {
                "0.0.0.0:7374"
            } else {
                "off"
            };
            let configuration = format!(
                "broker = {:?}\ndirect = '{direct}'\nid = 'gw-{machine}'\nvoters = ['gw-0', 'gw-1', 'gw-2']\nfailover = '2s'\n\
                 cluster-key-file = 'cluster.key'\ndata-dir = '{data}'\n{section}",
                site.urls()
            );
            fs::write(site.path(machine, "etc/mqraft.toml"), configuration).expect("a file");
        }
        for file in files {
            site.configure(file, &read(file));
        }
        site
    }

    fn urls(&self) -> Vec<String> {
        if self.broker_machines.is_empty() {
            return MACHINES
                .map(|machine| format!("direct://{}", Lan::address(machine)))
                .into();
        }
        let url = |machine: &usize| format!("mqtt://{}:1884", Lan::address(*machine));
        self.broker_machines.iter().map(url).collect()
    }

    /// A path of a machine: `etc` is its `/etc/mqraft`, and `lib` its `/var/lib`.
    pub(crate) fn path(&self, machine: usize, path: &str) -> PathBuf {
        self.dir.path().join(format!("gw-{machine}/{path}"))
    }

    /// Writes a file to `/etc/mqraft` of both machines.
    pub(crate) fn configure(&self, file: &str, text: &str) {
        for machine in MACHINES {
            fs::write(self.path(machine, "etc").join(file), text).expect("a file");
        }
    }

    fn shell(&self, machine: usize, line: &str) -> Command {
        let built = todays_program().parent().expect("a directory").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = self.lan.command(machine, "sh");
        command.args(["-ec", line]).current_dir(&self.dir);
        command.env("PATH", format!("{built}:/usr/sbin:{path}"));
        command.env("MQRAFT_BROKER", self.urls().join(","));
        command.env("MQRAFT_CLUSTER_KEY_FILE", self.dir.path().join("key"));
        command
    }

    /// The output of a shell line, or that and its errors if it fails.
    pub(crate) fn run(&self, machine: usize, line: &str) -> Result<String, String> {
        let done = self.shell(machine, line).output().expect("sh runs");
        let [out, errors] =
            [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        match done.status.success() {
            true => Ok(out.trim().to_owned()),
            false => Err(format!("{line}: {out}{errors}")),
        }
    }

    #[track_caller]
    pub(crate) fn must(&self, machine: usize, line: &str) -> String {
        self.run(machine, line).expect("the command succeeds")
    }

    pub(crate) fn spawn(&self, machine: usize, line: &str) -> Process {
        Process::start(self.shell(machine, &format!("exec {line}")), &self.dir)
    }

    /// Starts a script of this directory on machine 0.
    pub(crate) fn python(&self, script: &str, address: &str) -> Process {
        let mut command = self.lan.command(0, installed().join("modbus/bin/python"));
        command.arg(Path::new(HERE).join(script)).arg(address);
        Process::start(command, &self.dir)
    }

    /// Starts the broker at [`BROKER`], which the cluster does not use.
    pub(crate) fn devices_broker(&self) -> Process {
        let configuration = format!("listener 1883 {BROKER}\nallow_anonymous true\nlog_type all\n");
        fs::write(self.dir.path().join("devices.conf"), configuration).expect("a file");
        let broker = self.spawn(0, "mosquitto -c devices.conf");
        broker.expect_log(" running");
        broker
    }

    /// Connects both machines, and starts what does not run.
    pub(crate) fn power_on(&mut self) {
        for machine in MACHINES {
            self.lan.mend(machine);
            self.must(machine, &format!("ip address replace 192.0.2.1{machine}/24 dev eth0; ip address replace 2001:db8::1{machine}/64 dev eth0 nodad"));
        }
        for &machine in self.broker_machines {
            if self
                .brokers
                .get_mut(&machine)
                .is_none_or(Process::has_ended)
            {
                fs::write(self.dir.path().join("cluster.conf"), CLUSTER_BROKER).expect("a file");
                self.brokers
                    .insert(machine, self.spawn(machine, "mosquitto -c cluster.conf"));
            }
        }
        for machine in [0, 1, 2] {
            if self.nodes.get_mut(&machine).is_none_or(Process::has_ended) {
                let replaced = self.nodes.insert(machine, self.start_node(machine));
                self.old_logs
                    .extend(replaced.map(|node| labelled(machine, &node)));
            }
        }
    }

    /// [`Site::power_on`], and returns the active machine once either may fail.
    pub(crate) fn boot(&mut self) -> usize {
        self.power_on();
        self.await_healthy(|status| {
            let standby = &status["services"][0]["standbys"][0]["state"];
            let may_fail = status["survives"]["loss_of"].as_array();
            may_fail.is_some_and(|it| it.ends_with(&["gw-1".into(), "gw-2".into()]))
                && (standby == "ready" || standby == "failed")
        })
    }

    fn start_node(&self, machine: usize) -> Process {
        if machine == 0 {
            return self.spawn(0, "mqraft witness --config gw-0/etc/mqraft.toml");
        }
        let mut command = self.lan.command(machine, Path::new(HERE).join("boot.sh"));
        command.arg(todays_program()).arg(self.capabilities);
        if self.recipe != "mosquitto" {
            command.arg(installed()).arg(node_js());
        }
        Process::start(command, &self.path(machine, ""))
    }

    pub(crate) fn status(&self) -> Value {
        serde_json::from_str(&self.must(0, "mqraft status -o json || true")).unwrap_or_default()
    }

    /// Waits until the service is healthy and the status meets a condition. Returns the service's machine.
    #[track_caller]
    pub(crate) fn await_healthy(&self, condition: impl Fn(&Value) -> bool) -> usize {
        let mut status = Value::Null;
        let is_healthy = poll(|| {
            status = self.status();
            status["services"][0]["state"] == "healthy" && condition(&status)
        });
        assert!(is_healthy, "{status}");
        1 + usize::from(status["services"][0]["machine"] == "gw-2")
    }

    #[track_caller]
    pub(crate) fn await_healthy_on(&self, machine: usize) {
        self.await_healthy(|status| status["services"][0]["machine"] == format!("gw-{machine}"));
    }

    /// Waits until the cluster's copy of a file has this text.
    #[track_caller]
    pub(crate) fn await_copied(&self, file: &str, text: &str) {
        let recipe = self.recipe;
        let line = format!(
            "rm -rf copy; mqraft service files {recipe} --to copy; grep -qF '{text}' copy/{file}"
        );
        assert!(
            poll(|| self.run(0, &line).is_ok()),
            "{:?}",
            self.run(0, &line)
        );
    }

    /// An orderly move, after which the service is free to move again.
    pub(crate) fn move_to(&self, machine: usize) {
        let order = format!("mqraft service move {} --wait 90s", self.recipe);
        self.must(0, &format!("{order} --to gw-{machine}; {order} --clear"));
    }

    /// Without power, the machine's kernel forgets its floating addresses too.
    pub(crate) fn power_off(&mut self, machine: usize) {
        self.lan.power_off(machine);
        self.must(
            machine,
            "ip address flush to 192.0.2.0/24; ip address flush to 2001:db8::/64",
        );
        for processes in [&mut self.nodes, &mut self.brokers] {
            processes.entry(machine).and_modify(Process::kill);
        }
    }
}

fn labelled(machine: usize, node: &Process) -> String {
    format!("-- gw-{machine}\n{}", node.log())
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self
                .nodes
                .iter()
                .map(|(machine, node)| labelled(*machine, node));
            eprintln!("{}{}", self.old_logs, logs.collect::<String>());
        }
    }
}
