//! Answers go to stdout, as text or JSON; everything else goes to stderr.

use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

use base64::Engine;
use clap::ValueEnum;
use comfy_table::{Table, presets};
use daemon::exit::{Exit, Failure};
use daemon::log;
use host::escape;
pub(crate) use host::escape::printable;
use serde_json::{Map, Value, json};

/// Whether stdout is a terminal.
static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// The format of answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Text for people.
    #[default]
    Text,
    /// One JSON document per answer.
    Json,
}

/// Prints one answer.
///
/// # Errors
/// When it cannot be written, as on a full disk. A reader that went away, as `head` does, has had enough:
/// the command ends, and in quiet.
pub(crate) fn answer(
    format: Format,
    text: impl FnOnce() -> String,
    json: impl FnOnce() -> Value,
) -> Result<(), Failure> {
    line(&match format {
        Format::Text => text(),
        Format::Json => json().to_string(),
    })
}

/// Prints one line, or several. A terminal gets no control character but line ends and tabs.
///
/// # Errors
/// As [`answer`].
pub(crate) fn line(text: &str) -> Result<(), Failure> {
    write(|stdout| match *IS_TERMINAL {
        true => writeln!(stdout, "{}", escape::lines(text)),
        false => writeln!(stdout, "{text}"),
    })
}

/// Prints bytes as they are; a terminal gets them as a [`line()`].
///
/// # Errors
/// As [`answer`].
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    match *IS_TERMINAL {
        true => line(&String::from_utf8_lossy(bytes)),
        false => write(|stdout| stdout.write_all(bytes)),
    }
}

/// Writes to stdout, and out of its buffer.
pub(crate) fn write(
    write: impl FnOnce(&mut io::StdoutLock<'static>) -> io::Result<()>,
) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    let written = write(&mut stdout).and_then(|()| stdout.flush());
    written.map_err(|error| unwritten(&error))
}

/// The failure of a command whose output cannot be written.
pub(crate) fn unwritten(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::new(Exit::Done, ""),
        _ => Failure::new(
            Exit::Disk,
            format!("the answer cannot be written to stdout: {error}"),
        ),
    }
}

/// Lines from where a failure cannot be returned: the first one is kept, and nothing is printed after it.
#[cfg(feature = "demo")]
#[derive(Default)]
pub(crate) struct Lines {
    failed: Option<Failure>,
}

#[cfg(feature = "demo")]
impl Lines {
    /// Prints one line.
    pub(crate) fn line(&mut self, text: &str) {
        if self.failed.is_none() {
            self.failed = line(text).err();
        }
    }

    /// Whether all lines so far were printed.
    ///
    /// # Errors
    /// As [`answer`].
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.failed.clone().map_or(Ok(()), Err)
    }
}

/// Says on stderr why a command failed.
pub(crate) fn failure(format: Format, failure: &Failure) {
    let Failure { exit, message, .. } = failure;
    if message.is_empty() {
        return;
    }
    match format {
        Format::Text => log::last_words(message),
        Format::Json => {
            let text = json!({ "error": message, "exit_code": *exit as u8 });
            log::raw_line(&text.to_string());
        }
    }
}

/// Adds bytes under `name` as text, or where they are none under `<name>_base64`.
pub(crate) fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    let (name, text) = match std::str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.to_owned()),
        Err(_) => {
            let text = base64::engine::general_purpose::STANDARD.encode(bytes);
            (format!("{name}_base64"), text)
        }
    };
    object.insert(name, Value::String(text));
}

/// A user's text as a part of a line. On a terminal it cannot pass for another column or row; a pipe gets it as it is.
pub(crate) fn field(text: impl AsRef<[u8]>) -> String {
    let text = String::from_utf8_lossy(text.as_ref());
    match *IS_TERMINAL {
        true => printable(&text),
        false => text.into_owned(),
    }
}

/// Formats rows as left-aligned columns.
pub(crate) fn table(rows: &[Vec<String>]) -> String {
    borderless(rows).trim_fmt()
}

/// Formats a header and rows as a column of names, followed by right-aligned figures. Omits columns without figures.
#[cfg(feature = "demo")]
pub(crate) fn figures(rows: &[Vec<String>]) -> String {
    let mut table = borderless(rows);
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(comfy_table::CellAlignment::Right);
        let mut cells = rows.iter().skip(1).filter_map(|row| row.get(column.index));
        if cells.all(String::is_empty) {
            column.set_constraint(comfy_table::ColumnConstraint::Hidden);
        }
    }
    table.trim_fmt()
}

fn borderless(rows: &[Vec<String>]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_rows(rows.iter().map(|row| row.iter().map(field)));
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let text = table(&[row(["node", "term", ""]), row(["gw-10", "3", "*"])]);
        assert_eq!(text, "node   term\ngw-10  3     *");
    }

    #[test]
    fn bytes_that_are_no_text_are_told_apart() {
        let mut object = Map::new();
        insert_bytes(&mut object, "value", b"open");
        insert_bytes(&mut object, "other", &[0xff]);
        let expected = json!({ "value": "open", "other_base64": "/w==" });
        assert_eq!(Value::Object(object), expected);
    }
}
