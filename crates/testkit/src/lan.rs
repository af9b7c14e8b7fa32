//! Machines on one Ethernet switch, each a network namespace. Machine 0 holds the switch.

use std::path::Path;
use std::process::Command;

use crate::namespace::{Namespace, ip};

/// A hardware address that no machine has.
const NOBODY: &str = "02:00:00:00:00:01";

/// The machines and their switch. Dropping it ends their processes.
pub struct Lan {
    machines: Vec<Namespace>,
}

impl Lan {
    /// The name of the interface on each machine but 0.
    pub const INTERFACE: &str = "eth0";

    /// Machine 0 and so many others.
    ///
    /// # Errors
    ///
    /// As [`Namespace::create`], and where the kernel has no bridges.
    pub fn create(others: usize) -> Result<Lan, String> {
        let machines = (0..=others).map(|_| Namespace::create());
        let lan = Lan {
            machines: machines.collect::<Result<_, _>>()?,
        };
        let (switch, eth) = (&lan.machines[0].name, Lan::INTERFACE);
        // Without IPv6 addresses and snooping, no machine sends anything by itself but ARP.
        // Without an address of its own, a bridge takes that of a port, and loses packets when that port is cut.
        ip(&format!(
            "-n {switch} link add switch address 02:00:00:00:00:01 type bridge mcast_snooping 0"
        ))?;
        ip(&format!("-n {switch} link set switch addrgenmode none"))?;
        ip(&format!(
            "-n {switch} address add {}/24 dev switch",
            Lan::address(0)
        ))?;
        ip(&format!("-n {switch} link set switch up"))?;
        for (number, Namespace { name, .. }) in lan.machines.iter().enumerate().skip(1) {
            [
                format!("-n {switch} link add port{number} type veth peer name {eth} netns {name}"),
                format!("-n {switch} link set port{number} addrgenmode none"),
                format!("-n {switch} link set port{number} master switch up"),
                format!("-n {name} link set {eth} addrgenmode none"),
                format!(
                    "-n {name} address add {}/24 dev {eth}",
                    Lan::address(number)
                ),
                format!("-n {name} link set {eth} up"),
            ]
            .iter()
            .try_for_each(|words| ip(words))?;
        }
        Ok(lan)
    }

    /// The address of a machine, which only the others reach.
    pub fn address(machine: usize) -> String {
        format!("10.214.0.{}", machine + 1)
    }

    /// A command that runs on a machine, without the caller's settings of `mqraft`.
    pub fn command(&self, machine: usize, program: impl AsRef<Path>) -> Command {
        let [ip, words @ ..] = self.machines[machine].prefix();
        let mut command = Command::new(ip);
        command.args(words).arg(program.as_ref()).env_clear();
        command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command
    }

    /// Nothing passes to or from a machine any more, and its link stays up.
    ///
    /// # Panics
    ///
    /// If that cannot be done.
    pub fn cut(&self, machine: usize) {
        let switch = &self.machines[0].name;
        ip(&format!("-n {switch} link set port{machine} nomaster")).expect("the cut");
    }

    /// Nothing passes between this machine and others that are isolated too. All of them still reach the rest.
    ///
    /// # Panics
    ///
    /// If that cannot be done.
    pub fn isolate(&self, machine: usize) {
        let switch = &self.machines[0].name;
        ip(&format!("-n {switch} link set port{machine} master switch")).expect("the port");
        ip(&format!(
            "-n {switch} link set port{machine} type bridge_slave isolated on"
        ))
        .expect("the isolation");
    }

    /// The machine's link loses its carrier.
    ///
    /// # Panics
    ///
    /// If that cannot be done.
    pub fn unplug(&self, machine: usize) {
        let switch = &self.machines[0].name;
        ip(&format!("-n {switch} link set port{machine} down")).expect("the port");
    }

    /// What one machine sends to another vanishes, and the other direction works on. Either may be machine 0.
    ///
    /// # Panics
    ///
    /// If that cannot be done.
    pub fn block(&self, from: usize, to: usize) {
        let path = self.neighbour(from, to, "replace");
        ip(&format!("{path} lladdr {NOBODY} nud permanent")).expect("the neighbour");
    }

    /// Undoes [`Lan::block`].
    ///
    /// # Panics
    ///
    /// If this direction is not blocked.
    pub fn unblock(&self, from: usize, to: usize) {
        ip(&self.neighbour(from, to, "del")).expect("a blocked path");
    }

    fn neighbour(&self, from: usize, to: usize, verb: &str) -> String {
        let (name, address) = (&self.machines[from].name, Lan::address(to));
        let interface = if from == 0 { "switch" } else { Lan::INTERFACE };
        format!("-n {name} neighbour {verb} {address} dev {interface}")
    }

    /// Undoes [`Lan::cut`], [`Lan::isolate`] and [`Lan::unplug`].
    ///
    /// # Panics
    ///
    /// If that cannot be done.
    pub fn mend(&self, machine: usize) {
        let switch = &self.machines[0].name;
        ip(&format!(
            "-n {switch} link set port{machine} master switch up"
        ))
        .expect("the port");
        ip(&format!(
            "-n {switch} link set port{machine} type bridge_slave isolated off"
        ))
        .expect("the port");
    }

    /// The name of a machine's namespace, for `ip netns`.
    pub fn namespace(&self, machine: usize) -> &str {
        &self.machines[machine].name
    }

    /// The machine's processes end, and no other machine is told.
    pub fn power_off(&self, machine: usize) {
        self.cut(machine);
        self.kill_all(machine);
    }

    /// The bytes that a machine's interface has sent and received, with all headers.
    ///
    /// # Panics
    ///
    /// For machine 0.
    pub fn bytes(&self, machine: usize) -> u64 {
        let counter = |name| format!("/sys/class/net/{}/statistics/{name}", Lan::INTERFACE);
        let mut cat = self.command(machine, "cat");
        let read = cat.args(["rx_bytes", "tx_bytes"].map(counter)).output();
        let read = read.expect("ip runs");
        assert!(read.status.success(), "{read:?}");
        let counts = String::from_utf8_lossy(&read.stdout).into_owned();
        counts
            .lines()
            .map(|count| count.parse::<u64>().expect("a count"))
            .sum()
    }

    /// Sends all processes of a machine the signal of this name, such as `STOP`.
    pub fn signal_all(&self, machine: usize, signal: &str) {
        let (line, name) = (
            r#"kill -s "$1" $(ip netns pids "$0")"#,
            self.namespace(machine),
        );
        let _ = Command::new("sh").args(["-c", line, name, signal]).output();
    }

    /// Stops all processes before it kills any, so that none reacts to the end of another.
    pub fn kill_all(&self, machine: usize) {
        const KILL_ALL: &str = r#"for _ in 1 2 3 4 5; do
            pids=$(ip netns pids "$0"); [ -n "$pids" ] || break; kill -STOP $pids; kill -KILL $pids
        done"#;
        let name = &self.machines[machine].name;
        let _ = Command::new("sh").args(["-c", KILL_ALL, name]).output();
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        (0..self.machines.len())
            .rev()
            .for_each(|machine| self.kill_all(machine));
    }
}
