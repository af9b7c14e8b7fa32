//! The input of a command, within its limits: a key, a file or stdin.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use daemon::exit::Failure;
use raft_over_mqtt::__private::input;
use raft_over_mqtt::kv::KeyRange;

/// Refuses a key or a prefix that is too long, before any connection.
pub(super) fn check_key(key: &str) -> Result<(), Failure> {
    Ok(KeyRange::Key(key.to_owned().into()).check_size()?)
}

/// The name of a file for messages; `-` is stdin.
pub(super) fn name(path: &Path) -> String {
    match path.as_os_str() == "-" {
        true => "stdin".to_owned(),
        false => path.display().to_string(),
    }
}

/// Reads a file, or stdin for `-`, and no further than to see that it has more than `what` may have.
pub(super) fn read_bytes(path: &Path, what: &str, limit: usize) -> Result<Vec<u8>, Failure> {
    let (name, mut bytes) = (name(path), Vec::new());
    let mut read = |source: &mut dyn Read| source.take(limit as u64 + 1).read_to_end(&mut bytes);
    let read = match path.as_os_str() == "-" {
        true => read(&mut io::stdin()),
        false => File::open(path).and_then(|mut file| read(&mut file)),
    };
    match read {
        Ok(size) if size <= limit => Ok(bytes),
        Ok(_) => Err(Failure::usage(format!(
            "too large: {what} may have at most {limit} bytes, and {name} has more"
        ))),
        Err(error) => Err(Failure::usage(format!(
            "cannot read {name}: {}",
            input::why_unreadable(&error)
        ))),
    }
}

/// [`read_bytes`] for text, however it was saved.
pub(super) fn read_text(path: &Path, what: &str, limit: usize) -> Result<String, Failure> {
    let bytes = read_bytes(path, what, limit)?;
    let text = input::text(&bytes).map(String::from);
    text.map_err(|error| Failure::usage(format!("{}: {error}", name(path))))
}
