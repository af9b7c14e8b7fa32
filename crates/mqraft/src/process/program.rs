//! Whether the system can start a program, and the command for the demotion.

use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::exit::Failure;

/// A machine where the program cannot start must not take the claim from one where it can.
pub(crate) fn must_exist(command: &[OsString]) -> Result<(), Failure> {
    let Some(program) = command.first() else {
        // A unit, a container or a warm standby.
        return Ok(());
    };
    let candidates = candidates(program).into_iter();
    let faults = candidates.filter(|path| is_executable(path));
    let mut faults = faults.map(|path| interpreter_fault(&path)).peekable();
    // The system goes on along the path where an interpreter is missing.
    let first = faults.peek().cloned();
    match first {
        None => Some("no such program, or not executable".to_owned()),
        Some(_) if faults.any(|fault| fault.is_none()) => None,
        Some(fault) => fault,
    }
    .map_or(Ok(()), |why| {
        Err(Failure::usage(format!("{}: {why}", program.display())))
    })
}

/// Why `sh -c` cannot run a line, as far as that shows without running it: no shell, a syntax error, or a
/// first word that is no command.
pub(crate) fn shell_line_fault(line: &OsStr) -> Option<String> {
    let missing = |program: &str| Some(must_exist(&[program.into()]).err()?.message);
    if let Some(why) = missing("sh") {
        return Some(why);
    }
    if let Some(why) = shell_syntax_fault(line) {
        return Some(why);
    }
    let word = first_word(line.to_str()?)?;
    let is_builtin = || {
        let found = shell(&["-c", "command -v -- \"$0\"", word].map(OsStr::new));
        found.is_none_or(|found| found.status.success())
    };
    missing(word).filter(|_| word.contains('/') || !is_builtin())
}

/// The shell's message, if it cannot read the line.
pub(crate) fn shell_syntax_fault(line: &OsStr) -> Option<String> {
    let parsed = shell(&["-n".as_ref(), "-c".as_ref(), line])?;
    let message = String::from_utf8_lossy(&parsed.stderr);
    (!parsed.status.success()).then(|| message.trim().to_owned())
}

fn shell(arguments: &[&OsStr]) -> Option<Output> {
    Command::new("sh")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .ok()
}

/// The first word of a shell line, if the shell would take it literally.
fn first_word(line: &str) -> Option<&str> {
    let word = line
        .split([' ', '\t', '\n', ';'])
        .find(|word| !word.is_empty())?;
    let unquoted = ['\'', '"']
        .into_iter()
        .find_map(|quote| word.strip_prefix(quote)?.strip_suffix(quote));
    let is_literal = |letter: char| letter.is_alphanumeric() || "/._-+".contains(letter);
    Some(unquoted.unwrap_or(word)).filter(|word| word.chars().all(is_literal))
}

/// Why the system does not start a script: what stands behind `#!`.
fn interpreter_fault(script: &Path) -> Option<String> {
    let mut start = [0; 256];
    let length = std::fs::File::open(script).ok()?.read(&mut start).ok()?;
    let line = start[..length]
        .strip_prefix(b"#!")?
        .split(|b| *b == b'\n')
        .next()?;
    let line = String::from_utf8_lossy(line);
    let interpreter = line.split([' ', '\t']).find(|word| !word.is_empty())?;
    // `env` looks for the program that the rest of the line names; with `-S` a carriage return is a space to it.
    let splits = line.contains(" -S") || line.contains(" --split-string");
    let names_program = interpreter.ends_with("/env") && !splits;
    if interpreter.ends_with('\r') || names_program && line.ends_with('\r') {
        return Some("the script has Windows line ends, so the system does not find its interpreter: save it with Unix line ends".to_owned());
    }
    let is_there = is_executable(Path::new(interpreter));
    (!is_there)
        .then(|| format!("its first line names {interpreter}, which is missing or not executable"))
}

/// Searches as the system does.
fn candidates(program: &OsStr) -> Vec<PathBuf> {
    if program.as_encoded_bytes().contains(&b'/') {
        return vec![PathBuf::from(program)];
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    candidates.collect()
}

fn is_executable(path: &Path) -> bool {
    let executable = |mode: u32| mode & 0o111 != 0;
    std::fs::metadata(path)
        .is_ok_and(|metadata| metadata.is_file() && executable(metadata.permissions().mode()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_line_is_faulted_only_where_it_cannot_run() {
        for (line, runs) in [
            ("rm -f /run/address", true),
            ("'/bin/sh' script", true),
            ("cd /; no-such-program", true),
            ("if true; then exit; fi", true),
            ("NAME=value $TOOL", true),
            ("", true),
            ("no-such-program now", false),
            ("'/no/such/program'; true", false),
            ("/etc/passwd", false),
            ("echo 'open", false),
        ] {
            let fault = shell_line_fault(line.as_ref());
            assert_eq!(fault.is_none(), runs, "{line}: {fault:?}");
        }
    }

    #[test]
    fn windows_line_ends_are_refused_only_where_they_stop_a_script() {
        let dir = testkit::temp_dir();
        for (line, starts) in [
            ("#!/bin/sh\n", true),
            ("#!/bin/sh\r\n", false),
            ("#!/usr/bin/env sh\r\n", false),
            ("#!/usr/bin/env -S sh -e\r\n", true),
        ] {
            let script = dir.path().join("script");
            std::fs::write(&script, line).expect("a file");
            assert_eq!(interpreter_fault(&script).is_none(), starts, "{line:?}");
        }
    }
}
