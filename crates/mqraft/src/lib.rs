//! The `mqraft` program, which runs nodes and services and administers a cluster.
//!
//! This crate parses the command line and prints the answers. The `raft-over-mqtt` library talks to
//! the cluster, and the `daemon` crate runs a node with its services. Everything runs on one thread,
//! except for disk I/O, logging and the HTTP server.
//!
//! `cli` lists the commands, and `commands` implements them. Start there.
//!
//! The binary only calls [`main`]. The rest is a library so that Cargo can compile it in parallel
//! with its dependencies.

// Services run only on Linux, so other systems leave parts of the shared code unused.
#![cfg_attr(not(target_os = "linux"), allow(unused_variables))]

#[cfg(feature = "demo")]
mod bench;
mod cli;
mod commands;
mod context;
#[cfg(fuzzing)]
pub mod fuzzing;
mod habits;
mod help;
#[cfg(feature = "demo")]
mod local;
mod output;
#[cfg(feature = "demo")]
mod screen;
mod secret_file;
mod status;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use daemon::exit::{self, Exit, Failure};
use daemon::log;
use tracing::level_filters::LevelFilter;

use cli::{Cli, Command, General};
use context::Context;
use output::Format;

/// The whole program, with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    raft_over_mqtt::__private::Language::CommandLine.select();
    let arguments = host::arguments::own();
    let words = habits::own_words(&arguments);
    let parsed = Cli::parse_lean(&arguments).map_or_else(|| Cli::try_parse_from(&arguments), Ok);
    let parsed = parsed.map_err(|said| help::in_full(said, Cli::command, &words));
    let Cli { general, command } = match parsed {
        Ok(cli) => cli,
        Err(said) if said.use_stderr() => {
            log::raw_line(&refusal(&words, &habits::without_internal_commands(said)));
            return Exit::Usage.into();
        }
        // The text of `--help` is an answer.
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
    let command = match command {
        // These stand between mqraft and its program or a check, and need no log and no settings.
        #[cfg(target_os = "linux")]
        Command::Watchdog(args) => return host::process::watchdog::run(args),
        #[cfg(target_os = "linux")]
        Command::Exec(args) => return host::process::watchdog::exec(args),
        #[cfg(target_os = "linux")]
        Command::Check(args) => return args.run(),
        #[cfg(target_os = "linux")]
        Command::StartStage(args) => return daemon::service::kind::start(args),
        #[cfg(target_os = "linux")]
        Command::StopStage(args) => return daemon::service::kind::stop(args),
        command => command,
    };
    if let Some(mistake) = habits::mistake(&words, Cli::command) {
        return end(format, &Failure::usage(mistake));
    }
    let _flush = log::FlushAtEnd;
    match execute(general, command) {
        Ok(code) => code,
        Err(failure) => end(format, &failure),
    }
}

/// The parser's message. A tip of ours replaces the parser's own, which only go by spelling.
fn refusal(words: &[String], said: &clap::Error) -> String {
    let text = exit::plain_words(&said.render().to_string());
    let is_key = raft_over_mqtt::__private::input::holds_key(&text) && !text.contains("INVITATION");
    let of_key = is_key.then(|| {
        "a key or certificate stands on the command line: name its file instead".to_owned()
    });
    match of_key.or_else(|| habits::tip(words, said)) {
        Some(tip) if tip == habits::INVITATION => {
            format!("error: unexpected argument\n\n  tip: {tip}")
        }
        Some(tip) => format!(
            "{}\n\n  tip: {tip}",
            text.split("\n\n").next().unwrap_or_default()
        ),
        None => text.trim_end().to_owned(),
    }
}

fn end(format: Format, failure: &Failure) -> ExitCode {
    output::failure(format, failure);
    failure.exit.into()
}

fn execute(general: General, command: Command) -> Result<ExitCode, Failure> {
    let default_level = match &command {
        Command::Node(_) | Command::Witness(_) | Command::Run(_) => LevelFilter::INFO,
        #[cfg(target_os = "linux")]
        Command::Launch => LevelFilter::INFO,
        // `lock` logs why it waits, and why it ended the program.
        Command::Lock(_) => LevelFilter::WARN,
        _ => LevelFilter::ERROR,
    };
    // The commands that log as they go are those that must keep their deadlines.
    if default_level != LevelFilter::ERROR {
        log::never_block()?;
    }
    log::use_format(general.log_format.layer().log_format);
    log::start(general.log.as_deref(), default_level)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Exit::Stopped, format!("cannot start: {error}")))?;
    let context = Context::new(general.output, general.config, general.log);
    let done = runtime.block_on(command.run(context));
    // Not `drop`, which would wait for a name server that does not answer.
    runtime.shutdown_background();
    done
}

/// Compiles the Rust example of the README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;
