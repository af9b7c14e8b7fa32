//! The variables of `env-file`: lines `NAME=VALUE`, as systemd, Docker and shells have them in common.
//!
//! Nothing is expanded or run. An error has the line's number but not its text, which may hold a secret.

#[cfg(target_os = "linux")]
use std::fs::File;
#[cfg(target_os = "linux")]
use std::io;
#[cfg(target_os = "linux")]
use std::os::fd::AsRawFd;
#[cfg(target_os = "linux")]
use std::path::Path;
use std::path::PathBuf;

#[cfg(target_os = "linux")]
use host::process::user::User;
use raft_over_mqtt::__private::input;
#[cfg(target_os = "linux")]
use rustix::fs::Mode;
#[cfg(target_os = "linux")]
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::args::account::variable;
#[cfg(target_os = "linux")]
use super::ownership;

/// The `env-file` of a section.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct EnvFile {
    pub(super) path: PathBuf,
    /// The user who gets the variables, unless that is the reader, or the section trusts all links.
    pub(super) user: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Contents {
    pub(super) variables: Vec<(String, String)>,
    /// One for each line that other tools would read differently.
    pub(super) warnings: Vec<String>,
}

impl EnvFile {
    pub(super) fn read(&self) -> Result<Contents, String> {
        let path = &self.path;
        // A pipe could keep the reader waiting.
        if path.metadata().is_ok_and(|file| !file.is_file()) {
            return Err(format!("{} is no regular file", path.display()));
        }
        let text = self.read_text()?;
        let in_file = |why: &String| format!("{}, {why}", path.display());
        let mut contents = parse(&text).map_err(|why| in_file(&why))?;
        contents.warnings = contents.warnings.iter().map(in_file).collect();
        Ok(contents)
    }

    /// Root does not follow another user's link to a file that the service's user cannot read: the link could lead to the
    /// secrets of another service.
    fn read_text(&self) -> Result<String, String> {
        #[cfg(target_os = "linux")]
        if let Some(user) = self
            .user
            .as_ref()
            .filter(|_| rustix::process::geteuid().is_root())
            && let Some(open) = ownership::first_open(&ownership::steps(&self.path))
        {
            let unreadable = |error| format!("cannot read {}: {error}", self.path.display());
            // Only what has been opened counts, since the path may change at any moment.
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            let file = File::from(
                rustix::fs::open(&self.path, flags, Mode::empty())
                    .map_err(|it| unreadable(io::Error::from(it)))?,
            );
            let opened = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
            let (real, entry) = (
                opened.read_link().map_err(unreadable)?,
                file.metadata().map_err(unreadable)?,
            );
            let is_direct = real == without_roots_links(&self.path);
            if !entry.is_file() || !is_direct && !User::find(user)?.may_read(&entry) {
                return Err(format!(
                    "{} leads through a link to a file that the service's user cannot read, and {open}: name the file itself",
                    self.path.display()
                ));
            }
            let text = input::read_text(&opened);
            return text.map_err(|error| {
                error
                    .to_string()
                    .replace(&*opened.to_string_lossy(), &self.path.to_string_lossy())
            });
        }
        input::read_text(&self.path).map_err(|error| error.to_string())
    }
}

/// The path with those links resolved that only root can change.
#[cfg(target_os = "linux")]
fn without_roots_links(path: &Path) -> PathBuf {
    let resolve = |part: &Path| {
        let is_closed = ownership::first_open(&ownership::steps(part)).is_none();
        let real = part.canonicalize().ok().filter(|_| is_closed)?;
        Some(real.join(path.strip_prefix(part).ok()?))
    };
    path.ancestors().find_map(resolve).unwrap_or_default()
}

fn parse(text: &str) -> Result<Contents, String> {
    let mut contents = Contents::default();
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines = (1..).zip(text.lines().map(str::trim));
    for (number, line) in
        lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']))
    {
        let (name, value) = assignment(line).map_err(|why| format!("line {number}: {why}"))?;
        if seems_to_have_comment(line) {
            contents.warnings.push(format!(
                "line {number}: the # and the text after it are part of the value of {name}: put the value in quotes, with or without them"
            ));
        }
        if seems_to_have_reference(line) {
            contents.warnings.push(format!(
                "line {number}: the $ in the value of {name} is not expanded: write the value out, or put it in single quotes if the $ belongs to it"
            ));
        }
        contents.variables.push((name, value));
    }
    Ok(contents)
}

/// Shells, dotenv and Compose end an unquoted value at a `#` after a space. systemd and Docker do not, nor do we.
fn seems_to_have_comment(line: &str) -> bool {
    let (_, value) = line.split_once('=').unwrap_or_default();
    !value.trim_start().starts_with(['"', '\'']) && (value.contains(" #") || value.contains("\t#"))
}

/// Shells, dotenv and Compose expand `$NAME` and `${NAME}` outside single quotes. systemd and Docker do not, nor do we.
fn seems_to_have_reference(line: &str) -> bool {
    let (_, value) = line.split_once('=').unwrap_or_default();
    let is_reference = |(at, _): (usize, &str)| {
        !value[..at].ends_with('\\')
            && value[at + 1..]
                .starts_with(|it: char| it.is_ascii_alphabetic() || "{(_".contains(it))
    };
    !value.trim_start().starts_with('\'') && value.match_indices('$').any(is_reference)
}

fn assignment(line: &str) -> Result<(String, String), String> {
    let line = line.trim_prefix("export ");
    let (name, value) = line.split_once('=').ok_or("write NAME=VALUE")?;
    let (name, value) = variable(&format!("{}={}", name.trim(), value.trim()))?;
    if !value.starts_with(['"', '\'']) {
        return Ok((name, value));
    }
    match shlex::split(&value).as_deref() {
        Some([value]) => Ok((name, value.clone())),
        _ => Err("end the value with the quote that it begins with, on the same line".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_line_end_separates_variables() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["# a remark", "A=1", "B=2", ""].join(end);
            assert_eq!(parse(&text).unwrap().variables.len(), 2, "{end:?}");
            assert!(parse(&(text + "C")).unwrap_err().starts_with("line 4: "));
        }
    }

    #[test]
    fn values_are_taken_literally() {
        let text = "# a remark\n\nA=1 $B #c\nexport B = \"x \\\" y\" # a remark\nC='$(id)'\nD=\n";
        let values = Vec::from_iter(
            parse(text)
                .unwrap()
                .variables
                .into_iter()
                .map(|(name, value)| format!("{name}:{value}")),
        );
        assert_eq!(values, ["A:1 $B #c", "B:x \" y", "C:$(id)", "D:"]);
    }

    #[test]
    fn a_comment_after_an_unquoted_value_is_warned_of() {
        let text = "A=secret # a\nB='x' # b\nC=x#y\nD= # empty\nE=#fff\nF=\"x # y\"";
        let warnings = parse(text).unwrap().warnings;
        assert_eq!(
            Vec::from_iter(warnings.iter().map(|it| &it[..7])),
            ["line 1:", "line 4:"]
        );
        assert!(!warnings[0].contains("secret"));
    }

    #[test]
    fn a_reference_to_another_variable_is_warned_of() {
        for (line, count) in [
            ("A=$B", 1),
            ("A=\"x${B}\"", 1),
            ("A='$B'", 0),
            ("A=5$", 0),
            ("A=\"\\$B\"", 0),
        ] {
            assert_eq!(parse(line).unwrap().warnings.len(), count, "{line}");
        }
    }

    #[test]
    fn a_mistake_is_named_without_its_text() {
        for line in [
            "secret",
            "A B=secret",
            "A='secret",
            "MQRAFT_PASSWORD=secret",
            "A=secret\0",
        ] {
            let why = parse(&format!("\n{line}")).unwrap_err();
            assert!(
                why.starts_with("line 2: ") && !why.contains("secret"),
                "{why}"
            );
        }
    }
}
