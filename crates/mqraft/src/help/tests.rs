//! Every command has its help, and the parser takes every command line in the help and in the manual.

use clap::CommandFactory;
use testkit::page;

use super::*;
use crate::cli::Cli;

/// The paths of all visible commands below `parent`.
fn paths(parent: &Command) -> Vec<String> {
    let visible = parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set());
    let with_subcommands = |command: &Command| {
        let name = command.get_name().to_owned();
        let below = paths(command).into_iter();
        [name.clone()]
            .into_iter()
            .chain(below.map(move |path| format!("{name} {path}")))
    };
    visible.flat_map(with_subcommands).collect()
}

fn help(cli: &mut Command, words: &str) -> String {
    let words = ["mqraft"].into_iter().chain(words.split(' '));
    let said = cli.try_get_matches_from_mut(words).expect_err("help");
    assert_eq!(said.kind(), ErrorKind::DisplayHelp);
    said.to_string()
}

fn headings(help: &str) -> Vec<&str> {
    let lines = help.lines().filter(|line| !line.starts_with(' '));
    lines.filter_map(|line| line.strip_suffix(':')).collect()
}

/// The parser's objection to the call of `mqraft` in a line for a shell.
fn objection(cli: &mut Command, line: &str) -> Option<ErrorKind> {
    let words = shlex::split(line).unwrap_or_else(|| panic!("unbalanced quotes: {line}"));
    let mut commands = words.split(|word| ["|", ">", "<", "&", "&&"].contains(&word.as_str()));
    commands.find_map(|words| {
        let words = words
            .iter()
            .skip_while(|word| word.contains('=') || *word == "sudo");
        let mut words = words.filter(|word| *word != "…").peekable();
        words.peek().filter(|program| **program == "mqraft")?;
        let said = cli.try_get_matches_from_mut(words).err()?;
        said.use_stderr().then(|| said.kind())
    })
}

#[test]
fn the_long_help_has_each_command_once_and_services_first() {
    let overview = help(&mut for_terminal(Cli::command()), "--help");
    assert_eq!(headings(&overview)[1], "Setting up");
    assert!(overview.contains("\nServices:\n  run "), "{overview}");
    for name in paths(&Cli::command())
        .iter()
        .filter(|path| !path.contains(' '))
    {
        let is_its_row = |line: &&str| line.trim_end().starts_with(&format!("  {name} "));
        assert_eq!(overview.lines().filter(is_its_row).count(), 1, "{name}");
    }
}

#[test]
fn each_command_shows_examples_then_its_own_flags_then_the_shared_ones() {
    let mut cli = for_terminal(Cli::command());
    for path in paths(&Cli::command()) {
        let example = format!("\nExamples:\n  mqraft {path}");
        let [short, long] = ["-h", "--help"].map(|flag| help(&mut cli, &format!("{path} {flag}")));
        assert!(
            short.contains(&example) && long.contains(&example),
            "`{path}` needs an entry in a text file of src/help"
        );
        let place = |heading| SHARED.iter().position(|shared| *shared == heading);
        assert!(
            headings(&short).into_iter().map(place).is_sorted(),
            "{short}"
        );
        assert_eq!(headings(&short).last(), Some(&GENERAL), "{short}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_short_help_of_run_has_the_common_flags_and_no_rare_ones() {
    let mut cli = for_terminal(Cli::command().term_width(100));
    let [short, long] = ["run -h", "run --help"].map(|words| help(&mut cli, words));
    for (flag, _) in run_summary() {
        assert!(
            short.contains(&format!("      --{flag} ")),
            "{flag}: {short}"
        );
    }
    for rare in ["--on-demote <", "--election-timeout <", "--log <"] {
        assert!(long.contains(rare) && !short.contains(rare), "{rare}");
    }
}

#[test]
#[cfg(all(feature = "demo", feature = "http", target_os = "linux"))]
fn each_example_is_a_valid_call_of_its_command() {
    let mut cli = Cli::command();
    for entry in Entry::all() {
        let examples = entry.examples();
        assert!(
            examples.lines().all(|line| line.len() <= 80),
            "a terminal would wrap\n{examples}"
        );
        for line in examples.replace("\\\n", "").lines() {
            assert!(
                line.starts_with(&format!("  mqraft {}", entry.path)),
                "{line}"
            );
            assert_eq!(objection(&mut cli, line), None, "{line}");
        }
    }
}

/// A line of a code block must be complete. One in a sentence may lack arguments, or have placeholders for values.
#[test]
#[cfg(all(feature = "demo", feature = "http", target_os = "linux"))]
fn each_command_line_in_the_documentation_is_valid() {
    let mut cli = Cli::command();
    let (mut calls, mut wrong) = (0, Vec::new());
    for path in page::all() {
        let text = std::fs::read_to_string(&path).expect("a page");
        let is_ours = |line: &String| line.contains("mqraft ");
        for line in page::shell_lines(&text).into_iter().filter(is_ours) {
            calls += 1;
            wrong
                .extend(objection(&mut cli, &line).map(|kind| format!("{path:?}: {line}: {kind}")));
        }
        let prose = page::prose(&text).collect::<Vec<_>>().join(" ");
        let quoted = prose.split('`').skip(1).step_by(2);
        for line in quoted.filter(|line| line.starts_with("mqraft ") && !line.contains("COMMAND")) {
            if let Some(kind @ (ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)) =
                objection(&mut cli, line)
            {
                wrong.push(format!("{path:?}: {line}: {kind}"));
            }
        }
    }
    assert!(calls >= 40, "only {calls} command lines were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_rare_details_of_run_are_only_in_its_man_page() {
    let run = Entry::all().find(|entry| entry.path == "run").expect("run");
    let (help, man) = (run.details(), run.details_for_man());
    for (words, expected) in [
        ("Restarts:", (true, true)),
        ("man mqraft-run", (true, false)),
        ("Daemons:", (false, true)),
        ("[man]", (false, false)),
    ] {
        let found = (help.contains(words), man.contains(words));
        assert_eq!(found, expected, "{words}");
    }
}

#[test]
fn the_manual_names_each_command() {
    let page = std::fs::read_to_string(page::root().join("docs/cli.md")).expect("the page");
    for name in paths(&Cli::command())
        .iter()
        .filter(|path| !path.contains(' '))
    {
        let is_named = page.contains(&format!("`{name}`")) || page.contains(&format!("`{name} "));
        assert!(is_named, "docs/cli.md lacks `{name}`");
    }
}

#[test]
fn wrong_command_lines_are_noticed() {
    for (line, expected) in [
        ("mqraft put door 'wide open' … | cat  # a remark", None),
        ("mqraft pot door", Some(ErrorKind::InvalidSubcommand)),
        (
            "true && A=b mqraft status --chek",
            Some(ErrorKind::UnknownArgument),
        ),
        (
            "mqraft get > file",
            Some(ErrorKind::MissingRequiredArgument),
        ),
    ] {
        assert_eq!(objection(&mut Cli::command(), line), expected, "{line}");
    }
}
