//! Lays out `--help` and the man pages: commands in groups, examples first, shared flags last.
//!
//! The examples come from the text files in this folder, which `entry.rs` parses. The layout is
//! added to the parser only when help is requested, so it cannot slow down or affect other
//! commands.

mod entry;

use clap::builder::styling::Styles;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use daemon::service::args::keys::KEYS;

use entry::{Entry, GROUPS};

/// The headings of flags that many commands have, in the order in which they follow a command's own.
const SHARED: [&str; 4] = ["Node", "HTTP", "Connection", GENERAL];
const GENERAL: &str = "General";

/// The commands of the overview.
const COMMON: [&str; 8] = [
    "setup", "invite", "join", "service", "status", "ui", "doctor", "demo",
];

const PURPOSE: &str = "Keeps a service running on one of several machines, over your MQTT broker.";

const START: &str = "  mqraft setup mqtt://broker.example     on the first machine
  mqraft join                            on each other machine
  mqraft service add NAME -- PROGRAM     on all of them";

/// The start of each help; `before-help` holds the groups or the examples.
const HEAD: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}";

/// The summaries of those flags in `mqraft run -h` that are no keys of a section.
const OTHER_SUMMARIES: [(&str, &str); 8] = [
    ("name", "Name of the service, the same on all its machines"),
    (
        "auto",
        "Joins the cluster, or forms it: for the first machine",
    ),
    (
        "join",
        "Joins the cluster, and never forms one: for the other machines",
    ),
    (
        "direct",
        "Also connects the nodes directly, as on 0.0.0.0:7374",
    ),
    (
        "tiebreaker",
        "With `broker`, two machines can fail over without a third node",
    ),
    (
        "take-over-after",
        "Lets one of two machines continue alone after this time",
    ),
    (
        "broker",
        "URL of the MQTT broker, such as mqtt://broker.example",
    ),
    (
        "cluster-key-file",
        "File with the secret that all machines share",
    ),
];

/// Replaces the parser's plain help for this process's arguments by the full one. Other messages pass.
pub(crate) fn in_full(said: clap::Error, cli: fn() -> Command, words: &[String]) -> clap::Error {
    match said.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let cli = cli();
            let cli = match words.iter().all(|word| word == "-h") {
                true => cli.clone().override_help(overview(&cli)),
                false => for_terminal(cli),
            };
            cli.try_get_matches().err().unwrap_or(said)
        }
        _ => said,
    }
}

/// The help of `mqraft` and `mqraft -h`, which fits a terminal of 80 by 24.
fn overview(cli: &Command) -> String {
    let common = COMMON
        .iter()
        .filter_map(|name| Entry::all().find(|entry| entry.path == *name));
    let (usage, start) = (heading("Usage"), heading("Start here"));
    format!(
        "{PURPOSE}\n\n{usage} mqraft COMMAND\n\n{start}\n{START}\n\n{}\n{}\n\n\
         `mqraft --help` lists all commands, and `mqraft COMMAND --help` explains one.",
        heading("Common commands"),
        rows(cli, common),
    )
}

fn for_terminal(cli: Command) -> Command {
    let (groups, general) = (groups(&cli), heading(GENERAL));
    let cli = with_general_flags(cli)
        .mut_args(|flag| {
            let is_rare = matches!(flag.get_long(), Some("log" | "log-format"));
            flag.hide_short_help(is_rare)
        })
        .before_help(groups)
        .help_template(format!("{HEAD}{general}\n{{options}}{{after-help}}"));
    describe_subcommands(cli, "", |command, entry| {
        let command = match entry.path {
            "run" => with_run_summary(command),
            _ => command,
        };
        let command = command
            .before_help(format!("{}\n{}", heading("Examples"), entry.examples()))
            .help_template(format!("{HEAD}{{all-args}}{{after-help}}"));
        match entry.details() {
            details if details.is_empty() => command,
            details => command.after_long_help(format!("{}\n{details}", heading("Details"))),
        }
    })
}

/// The flags that `mqraft run -h` shows, each with a summary of one line. `--help` has all flags, in full.
fn run_summary() -> impl Iterator<Item = (&'static str, &'static str)> {
    let of_keys = KEYS.iter().filter_map(|key| Some((key.name, key.summary?)));
    of_keys.chain(OTHER_SUMMARIES)
}

/// Shortens `mqraft run -h` to the flags of [`run_summary`].
fn with_run_summary(run: Command) -> Command {
    let run = run.mut_args(|flag| {
        let row = run_summary().find(|row| flag.get_long() == Some(row.0));
        match row {
            Some((_, summary)) => {
                let full = flag.get_long_help().or(flag.get_help()).cloned();
                flag.long_help(full.unwrap_or_default()).help(summary)
            }
            None if flag.is_positional() => flag,
            None => flag.hide_short_help(true),
        }
    });
    run.after_help("These are the common flags. `mqraft run --help` explains all of them.")
}

/// The commands for `clap_mangen`, which knows no templates and prints only the text after the flags.
pub(crate) fn for_man(cli: Command) -> Command {
    describe_subcommands(with_general_flags(cli), "", |command, entry| {
        let examples = entry.examples();
        let details = entry.details_for_man().replace("\n- ", "\n\n- ");
        command.after_long_help(format!("Examples:\n{examples}\n\n{details}"))
    })
}

/// Lists the commands that this build has.
fn groups(cli: &Command) -> String {
    let groups =
        GROUPS.map(|(name, file)| format!("{}\n{}", heading(name), rows(cli, Entry::all_in(file))));
    groups.join("\n\n") + "\n\n`mqraft COMMAND --help` has examples, flags and details."
}

/// A line for each of these commands that this build has.
fn rows(cli: &Command, entries: impl Iterator<Item = Entry>) -> String {
    let literal = cli.get_styles().get_literal();
    let built = entries.filter(|entry| cli.find_subcommand(entry.path).is_some());
    let rows = built
        .map(|Entry { path, summary, .. }| format!("  {literal}{path:<15}{literal:#}{summary}"));
    rows.collect::<Vec<_>>().join("\n")
}

fn heading(name: &str) -> String {
    let style = *Styles::default().get_header();
    format!("{style}{name}:{style:#}")
}

/// Gives the flags of all commands a heading. clap's own `--help` and `--version` take none, and would come first.
fn with_general_flags(cli: Command) -> Command {
    let flag = |name, short, action| {
        Arg::new(name)
            .long(name)
            .short(short)
            .action(action)
            .global(true)
    };
    cli.disable_help_flag(true)
        .disable_version_flag(true)
        .arg(
            flag("help", 'h', ArgAction::Help)
                .help("Prints help: a summary with -h, all details with --help"),
        )
        .arg(flag("version", 'V', ArgAction::Version).help("Prints the version"))
        .mut_args(|flag| flag.help_heading(GENERAL))
}

fn describe_subcommands(
    parent: Command,
    path: &str,
    describe: fn(Command, &Entry) -> Command,
) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        match Entry::all().find(|entry| entry.path == path.trim_start()) {
            Some(entry) => {
                describe_subcommands(describe(own_flags_first(command), &entry), &path, describe)
            }
            None => command,
        }
    })
}

/// clap prints headings in the order of their first flags, and `mut_arg` moves a flag to the end.
fn own_flags_first(command: Command) -> Command {
    let below = |heading| {
        let flags = command.get_arguments();
        flags.filter(move |flag| flag.get_help_heading() == Some(heading))
    };
    let shared: Vec<_> = SHARED
        .into_iter()
        .flat_map(below)
        .map(|flag| flag.get_id().clone())
        .collect();
    shared
        .iter()
        .fold(command, |command, id| command.mut_arg(id, |flag| flag))
}

#[cfg(test)]
mod tests;
