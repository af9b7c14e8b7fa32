//! `mqraft`: a node, the questions one asks a cluster, and a demonstration.
//!
//! It knows `raft-over-mqtt`, which is the library for programs, and nothing below that. `cli` holds
//! the words, `settings` where their values come from, `exit` how a command ends; a file for each
//! kind of command does the rest. One thread runs everything but the disk, the log and the HTTP server.
//!
//! All but the call of [`main`] is a library, since cargo compiles one beside what it depends on.

mod ask;
#[cfg(feature = "demo")]
mod bench;
mod cli;
#[cfg(feature = "demo")]
mod demo;
mod doctor;
mod exit;
#[cfg(fuzzing)]
pub mod fuzzing;
mod health;
mod homeassistant;
#[cfg(feature = "http")]
mod http;
mod init;
mod interrupt;
mod key;
mod key_file;
mod keygen;
#[cfg(feature = "demo")]
mod local;
mod log;
mod member;
mod node;
mod output;
#[cfg(target_os = "linux")]
mod run;
#[cfg(feature = "demo")]
mod screen;
mod service;
mod settings;
mod snapshot;
mod state;
mod store;

use std::cell::RefCell;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use tracing::level_filters::LevelFilter;

use cli::{
    Cli, Command, ConnectionArgs, Format, General, HomeAssistantCommand, KeyCommand, Part, Program,
    SnapshotCommand, StateCommand,
};
use exit::{EXIT_CODES, Exit, Failure};
use settings::{Connection, Layer, NodeSettings, Reader, places};

/// The whole program, with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    let Cli { general, command } = match Cli::try_parse() {
        Ok(cli) => cli,
        // What `--help` asks for is an answer too.
        Err(said) if said.kind() == clap::error::ErrorKind::ValueValidation => {
            eprint!("{}", exit::plain_words(&said.render().to_string()));
            return Exit::Usage.into();
        }
        Err(said) => {
            return match said.print() {
                Ok(()) => {
                    ExitCode::from(u8::try_from(said.exit_code()).unwrap_or(Exit::Usage as u8))
                }
                Err(error) => end(Format::Text, &output::unwritten(&error)),
            };
        }
    };
    let format = general.output;
    // These two are no more than a step between mqraft and what it runs.
    #[cfg(target_os = "linux")]
    match &command {
        Command::Watchdog(args) => return run::watchdog::run(args.clone()),
        Command::Exec { parent, command } => return run::watchdog::exec(*parent, command),
        _ => {}
    }
    let _flush = log::FlushAtEnd;
    match execute(general, command) {
        Ok(code) => code,
        Err(failure) => end(format, &failure),
    }
}

fn end(format: Format, failure: &Failure) -> ExitCode {
    output::failure(format, failure);
    failure.exit.into()
}

fn execute(mut general: General, command: Command) -> Result<ExitCode, Failure> {
    let default_level = match &command {
        Command::Node { .. } | Command::Witness { .. } | Command::Run { .. } => LevelFilter::INFO,
        // What it waits for, and why it ended the program.
        Command::Lock { .. } => LevelFilter::WARN,
        _ => LevelFilter::ERROR,
    };
    // The commands that log as they go are those that must keep their deadlines.
    if default_level != LevelFilter::ERROR {
        log::never_block()?;
    }
    log::use_format(std::mem::take(&mut general.log_format).layer().log_format);
    log::start(general.log.as_deref(), default_level)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Exit::Stopped, format!("cannot start: {error}")))?;
    let done = runtime.block_on(dispatch(general, command));
    // Not `drop`, which would wait for a name server that does not answer.
    runtime.shutdown_background();
    done
}

/// Runs a program; the exit code is the program's.
#[cfg(target_os = "linux")]
async fn run_program(mut layer: Layer, program: Program, part: Part) -> Result<ExitCode, Failure> {
    if layer.id.is_none() {
        layer.id = Some(match part {
            Part::Client => places::host_name(),
            Part::Node { .. } => places::node_name()?,
        });
    }
    let id = layer.id.clone().unwrap_or_default();
    let mut settings = program.settings(id, layer.cluster_key_file.clone());
    let site = match part {
        Part::Node { until_stdin_closes } => {
            settings.until_stdin_closes = until_stdin_closes;
            run::Site::Node(Box::new(NodeSettings::resolve(layer)?))
        }
        Part::Client => run::Site::Client(Box::new(Connection::resolve(&layer)?)),
    };
    run::run(settings, site).await
}

/// What makes a program end in time is Linux's: subreapers, timers that count suspend, the
/// parent-death signal.
#[cfg(not(target_os = "linux"))]
async fn run_program(_: Layer, _: Program, _: Part) -> Result<ExitCode, Failure> {
    Err(Failure::usage(
        "`mqraft run` and `mqraft lock` work on Linux only",
    ))
}

async fn dispatch(general: General, command: Command) -> Result<ExitCode, Failure> {
    let format = general.output;
    // For asking the nodes why there was no answer.
    let asked = RefCell::new(None);
    let resolve = |layer: Layer| {
        let connection = Connection::resolve(&layer)?;
        asked.replace(Some(connection.clone()));
        Ok::<_, Failure>(connection)
    };
    let connect = |args: ConnectionArgs| {
        settings::read(args.layer(), general.config.clone(), Reader::Client).and_then(resolve)
    };
    let is_witness = matches!(command, Command::Witness { .. });
    let done = match command {
        #[cfg(feature = "demo")]
        Command::Demo(args) => demo::run(args, format).await,
        #[cfg(feature = "demo")]
        Command::Bench(command) => bench::run(command, general.config, format).await,
        #[cfg(feature = "demo")]
        Command::Observers {
            count,
            name,
            connection,
        } => bench::observers(count, &name, connect(connection)?).await,
        Command::Node { node } | Command::Witness { node } => {
            let until_stdin_closes = node.until_stdin_closes;
            let layer = settings::read(node.flags.layer(), general.config.clone(), Reader::Node)?;
            let settings = NodeSettings::resolve(layer)?;
            node::run(settings, is_witness, until_stdin_closes, format).await
        }
        #[cfg(feature = "http")]
        Command::Ui { flags } => {
            let layer = settings::read(flags.layer(), general.config.clone(), Reader::Client)?;
            http::ui(layer, format).await
        }
        Command::Status { connection, check } => {
            ask::status(connect(connection)?, check, format).await
        }
        Command::Leader { connection, watch } => match watch {
            true => ask::watch_leader(connect(connection)?, format).await,
            false => ask::leader(connect(connection)?, format).await,
        },
        Command::Nodes { connection, watch } => match watch {
            true => ask::watch_members(connect(connection)?, format).await,
            false => ask::members(connect(connection)?, format).await,
        },
        Command::Member(command) => {
            let (command, connection) = command.split();
            member::run(connect(connection)?, command, format).await
        }
        Command::Transfer { node, connection } => {
            member::transfer(connect(connection)?, node, format).await
        }
        Command::Settings {
            lease,
            drift,
            lease_reads,
            connection,
        } => {
            let wanted = member::Wanted {
                lease,
                drift,
                lease_reads,
            };
            member::settings(connect(connection)?, wanted, format).await
        }
        Command::Put {
            key,
            value,
            file,
            lease,
            connection,
        } => {
            // The time for the answer begins when the value is there: a pipe may take long.
            let value = store::value(value, file)?;
            let connection = connect(connection)?;
            match lease {
                None => store::put(connection, key, value, format).await,
                Some(lease) => state::put_with_lease(connection, key, value, lease, format).await,
            }
        }
        Command::Get {
            key,
            stale,
            from,
            connection,
        } => match stale {
            true => store::get_stale(connect(connection)?, key, from, format).await,
            false => store::get(connect(connection)?, key, format).await,
        },
        Command::Delete {
            key,
            all,
            connection,
        } => match all {
            true => state::delete_prefix(connect(connection)?, key, format).await,
            false => store::delete(connect(connection)?, key, format).await,
        },
        Command::State(StateCommand::Txn { file, connection }) => {
            let transaction = state::transaction::read(&file)?;
            state::transact(connect(connection)?, transaction, format).await
        }
        Command::State(mut command) => {
            let layer = settings::read(
                command.connection().layer(),
                general.config.clone(),
                Reader::Client,
            )?;
            let id = layer.id.clone();
            state::run(resolve(layer)?, id, command, format).await
        }
        Command::Cas {
            key,
            value,
            expect,
            absent: _,
            connection,
        } => store::cas(connect(connection)?, key, expect, value, format).await,
        Command::Run { mut node, run } => {
            let part = run.part(&mut node);
            let reader = match part {
                Part::Client => Reader::Client,
                Part::Node { .. } => Reader::Node,
            };
            let layer = settings::read(node.flags.layer(), general.config, reader)?;
            return run_program(layer, Program::Run(run), part).await;
        }
        Command::Lock { lock, connection } => {
            let layer = settings::read(connection.layer(), general.config, Reader::Client)?;
            return run_program(layer, Program::Lock(lock), Part::Client).await;
        }
        #[cfg(target_os = "linux")]
        Command::Watchdog { .. } | Command::Exec { .. } => unreachable!("a process of its own"),
        Command::Init { dir, flags } => init::run(dir, flags.layer(), format),
        Command::Keygen { file } => keygen::run(file, format),
        Command::Key(command) => match command {
            KeyCommand::Rotate {
                cluster_key_file,
                step,
            } => key::rotate(&cluster_key_file, step.step(), format),
            KeyCommand::Status(connection) => key::status(connect(*connection)?, format).await,
        },
        Command::Snapshot(command) => match command {
            SnapshotCommand::Save {
                file,
                from,
                stale,
                connection,
            } => snapshot::save(connect(*connection)?, file, from, stale, format).await,
            SnapshotCommand::Inspect { file } => snapshot::inspect(&file, format),
            SnapshotCommand::Restore {
                file,
                data_dir,
                id,
                cluster,
            } => snapshot::restore(&file, &data_dir, &id, cluster.as_deref(), format),
        },
        Command::Recover {
            is_unsafe,
            data_dir,
            to,
            id,
        } => snapshot::recover(&data_dir, &to, id.as_deref(), is_unsafe, format),
        Command::Homeassistant(HomeAssistantCommand::Remove {
            homeassistant_prefix,
            connection,
        }) => {
            let mut layer =
                settings::read(connection.layer(), general.config.clone(), Reader::Client)?;
            let section = layer.homeassistant_prefix.take();
            let prefix = homeassistant_prefix.or(section);
            let prefix = prefix.unwrap_or_else(|| settings::DISCOVERY_PREFIX.to_owned());
            homeassistant::remove(Connection::resolve(&layer)?, &prefix, format).await
        }
        Command::Doctor { doctor } => {
            let (node, wanted) = doctor::Wanted::of(*doctor);
            let reader = match wanted {
                doctor::Wanted::Examination { .. } => Reader::Client,
                _ => Reader::Other,
            };
            let layer = settings::read(node.flags.layer(), general.config.clone(), reader)?;
            doctor::run(layer, wanted, format).await
        }
        Command::Completions { shell } => {
            // Into memory first: the generator panics if the reader has closed the pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "mqraft", &mut script);
            output::write(|stdout| std::io::Write::write_all(stdout, &script))
        }
        Command::Manual { dir } => {
            clap_mangen::generate_to(Cli::command(), &dir).map_err(|error| {
                Failure::new(
                    Exit::Disk,
                    format!("cannot write to {}: {error}", dir.display()),
                )
            })
        }
        Command::ExitCodes => output::line(EXIT_CODES),
    };
    match (done, asked.take()) {
        (Ok(()), _) => Ok(ExitCode::SUCCESS),
        (Err(failure), Some(connection)) if failure.exit == Exit::NoAnswer => {
            Err(ask::for_want_of_a_quorum(connection, failure).await)
        }
        (Err(failure), _) => Err(failure),
    }
}
