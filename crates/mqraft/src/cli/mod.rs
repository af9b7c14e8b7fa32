//! The command line: commands, flags and help texts.
//!
//! [`Command`] lists the commands. Arguments that several share, or that are many, stand in the files beside this
//! one.

#[cfg(feature = "demo")]
pub(crate) mod bench;
#[cfg(feature = "demo")]
mod demo;
mod doctor;
mod key;
mod member;
mod node;
mod program;
mod snapshot;
pub(crate) mod state;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::exit::EXIT_CODES;
use crate::settings::{InitFlags, LogFlags, Span};

pub(crate) use crate::settings::ConnectionArgs;
#[cfg(feature = "demo")]
pub(crate) use bench::BenchCommand;
#[cfg(feature = "demo")]
pub(crate) use demo::DemoArgs;
pub(crate) use doctor::{BrokerKind, DoctorArgs, ServiceName};
pub(crate) use key::{KeyCommand, Step};
pub(crate) use member::MemberCommand;
pub(crate) use node::NodeArgs;
#[cfg(target_os = "linux")]
pub(crate) use program::WatchdogArgs;
pub(crate) use program::{LockArgs, Part, Program, RunArgs};
pub(crate) use snapshot::SnapshotCommand;
pub(crate) use state::StateCommand;

/// The hidden commands by which `run` starts its watchdog, and that the program.
#[cfg(target_os = "linux")]
pub(crate) const WATCHDOG: &str = "__watchdog";
#[cfg(target_os = "linux")]
pub(crate) const EXEC: &str = "__exec";

/// The hidden command by which `bench` starts observers that it can kill.
#[cfg(feature = "demo")]
pub(crate) const OBSERVERS: &str = "__observers";

/// Where settings come from, for `--help`.
const SETTINGS: &str = "\
Settings: a flag wins over the environment, that over --config FILE, that over the default.
  --data-dir DIR is MQRAFT_DATA_DIR=DIR in the environment and data-dir = \"DIR\" in the file, and
  so on for every setting. Lists are comma-separated in the environment. Secrets come from files
  (--cluster-key-file, --password-file) or from MQRAFT_CLUSTER_KEY and MQRAFT_PASSWORD.
  Where nothing names a broker, commands that ask a cluster read the file of `mqraft init`.";

/// Exactly one active node, and one agreed state, over the MQTT broker you already have.
#[derive(Parser)]
#[command(
    name = "mqraft",
    version,
    propagate_version = true,
    max_term_width = 100
)]
#[command(after_help = EXIT_CODES, after_long_help = format!("{SETTINGS}\n\n{EXIT_CODES}"))]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) general: General,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// What every command understands.
#[derive(Args)]
pub(crate) struct General {
    /// Output format.
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT"
    )]
    pub(crate) output: Format,
    /// Log filter for stderr: error, warn, info, debug, trace or off, or a list such as
    /// `warn,raft_over_mqtt=debug` [default: RUST_LOG, else info for a node and for `run`, warn for
    /// `lock`, error for the rest]
    #[arg(long, global = true, value_name = "FILTER")]
    pub(crate) log: Option<String>,
    #[command(flatten)]
    pub(crate) log_format: LogFlags,
    /// TOML file with settings; its keys are the names of the flags [default: where nothing names a
    /// broker, and for no node, the file of `mqraft init`]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

/// How to print.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Text for people.
    #[default]
    Text,
    /// One JSON document per answer.
    Json,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Runs a broker and three nodes on this machine; with --kill-leader-after shows how fast another takes over.
    #[cfg(feature = "demo")]
    Demo(DemoArgs),
    /// Measures a broker, and a temporary cluster of processes on this machine that uses it.
    /// Without a broker in --broker, MQRAFT_BROKER or --config it starts its own.
    #[cfg(feature = "demo")]
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Runs a node until it is interrupted.
    Node {
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Runs a witness: a voter that stores the log and no state, for clusters with two other nodes.
    /// It serves no reads, and leads only until another voter can take over.
    Witness {
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Shows the cluster in a browser: serves its dashboard on this machine until interrupted.
    #[cfg(feature = "http")]
    Ui {
        #[command(flatten)]
        flags: crate::settings::UiFlags,
    },
    /// Shows all nodes and whether the cluster is well.
    Status {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Ends with exit code 1 if the cluster is degraded or down, for scripts and monitoring.
        #[arg(long)]
        check: bool,
    },
    /// Prints the leader's name; exit code 1 if there is no leader.
    Leader {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Keeps running and prints each change.
        #[arg(long)]
        watch: bool,
    },
    /// Lists the nodes that are online, and the voters that are not.
    #[command(alias = "members")]
    Nodes {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Keeps running and prints each node that comes online, changes or goes offline.
        #[arg(long)]
        watch: bool,
    },
    /// Lists and changes the members: the nodes that belong to the cluster, online or not.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfers leadership to another voter; programs that run under the old leadership stop
    /// first.
    Transfer {
        /// The new leader [default: the voter with the best metric]
        node: Option<String>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Shows or changes the settings that all members share.
    Settings {
        /// How long a leader may act as the only leader after a majority last confirmed it, 10ms to
        /// 10m.
        #[arg(long, value_name = "TIME")]
        lease: Option<Span>,
        /// Assumed maximum clock drift of a member in parts per million, below 100000.
        #[arg(long, value_name = "PPM")]
        drift: Option<u32>,
        /// Lets a leader serve reads within its lease without asking a majority; a new leader then
        /// waits for older leases to end before it commits.
        #[arg(long, value_name = "ON|OFF")]
        lease_reads: Option<OnOff>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Sets a key; returns once a majority has it on disk.
    Put {
        /// The key.
        key: String,
        /// Its value.
        #[arg(required_unless_present = "file", allow_negative_numbers = true)]
        value: Option<OsString>,
        /// Takes the value from a file; `-` is stdin.
        #[arg(long, value_name = "FILE", conflicts_with = "value")]
        file: Option<PathBuf>,
        /// Deletes the key when this lease ends; see `lease grant`.
        #[arg(long, value_name = "LEASE")]
        lease: Option<u64>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Prints the value of a key byte for byte; exit code 1 if the key does not exist.
    Get {
        /// The key.
        key: String,
        /// Reads a node's own copy, which may be behind; needs no leader.
        #[arg(long)]
        stale: bool,
        /// The node to ask [default: the first that answers]
        #[arg(long, value_name = "NODE", requires = "stale")]
        from: Option<String>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Deletes a key; exit code 1 if it did not exist.
    Delete {
        /// The key.
        key: String,
        /// Deletes all keys that begin with KEY, a thousand at a time.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Sets a key if it has the expected value (compare and swap); exit code 1 if it has another.
    Cas {
        /// The key.
        key: String,
        /// Its new value.
        #[arg(allow_negative_numbers = true)]
        value: OsString,
        /// The expected value.
        #[arg(
            long,
            value_name = "VALUE",
            required_unless_present = "absent",
            allow_negative_numbers = true
        )]
        expect: Option<OsString>,
        /// Expects that the key does not exist.
        #[arg(long, conflicts_with = "expect")]
        absent: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    #[command(flatten)]
    State(StateCommand),
    /// Runs a program on one site at a time: starts it once this site has won the election NAME,
    /// and ends it before another site may start it. The program's environment has
    /// MQRAFT_FENCING_TOKEN, MQRAFT_TERM, MQRAFT_NODE and MQRAFT_NAME.
    ///
    /// With --data-dir, or any other flag of a node but --id, this process is a node of the cluster
    /// as well.
    Run {
        #[command(flatten)]
        node: Box<NodeArgs>,
        #[command(flatten)]
        run: RunArgs,
    },
    /// Runs a program once while holding a lock; the lock is released when all its processes have
    /// ended.
    Lock {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        lock: LockArgs,
    },
    /// Between `run` or `lock` and the program.
    #[cfg(target_os = "linux")]
    #[command(name = WATCHDOG, hide = true)]
    Watchdog(WatchdogArgs),
    /// Between the watchdog and the program.
    #[cfg(target_os = "linux")]
    #[command(name = EXEC, hide = true)]
    Exec {
        parent: i32,
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Observers for `bench`, until stdin ends.
    #[cfg(feature = "demo")]
    #[command(name = OBSERVERS, hide = true)]
    Observers {
        /// How many.
        #[arg(long)]
        count: u32,
        /// What their names begin with.
        #[arg(long)]
        name: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Writes a node's configuration with comments, and a cluster key, and prints the same command for
    /// the next machine. At a terminal it asks for the broker where no flag names it.
    Init {
        /// Directory for mqraft.toml and cluster.key [default: /etc/mqraft for root, else
        /// ~/.config/mqraft]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        #[command(flatten)]
        flags: InitFlags,
    },
    /// Creates a cluster key: the secret that all nodes and clients share.
    Keygen {
        /// Writes it to a new file that only its owner can read [default: stdout]
        file: Option<PathBuf>,
    },
    /// Rotates the cluster key while the cluster runs.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Saves the cluster's state to a file, and makes a new cluster from such a file.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Makes a new cluster from the data of one node, after a majority was lost for good.
    Recover {
        /// Accepts that acknowledged writes may be lost and deleted ones may return.
        #[arg(long = "unsafe")]
        is_unsafe: bool,
        /// The surviving node's data directory; it is only read.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The new cluster's data directory: empty, or not there yet.
        #[arg(long, value_name = "NEWDIR")]
        to: PathBuf,
        /// The name of its only voter [default: the surviving node's]
        #[arg(long, value_name = "NAME")]
        id: Option<String>,
    },
    /// Removes the cluster's device from Home Assistant.
    #[command(subcommand)]
    Homeassistant(HomeAssistantCommand),
    /// Checks a broker before nodes rely on it, and says what to change. Takes the flags of `mqraft
    /// node`; safe beside running nodes.
    Doctor {
        #[command(flatten)]
        doctor: Box<DoctorArgs>,
    },
    /// Prints a completion script for a shell.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Writes a manual page for each command, for `man`.
    Manual {
        /// An existing directory, such as /usr/local/share/man/man1.
        dir: PathBuf,
    },
    /// Prints the exit codes.
    ExitCodes,
}

/// The cluster's device in Home Assistant. Nodes announce it themselves: `mqraft node
/// --homeassistant-prefix`.
#[derive(Subcommand)]
pub(crate) enum HomeAssistantCommand {
    /// Removes the device. Running nodes do not announce it again until they are restarted; restart
    /// them without --homeassistant-prefix.
    Remove {
        /// Home Assistant's discovery prefix [default: homeassistant]
        #[arg(long, value_name = "PREFIX")]
        homeassistant_prefix: Option<String>,
        #[command(flatten)]
        connection: Box<ConnectionArgs>,
    },
}

/// A switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnOff {
    On,
    Off,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    /// Scripts written for a release keep working: each command and flag that it had is still taken, by its
    /// own name or as an alias.
    #[test]
    fn commands_and_flags_of_releases_are_still_taken() {
        let mut cli = Cli::command();
        cli.build();
        let recordings = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
        let files = std::fs::read_dir(recordings).expect("recordings");
        let releases = files.map(|file| file.expect("a file").path());
        let released: String = releases
            .filter(|release| release.is_dir())
            .map(|release| std::fs::read_to_string(release.join("flags.txt")).expect("its flags"))
            .collect();
        assert!(released.contains("\ninit --broker\n"));
        for line in released.lines() {
            let mut command = &cli;
            for word in line.split_whitespace() {
                let Some(flag) = word.strip_prefix("--") else {
                    let found = command.find_subcommand(word);
                    command = found.unwrap_or_else(|| panic!("{line}: no such command"));
                    continue;
                };
                let is_taken = command.get_arguments().any(|argument| {
                    let aliases = argument.get_all_aliases().unwrap_or_default();
                    argument.get_long() == Some(flag) || aliases.contains(&flag)
                });
                assert!(is_taken, "{line}: no such flag");
            }
        }
    }
}
