//! The command line: the flags of all commands, and the list of commands.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use daemon::exit::{EXIT_CODES, Exit, Failure};
use daemon::service::args::RunArgs;
#[cfg(target_os = "linux")]
use daemon::service::check;
#[cfg(target_os = "linux")]
use daemon::service::kind;
use daemon::settings::LogFlags;
#[cfg(target_os = "linux")]
use host::process::reexec;
#[cfg(target_os = "linux")]
use host::process::watchdog;

#[cfg(feature = "demo")]
use crate::bench;
use crate::commands::{
    cluster_settings, config, doctor, homeassistant, init, key, keygen, leader, member, node,
    nodes, service, setup, snapshot, state, status, take_over, transfer,
};
use crate::context::Context;
use crate::help;
use crate::output::{self, Format};

/// The sources of settings, for `--help`.
const SETTINGS: &str = "\
Settings: flags override the environment, which overrides --config FILE and the defaults.
  --data-dir DIR is MQRAFT_DATA_DIR=DIR in the environment and data-dir = \"DIR\" in the file, and
  so on for every setting. Lists are comma-separated in the environment. Secrets come from files
  (--cluster-key-file, --password-file) or from MQRAFT_CLUSTER_KEY and MQRAFT_PASSWORD.
  Client commands without a broker read the file that `mqraft setup`, `join` or `init` wrote.

The Debian package has the manual in /usr/share/doc/mqraft/docs.";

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

/// Flags of all commands.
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
    /// TOML file with settings; its keys are the names of the flags [default: client commands
    /// without a broker read this machine's configuration]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

/// The commands. The help of each is the doc comment of its arguments, and its entry in a text file of `help`.
#[derive(Subcommand)]
pub(crate) enum Command {
    #[cfg(feature = "demo")]
    Demo(crate::commands::demo::DemoArgs),
    #[cfg(feature = "demo")]
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Runs a node until it is interrupted.
    Node(node::NodeArgs),
    /// Runs a witness: a third voter for two nodes. It serves no reads, and leads only until another voter can take
    /// over. Its log holds recent writes, including the files of services.
    Witness(node::NodeArgs),
    #[cfg(feature = "http")]
    Ui(crate::commands::ui::Ui),
    Status(status::Status),
    #[command(subcommand)]
    Service(service::ServiceCommand),
    Leader(leader::Leader),
    #[command(alias = "members")]
    Nodes(nodes::Nodes),
    #[command(subcommand)]
    Member(member::MemberCommand),
    Transfer(transfer::Transfer),
    TakeOver(take_over::TakeOver),
    Settings(cluster_settings::ClusterSettings),
    #[command(flatten)]
    Keys(state::KeysCommand),
    Txn(state::Txn),
    #[command(subcommand)]
    Lease(state::LeaseCommand),
    Watch(state::Watch),
    IsLeader(leader::IsLeader),
    Events(state::Events),
    Election(state::Election),
    Barrier(state::Barrier),
    Work(state::Work),
    Run(Box<RunArgs>),
    Lock(daemon::service::command::LockArgs),
    #[cfg(target_os = "linux")]
    #[command(name = reexec::WATCHDOG, hide = true)]
    Watchdog(watchdog::WatchdogArgs),
    #[cfg(target_os = "linux")]
    #[command(name = reexec::EXEC, hide = true)]
    Exec(watchdog::ExecArgs),
    #[cfg(target_os = "linux")]
    #[command(name = reexec::CHECK, hide = true)]
    Check(check::HelperArgs),
    #[cfg(target_os = "linux")]
    #[command(name = reexec::START, hide = true)]
    StartStage(kind::StageArgs),
    #[cfg(target_os = "linux")]
    #[command(name = reexec::STOP, hide = true)]
    StopStage(kind::StageArgs),
    #[cfg(target_os = "linux")]
    #[command(name = reexec::LAUNCH, hide = true)]
    Launch,
    #[command(name = "__check-machine", hide = true)]
    CheckMachine,
    #[cfg(feature = "demo")]
    #[command(name = bench::OBSERVERS, hide = true)]
    Observers(bench::Observers),
    Setup(setup::Setup),
    Invite(setup::Invite),
    Join(setup::Join),
    Leave(setup::Leave),
    Init(init::Init),
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Keygen(keygen::Keygen),
    #[command(subcommand)]
    Key(key::KeyCommand),
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    Recover(snapshot::Recover),
    Forget(crate::commands::forget::Forget),
    #[command(subcommand)]
    Homeassistant(homeassistant::HomeAssistantCommand),
    Doctor(doctor::DoctorArgs),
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

impl Cli {
    /// Parses a command that scripts poll with, or that keeps a process, with a parser of that command alone. The parser
    /// of all commands costs most of a short command's time, and over 1 MiB that the allocator does not give back.
    /// Returns `None` for other commands, for mistakes and for `--help`.
    pub(crate) fn parse_lean(arguments: &[std::ffi::OsString]) -> Option<Cli> {
        let named = clap::Command::new;
        let root = General::augment_args(named("mqraft"));
        let parse = |parser: clap::Command| {
            Cli::from_arg_matches_mut(&mut parser.try_get_matches_from(arguments).ok()?).ok()
        };
        let command = match arguments.get(1)?.to_str()? {
            word if state::KeysCommand::has_subcommand(word) => {
                return parse(state::KeysCommand::augment_subcommands(root));
            }
            "status" => status::Status::augment_args(named("status")),
            "leader" => leader::Leader::augment_args(named("leader")),
            "is-leader" => leader::IsLeader::augment_args(named("is-leader")),
            "nodes" => nodes::Nodes::augment_args(named("nodes")),
            "service" => service::ServiceCommand::augment_subcommands(named("service")),
            "member" => member::MemberCommand::augment_subcommands(named("member")),
            "node" => node::NodeArgs::augment_args(named("node")),
            #[cfg(target_os = "linux")]
            reexec::EXEC => watchdog::ExecArgs::augment_args(named(reexec::EXEC)),
            "run" => RunArgs::augment_args(named("run")),
            #[cfg(target_os = "linux")]
            reexec::WATCHDOG => watchdog::WatchdogArgs::augment_args(named(reexec::WATCHDOG)),
            #[cfg(target_os = "linux")]
            reexec::CHECK => check::HelperArgs::augment_args(named(reexec::CHECK)),
            #[cfg(target_os = "linux")]
            reexec::LAUNCH => named(reexec::LAUNCH),
            _ => return None,
        };
        parse(root.subcommand(command))
    }
}

impl Command {
    pub(crate) async fn run(self, context: Context) -> Result<ExitCode, Failure> {
        let done = match self {
            #[cfg(feature = "demo")]
            Command::Demo(args) => args.run(&context).await,
            #[cfg(feature = "demo")]
            Command::Bench(args) => args.run(&context).await,
            Command::Node(args) => args.run(&context, false).await,
            Command::Witness(args) => args.run(&context, true).await,
            #[cfg(feature = "http")]
            Command::Ui(args) => args.run(&context).await,
            Command::Status(args) => args.run(&context).await,
            Command::Service(args) => args.run(&context).await,
            Command::Leader(args) => args.run(&context).await,
            Command::Nodes(args) => args.run(&context).await,
            Command::Member(args) => args.run(&context).await,
            Command::Transfer(args) => args.run(&context).await,
            Command::TakeOver(args) => args.run(&context).await,
            Command::Settings(args) => args.run(&context).await,
            Command::Keys(args) => args.run(&context).await,
            Command::Txn(args) => args.run(&context).await,
            Command::Lease(args) => args.run(&context).await,
            Command::Watch(args) => args.run(&context).await,
            Command::IsLeader(args) => args.run(&context).await,
            Command::Events(args) => args.run(&context).await,
            Command::Election(args) => args.run(&context).await,
            Command::Barrier(args) => args.run(&context).await,
            Command::Work(args) => args.run(&context).await,
            #[cfg(target_os = "linux")]
            Command::Run(args) => return args.run(context.config, crate::output::line).await,
            #[cfg(target_os = "linux")]
            Command::Lock(args) => return args.run(context.config).await,
            #[cfg(target_os = "linux")]
            Command::Launch => daemon::service::config::launch().await,
            Command::CheckMachine => daemon::hardware::check_as_root(),
            #[cfg(target_os = "linux")]
            Command::Watchdog(_)
            | Command::Exec(_)
            | Command::Check(_)
            | Command::StartStage(_)
            | Command::StopStage(_) => {
                unreachable!("`main` runs these without a runtime")
            }
            #[cfg(not(target_os = "linux"))]
            Command::Run(_) | Command::Lock(_) => Err(Failure::usage(
                "`mqraft run` and `mqraft lock` work on Linux only",
            )),
            #[cfg(feature = "demo")]
            Command::Observers(args) => args.run(&context).await,
            Command::Setup(args) => args.run(&context).await,
            Command::Invite(args) => args.run(&context),
            Command::Join(args) => args.run(&context).await,
            Command::Leave(args) => args.run(&context).await,
            Command::Forget(args) => args.run(&context).await,
            Command::Init(args) => args.run(&context),
            Command::Config(args) => args.run(&context).await,
            Command::Keygen(args) => args.run(&context),
            Command::Key(args) => args.run(&context).await,
            Command::Snapshot(args) => args.run(&context).await,
            Command::Recover(args) => args.run(&context),
            Command::Homeassistant(args) => args.run(&context).await,
            Command::Doctor(args) => args.run(&context).await,
            Command::Completions { shell } => {
                // Into memory first: the generator panics if the reader has closed the pipe.
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Cli::command(), "mqraft", &mut script);
                output::write(|stdout| std::io::Write::write_all(stdout, &script))
            }
            Command::Manual { dir } => {
                clap_mangen::generate_to(help::for_man(Cli::command()), &dir).map_err(|error| {
                    Failure::new(
                        Exit::Disk,
                        format!("cannot write to {}: {error}", dir.display()),
                    )
                })
            }
            Command::ExitCodes => output::line(EXIT_CODES),
        };
        context.finish(done).await.map(|()| ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    /// Scripts written for the last release keep working: each command and flag that it had is still taken, by its
    /// own name or as an alias.
    #[test]
    fn commands_and_flags_of_the_last_release_are_still_taken() {
        let mut cli = Cli::command();
        cli.build();
        let released = include_str!("../tests/released/895e0c56/flags.txt");
        assert!(released.contains("\ninit --broker\n"));
        // The changelog has an upgrade step for this flag.
        let kept = released
            .lines()
            .filter(|it| !it.ends_with("--frame-version"));
        for line in kept {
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
