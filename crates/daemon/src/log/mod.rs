//! Writes the log to stderr, as text or JSON.
//!
//! A text line has the time, the level, the node's name if there is one, and the message. The
//! library puts each value both in the message and in a structured field, and the text format
//! prints it only once. Lines for the systemd journal omit the time and give the level as a numeric
//! prefix.
//!
//! `queue.rs` keeps a blocked stderr from stalling the node. The queue is our own because it must
//! be bounded in bytes, keep the newest lines, and let the process exit even if the reader hangs.
//! `program.rs` routes the output of services.

pub mod buffer;
pub mod journal;
#[cfg(target_os = "linux")]
pub(crate) mod program;
mod queue;

use std::fmt::{self, Write};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};

use clap::ValueEnum;
use host::escape;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{Targets, filter_fn};
use tracing_subscriber::fmt::format::{Format, Json, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::exit::{Exit, Failure};
use queue::Queue;

/// The format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// A JSON object per line, with each value as a field.
    Json,
}

impl std::str::FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<LogFormat, String> {
        <LogFormat as ValueEnum>::from_str(text, true).map_err(|_| "write text or json".to_owned())
    }
}

/// The target of the library's log lines, whose text has every value.
const IN_WORDS: &str = "raft_over_mqtt::log";

/// The crates that log, by the names that a filter has for them.
const TARGETS: [&str; 3] = ["mqraft", "mqraft_http", "raft_over_mqtt"];

/// Module paths, and the targets by which filters and JSON lines know them. The first match counts.
const PUBLIC_TARGETS: [(&str, &str); 4] = [
    ("daemon::service::command", "mqraft::commands::run"),
    ("daemon::", "mqraft::"),
    ("host::address", "mqraft::service::address"),
    ("host::", "mqraft::"),
];

fn public_target(module: &str) -> String {
    let renamed =
        |(path, target): &(&str, &str)| Some(format!("{target}{}", module.strip_prefix(path)?));
    PUBLIC_TARGETS
        .iter()
        .find_map(renamed)
        .unwrap_or_else(|| module.to_owned())
}

/// All levels, for messages.
const LEVELS: &str = "error, warn, info, debug, trace or off";

/// How lines are written, once that is set.
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// The service that all lines of this process are about.
static SERVICE: OnceLock<String> = OnceLock::new();

/// Set in a process that must not wait for stderr.
static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Stderr, through the queue where there is one. Control characters are escaped also for a file, since logs are read
/// on terminals. Secrets are hidden. Each write is to be whole lines.
struct Stderr;

impl io::Write for Stderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(lines);
        let text = raft_over_mqtt::__private::input::redact(&text);
        let text = escape::lines(&text);
        #[cfg(target_os = "linux")]
        program::keep_own_lines(&text);
        match QUEUE.get() {
            Some(queue) => queue.push(text.as_bytes()),
            None => io::stderr().write_all(text.as_bytes())?,
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// When dropped, lets the lines that wait reach stderr: also when a panic ends the process.
pub struct FlushAtEnd;

impl Drop for FlushAtEnd {
    fn drop(&mut self) {
        if let Some(queue) = QUEUE.get() {
            queue.flush();
        }
    }
}

/// From now on no line waits for stderr. Needs a [`FlushAtEnd`].
pub fn never_block() -> Result<(), Failure> {
    let report = |dropped| {
        tracing::warn!(
            "{dropped} lines of the log were dropped because stderr did not take them: check the program that reads it"
        );
    };
    // A descriptor of its own, because a write to `io::stderr()` that hangs would hold that one's lock.
    let queue = stderr_file().and_then(|stderr| Queue::start(stderr, report));
    let queue = queue
        .map_err(|error| Failure::new(Exit::Stopped, format!("cannot start the log: {error}")))?;
    let _ = QUEUE.set(queue);
    Ok(())
}

/// Writes a line to stderr without time and level, after the lines of the log so far.
pub fn raw_line(line: &str) {
    let _ = Stderr.write_all(format!("{line}\n").as_bytes());
}

/// Begins to log. `Targets` is the filter without regular expressions: a third of the size.
pub fn start(filter: Option<&str>, default: LevelFilter) -> Result<(), Failure> {
    let from_env = std::env::var("RUST_LOG").ok();
    let from_env = from_env.filter(|text| !text.trim().is_empty());
    let (targets, doubt) = match (filter, from_env) {
        (Some(text), _) => targets(text, default).map_err(Failure::usage)?,
        (None, Some(text)) => match targets(&text, default) {
            Ok(targets) => targets,
            // The variable may be meant for other programs.
            Err(why) => {
                let why = format!("RUST_LOG is not used: {why}");
                (Targets::new().with_default(default), Some(why))
            }
        },
        (None, None) => (Targets::new().with_default(default), None),
    };
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| Stderr)
        .with_ansi(false)
        .json()
        .event_format(Lines {
            json: tracing_subscriber::fmt::format().json(),
        });
    let levels = targets
        .iter()
        .map(|(_, level)| level)
        .chain(targets.default_level());
    let most = levels.max().unwrap_or(LevelFilter::OFF);
    let filter = filter_fn(move |it| targets.would_enable(&public_target(it.target()), it.level()));
    tracing_subscriber::registry()
        .with(filter.with_max_level_hint(most))
        .with(lines)
        .init();
    if let Some(doubt) = doubt {
        tracing::warn!("{doubt}");
    }
    Ok(())
}

/// Reads a filter: levels and targets, parted by commas. A word alone that is no level is a target to the parser,
/// so that a misspelt level would silence everything. It is left out, and told, unless it is a target of ours or a
/// path.
fn targets(filter: &str, default: LevelFilter) -> Result<(Targets, Option<String>), String> {
    let is_target = |word: &str| {
        word.contains(['=', ':']) || TARGETS.iter().any(|target| target.starts_with(word))
    };
    let is_known = |word: &&str| word.parse::<LevelFilter>().is_ok() || is_target(word);
    let (words, unknown): (Vec<&str>, Vec<&str>) =
        filter.split(',').map(str::trim).partition(is_known);
    let doubt = unknown.first().map(|word| {
        format!("log filter {filter:?}: {word:?} is not a level and is ignored: write {LEVELS}, or TARGET=LEVEL")
    });
    if words.is_empty() {
        return Ok((Targets::new().with_default(default), doubt));
    }
    let targets = words.join(",").parse::<Targets>().map_err(|error| {
        format!(
            "log filter {filter:?}: {error}; a level is {LEVELS}, as in info,raft_over_mqtt=debug"
        )
    })?;
    Ok((targets, doubt))
}

/// Sets the format of the log. The first call counts, so the source that takes precedence calls first.
pub fn use_format(format: Option<LogFormat>) {
    if let Some(format) = format {
        let _ = FORMAT.set(format);
    }
}

/// From now on each line names this service: several of them share their node's log.
#[cfg(target_os = "linux")]
pub(crate) fn name_service(name: &str) {
    let _ = SERVICE.set(name.to_owned());
}

/// The beginning of a line about the service of this process.
fn service_label() -> String {
    let label = SERVICE.get().map(|name| format!("service {name}: "));
    label.unwrap_or_default()
}

/// Says on stderr why this process ends: a line of the log where programs read that.
pub fn last_words(message: &str) {
    match is_json() && tracing::enabled!(Level::ERROR) {
        true => tracing::error!("{message}"),
        false => {
            let level = if is_journal() { "<3>" } else { "" };
            // No line of it can pass for one of the log.
            let message = message.replace('\n', "\n  ");
            raw_line(&format!("{level}mqraft: {}{message}", service_label()));
        }
    }
}

/// Whether lines are written as JSON.
pub(crate) fn is_json() -> bool {
    FORMAT.get() == Some(&LogFormat::Json)
}

/// Whether stderr is the journal: systemd names the device and the inode of the stream that it gave us.
pub(crate) fn is_journal() -> bool {
    static IS_JOURNAL: OnceLock<bool> = OnceLock::new();
    *IS_JOURNAL.get_or_init(|| {
        let stream = std::env::var(journal::VARIABLE).ok();
        stream.is_some() && stream == stderr_stream()
    })
}

fn stderr_stream() -> Option<String> {
    journal::name_of(&stderr_file().ok()?)
}

fn stderr_file() -> io::Result<File> {
    io::stderr().as_fd().try_clone_to_owned().map(File::from)
}

/// The number of a level in syslog.
fn severity(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

/// Formats one event as one line.
struct Lines {
    json: Format<Json>,
}

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let is_journal = is_journal();
        if is_journal {
            write!(writer, "<{}>", severity(*metadata.level()))?;
        }
        if is_json() {
            let mut object = String::new();
            self.json
                .format_event(context, Writer::new(&mut object), event)?;
            let field = |target: &str| format!(r#""target":"{target}""#);
            let object = object.replace(
                &field(metadata.target()),
                &field(&public_target(metadata.target())),
            );
            let Some(service) = SERVICE.get() else {
                return writer.write_str(&object);
            };
            let fields = r#""fields":{"#;
            let named = format!(r#"{fields}"service":{},"#, serde_json::json!(service));
            return writer.write_str(&object.replacen(fields, &named, 1));
        }
        let mut line = Line {
            in_words: metadata.target().starts_with(IN_WORDS),
            service: service_label(),
            ..Line::default()
        };
        event.record(&mut line);
        let Line {
            node,
            service,
            message,
            fields,
            ..
        } = line;
        if !is_journal {
            SystemTime.format_time(&mut writer)?;
            write!(writer, " {:>5} ", metadata.level())?;
        }
        let text = format!("{node}{service}{message}{fields}");
        writeln!(writer, "{}", escape::printable(&text))
    }
}

/// The parts of a log line.
#[derive(Default)]
struct Line {
    in_words: bool,
    node: String,
    service: String,
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Nothing fails that writes to a `String`.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            "node" => write!(self.node, "{value:?}: "),
            "service" if !self.in_words && self.service.is_empty() => {
                write!(self.service, "service {value:?}: ")
            }
            "service" => Ok(()),
            _ if self.in_words => Ok(()),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_taken_in_every_form_that_selects_something() {
        for filter in [
            "info",
            "WARN",
            "off",
            "3",
            "info,mqtt=debug",
            "info, raft_over_mqtt=debug",
            "mqraft",
            "raft_over_mqtt::log",
            "other::module",
            "hyper=trace",
            "=info",
        ] {
            let read = targets(filter, LevelFilter::INFO);
            assert!(matches!(read, Ok((_, None))), "{filter}");
        }
    }

    #[test]
    fn a_misspelt_level_is_named_with_the_levels_and_changes_nothing() {
        for (filter, logs_info) in [("warm", true), ("verbose", true), ("error,degub", false)] {
            let (targets, doubt) = targets(filter, LevelFilter::INFO).expect("a filter");
            let doubt = doubt.expect("a word that is none");
            assert!(doubt.contains(filter) && doubt.contains(LEVELS), "{doubt}");
            assert_eq!(targets.would_enable("mqraft", &Level::INFO), logs_info);
        }
        let why = targets("mqraft=warm", LevelFilter::INFO).unwrap_err();
        assert!(why.contains("mqraft=warm") && why.contains(LEVELS), "{why}");
    }
}
