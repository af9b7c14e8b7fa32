//! Whether the system can start a program, and whether the shell can read a line.

use std::ffi::{OsStr, OsString};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{Access, AtFlags, CWD, accessat};

use super::surroundings::Surroundings;
use crate::Error;

/// A machine where the program cannot start must not take the claim from one where it can.
pub fn must_exist(command: &[OsString]) -> Result<(), Error> {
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
        None if program.as_encoded_bytes().contains(&b'=') => Some(
            "no such program: set a variable with --env NAME=VALUE, before the `--`".to_owned(),
        ),
        None => Some("no such program, or not executable".to_owned()),
        Some(_) if faults.any(|fault| fault.is_none()) => None,
        Some(fault) => fault,
    }
    .map_or(Ok(()), |why| {
        Err(Error::Program {
            program: program.clone(),
            why,
        })
    })
}

/// The file that the system would start.
pub fn locate(program: &OsStr) -> Option<PathBuf> {
    candidates(program)
        .into_iter()
        .find(|path| is_executable(path))
}

/// Fails unless this process has such access, by its rights and the options of the mount.
pub fn may(path: &Path, access: Access) -> std::io::Result<()> {
    // Old kernels and container engines lack the call that heeds capabilities.
    let effective = accessat(CWD, path, access, AtFlags::EACCESS);
    Ok(effective.or_else(|_| rustix::fs::access(path, access))?)
}

/// The shell's message, if it cannot read the line.
pub fn shell_syntax_fault(line: &OsStr) -> Option<String> {
    // On its command line, a check's `pgrep -f` would find the line.
    let mut shell = Command::new("sh")
        .arg("-n")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .ok()?;
    // The shell stops reading at a mistake.
    let _ = shell.stdin.take()?.write_all(line.as_encoded_bytes());
    let parsed = shell.wait_with_output().ok()?;
    let message = String::from_utf8_lossy(&parsed.stderr);
    (!parsed.status.success()).then(|| message.trim().to_owned())
}

/// The program that a script names behind `#!`.
pub fn interpreter_of(script: &Path) -> Option<PathBuf> {
    first_line(script)?
        .split_whitespace()
        .next()
        .map(PathBuf::from)
}

/// Returns the text after `#!` in a script's shebang line.
fn first_line(script: &Path) -> Option<String> {
    let mut start = [0; 256];
    // A pipe could keep the reader waiting.
    let mut file = script
        .is_file()
        .then(|| std::fs::File::open(script))?
        .ok()?;
    let length = file.read(&mut start).ok()?;
    let line = start[..length]
        .strip_prefix(b"#!")?
        .split(|b| *b == b'\n')
        .next()?;
    Some(String::from_utf8_lossy(line).into_owned())
}

/// Why the system does not start a script.
fn interpreter_fault(script: &Path) -> Option<String> {
    let line = first_line(script)?;
    let interpreter = line.split([' ', '\t']).find(|word| !word.is_empty())?;
    // `env` looks for the program that the rest of the line names; with `-S` a carriage return is a space to it.
    let splits = line.contains(" -S") || line.contains(" --split-string");
    let names_program = interpreter.ends_with("/env") && !splits;
    if interpreter.ends_with('\r') || names_program && line.ends_with('\r') {
        return Some("the script has Windows line ends, so the system does not find its interpreter: save it with Unix line ends".to_owned());
    }
    let searched = line
        .split_whitespace()
        .nth(1)
        .filter(|word| names_program && !word.starts_with('-') && !word.contains('='));
    let (interpreter, is_there) = match (is_executable(Path::new(interpreter)), searched) {
        (true, Some(name)) => (name, locate(name.as_ref()).is_some()),
        (is_there, _) => (interpreter, is_there),
    };
    (!is_there)
        .then(|| format!("its first line names {interpreter}, which is missing or not executable"))
}

/// Searches as the system does.
fn candidates(program: &OsStr) -> Vec<PathBuf> {
    if program.as_encoded_bytes().contains(&b'/') {
        return vec![PathBuf::from(program)];
    }
    let path = Surroundings::current().variable("PATH");
    let path = path.unwrap_or_else(|| "/bin:/usr/bin".into());
    let candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    candidates.collect()
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && may(path, Access::EXEC_OK).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_line_ends_are_refused_only_where_they_stop_a_script() {
        let dir = testkit::temp_dir();
        for (line, starts) in [
            ("#!/bin/sh\n", true),
            ("#!/bin/sh\r\n", false),
            ("#!/usr/bin/env no-such-python\n", false),
            ("#!/usr/bin/env sh\r\n", false),
            ("#!/usr/bin/env -S sh -e\r\n", true),
        ] {
            let script = dir.path().join("script");
            std::fs::write(&script, line).expect("a file");
            assert_eq!(interpreter_fault(&script).is_none(), starts, "{line:?}");
        }
    }
}
