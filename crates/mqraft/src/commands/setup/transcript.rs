//! The output of `setup` and `join`: a line for each step as it happens, or one JSON document at the end.

use daemon::exit::Failure;
use serde_json::{Value, json};

use crate::output::{self, Format};
use crate::status::report::fitted;

pub(super) struct Transcript {
    format: Format,
    notes: Vec<String>,
}

impl Transcript {
    pub(super) fn new(format: Format) -> Transcript {
        let notes = Vec::new();
        Transcript { format, notes }
    }

    /// Reports a step, in a line that is wrapped for a terminal.
    pub(super) fn say(&mut self, line: impl Into<String>) -> Result<(), Failure> {
        let line = line.into();
        self.print(&fitted(&line))?;
        self.notes.push(line);
        Ok(())
    }

    /// Prints text as it is, such as a command to paste. The JSON document has a field for it instead.
    pub(super) fn print(&self, text: &str) -> Result<(), Failure> {
        match self.format {
            Format::Text => output::line(text),
            Format::Json => Ok(()),
        }
    }

    /// Prints the JSON document, with the reported steps as `notes`.
    pub(super) fn finish(self, mut document: Value) -> Result<(), Failure> {
        document["notes"] = json!(self.notes);
        match self.format {
            Format::Text => Ok(()),
            Format::Json => output::line(&document.to_string()),
        }
    }
}
