//! Machines in network namespaces that run one service without root, with hooks, a check, an address and files.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use testkit::{Lan, Process, TempDir, temp_dir, todays_program};

pub(super) const FAILOVER: Duration = Duration::from_secs(4);
const ADDRESS: &str = "192.0.2.7";

/// The program is a broker, so that a neighbour can ask it at the service's address.
const SECTION: &str = "[service.door]
command = '../lib/app 1890 | cat'
check = '../lib/check'
on-promote = '../lib/promote'
on-demote = '../lib/demote'
address = '192.0.2.7/24@eth1'
sync-dir = '/var/lib/door'
";

/// Puts a machine's files and its interface in order. A file that is in order is not touched.
const REPAIR: &str = r#"umask 022; mkdir -p bin etc tmp lib/door; cd lib
    put() { printf '#!/bin/sh\n%s\n' "$2" > new; chmod 755 new; cmp -s new "$1" && [ "$(stat -c %a "$1")" = 755 ] || mv new "$1"; }
    put app 'cd /var/lib; test ! -e unplugged || exit 1; echo $$ > pid; test ! -e hung || exec sleep 999
        date > door/started || exit 1; printf "listener $1\nallow_anonymous true\nlog_dest none\n" > conf; exec mosquitto -c conf'
    put check 'test ! -e /var/lib/refused && exec mosquitto_pub -p 1890 -t up -n'
    put promote 'test ! -e /var/lib/relay-stuck'
    put demote true
    rm -f unplugged hung refused relay-stuck; chmod 755 door
    [ -e door/started ] || { mkdir -p door/.mqraft; touch door/.mqraft/follows; date > door/started; }
    ip link show eth1 || ip link add eth1 type veth peer name $PORT netns $SWITCH
    ip -n $SWITCH link set $PORT master devices up; ip link set eth1 up"#;

/// The fields are dropped in this order: processes, network, files.
pub(super) struct Site {
    /// By machine. Machine 0 has the broker and the operator, and a witness if there are only two others.
    nodes: Vec<Option<Process>>,
    _broker: Process,
    lan: Lan,
    dir: TempDir,
    old_logs: String,
}

impl Site {
    pub(super) fn new(machines: usize) -> Result<Site, String> {
        let (lan, dir) = (Lan::create(machines)?, temp_dir());
        let mut broker = lan.command(0, "sh");
        broker.args(["-ec", "chmod 755 .; ip link add name devices address 02:00:00:00:00:01 up type bridge; ip address add 192.0.2.1/24 dev devices; printf 'listener 1883\nallow_anonymous true\nset_tcp_nodelay true\n' > conf; exec mosquitto -c conf"]);
        let site = Site {
            nodes: (0..=machines).map(|_| None).collect(),
            _broker: Process::start(broker, &dir),
            lan,
            dir,
            old_logs: String::new(),
        };
        site.must(0, "\"$0\" keygen ../key");
        (0..=machines).for_each(|machine| site.must(machine, "mkdir -p etc; cp ../key etc"));
        Ok(site)
    }

    pub(super) fn machines(&self) -> usize {
        self.nodes.len() - 1
    }

    /// Undoes every fault, and starts the machines that are off.
    pub(super) fn repair(&mut self) {
        for machine in self.machines() - 2..=self.machines() {
            if machine > 0 {
                self.must(machine, REPAIR);
                self.lan.mend(machine);
            }
            self.configure(machine, str::to_owned);
            if self.nodes[machine].is_none() {
                self.boot(machine, "-all,+net_admin,+net_raw");
            }
        }
    }

    /// Writes a machine's file with an edited section, and reloads it if it has changed.
    pub(super) fn configure(&self, machine: usize, edit: impl Fn(&str) -> String) {
        let voters: Vec<_> = (self.machines() - 2..=self.machines())
            .map(|it| format!("gw-{it}"))
            .collect();
        let section = if machine == 0 {
            String::new()
        } else {
            edit(SECTION)
        };
        let broker = Lan::address(0);
        let text = format!(
            "broker = 'mqtt://{broker}'\ncluster-key-file = 'key'\nid = 'gw-{machine}'\nvoters = {voters:?}\nfailover = '{FAILOVER:?}'\ndata-dir = '../lib/data'\n{section}"
        );
        let file = self
            .dir
            .path()
            .join(format!("gw-{machine}/etc/mqraft.toml"));
        if fs::read_to_string(&file).ok().as_ref() != Some(&text) {
            fs::write(file, text).unwrap();
            self.nodes[machine]
                .iter()
                .for_each(|node| node.signal(Signal::HUP));
        }
    }

    pub(super) fn boot(&mut self, machine: usize, capabilities: &str) {
        let boot = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/recipes/boot.sh");
        let line = match machine {
            0 => "exec \"$0\" witness --config etc/mqraft.toml".to_owned(),
            _ => format!("exec '{boot}' \"$0\" {capabilities}"),
        };
        if machine > 0 {
            self.lan.mend(machine);
        }
        self.nodes[machine] = Some(Process::start(self.shell(machine, &line), &self.dir));
    }

    pub(super) fn power_off(&mut self, machine: usize) {
        if machine > 0 {
            self.lan.power_off(machine);
            self.must(machine, "ip address flush to 192.0.2.0/24");
        }
        if let Some(mut node) = self.nodes[machine].take() {
            node.kill();
            self.old_logs += &last_lines(machine, &node);
        }
    }

    /// A shell in the machine's directory, with the program as `$0`.
    fn shell(&self, machine: usize, line: &str) -> Command {
        let mut command = self.lan.command(machine, "sh");
        let line = format!("umask 022; mkdir -p gw-{machine}; cd gw-{machine}; {line}");
        command
            .args(["-ec", &line])
            .arg(todays_program())
            .current_dir(&self.dir);
        command
            .env("SWITCH", self.lan.namespace(0))
            .env("PORT", format!("second{machine}"));
        command
    }

    #[track_caller]
    pub(super) fn must(&self, machine: usize, line: &str) {
        let done = self.shell(machine, line).output().unwrap();
        assert!(done.status.success(), "{line}: {done:?}");
    }

    /// Runs a command among the private mounts of a machine's node.
    pub(super) fn in_mounts_of(&self, machine: usize, line: &str) {
        let node = self.nodes[machine].as_ref().unwrap().child.id();
        self.must(machine, &format!("nsenter --mount --target {node} {line}"));
    }

    pub(super) fn machines_with_address(&self) -> usize {
        let line = format!("ip address show to {ADDRESS}");
        (1..=self.machines())
            .filter(|it| !self.shell(*it, &line).output().unwrap().stdout.is_empty())
            .count()
    }

    /// The answer to an operator's command; null if there is none.
    pub(super) fn ask(&self, words: &str) -> Value {
        let line =
            format!("\"$0\" {words} -o json --cluster-key-file etc/key --broker mqtt://127.0.0.1");
        serde_json::from_slice(&self.shell(0, &line).output().unwrap().stdout).unwrap_or_default()
    }

    /// Whether a neighbour gets an answer at the service's address.
    pub(super) fn works(&self) -> bool {
        let seconds = testkit::sized(5, 1);
        let line = format!("timeout {seconds} mosquitto_pub -h {ADDRESS} -p 1890 -t up -n -q 1");
        self.shell(0, &line).output().unwrap().status.success()
    }

    /// Polls slowly, since each look starts a process. Returns how long the condition took, if it came.
    pub(super) fn within(limit: Duration, mut condition: impl FnMut() -> bool) -> Option<Duration> {
        let since = Instant::now();
        let has_come = testkit::wait_for(limit, || {
            condition() || {
                std::thread::sleep(Duration::from_millis(400));
                false
            }
        });
        has_come.then(|| since.elapsed())
    }

    pub(super) fn forget_logs(&mut self) {
        self.old_logs.clear();
    }
}

fn last_lines(machine: usize, node: &Process) -> String {
    let log = node.log();
    let lines: Vec<&str> = log.lines().collect();
    format!(
        "-- gw-{machine}\n{}\n",
        lines[lines.len().saturating_sub(25)..].join("\n")
    )
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self
                .nodes
                .iter()
                .enumerate()
                .filter_map(|(machine, node)| Some(last_lines(machine, node.as_ref()?)));
            eprintln!("{}{}", self.old_logs, logs.collect::<String>());
        }
    }
}
