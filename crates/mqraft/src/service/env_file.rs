//! The variables of `env-file`: lines `NAME=VALUE`, as systemd, Docker and shells have them in common.
//!
//! Nothing is expanded or run. An error has the line's number but not its text, which may hold a secret.

use std::path::Path;

use raft_over_mqtt::input;

use super::args::account::variable;

pub(super) fn read(path: &Path) -> Result<Vec<(String, String)>, String> {
    // A pipe could keep the reader waiting.
    if path.metadata().is_ok_and(|file| !file.is_file()) {
        return Err(format!("{} is no regular file", path.display()));
    }
    let text = input::read_text(path).map_err(|error| error.to_string())?;
    parse(&text).map_err(|why| format!("{}, {why}", path.display()))
}

fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']));
    let read = |(number, line)| assignment(line).map_err(|why| format!("line {number}: {why}"));
    lines.map(read).collect()
}

fn assignment(line: &str) -> Result<(String, String), String> {
    let line = line.strip_prefix("export ").unwrap_or(line);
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
    fn values_are_taken_literally() {
        let text = "# a remark\n\nA=1 $B #c\nexport B = \"x \\\" y\" # a remark\nC='$(id)'\nD=\n";
        let values = Vec::from_iter(
            parse(text)
                .unwrap()
                .into_iter()
                .map(|(name, value)| format!("{name}:{value}")),
        );
        assert_eq!(values, ["A:1 $B #c", "B:x \" y", "C:$(id)", "D:"]);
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
