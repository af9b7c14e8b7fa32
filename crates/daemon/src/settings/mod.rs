//! Reads and merges the program's settings.
//!
//! Flags override `MQRAFT_*` variables, which override the configuration file, which overrides the
//! defaults. A client command that is given no broker reads the file that `mqraft init` wrote.
//!
//! `raft_over_mqtt::settings_table!` declares each setting once. Each source is read into a
//! [`Layer`], the layers are merged, and `resolved.rs` validates the result. We merge them
//! ourselves, rather than through clap, so that related settings such as `--insecure` and the key
//! file always come from the same source.

mod broker;
mod duration;
pub mod editing;
mod environment;
mod file;
mod flags;
mod http;
mod layer;
mod mqtt_version;
pub mod places;
mod resolved;
mod section;
mod spec;
mod spelling;
mod unreadable;
mod value;

use std::path::{Path, PathBuf};

pub use broker::mqtt;
pub use broker::read_key_file;
pub use duration::Span;
pub use environment::broker_variables;
pub use environment::{cert_key, client_variables, login_from_env, setting_variables};
pub use flags::BrokerArgs;
#[cfg(feature = "http")]
pub use flags::UiFlags;
pub use flags::{ConnectionArgs, InitFlags, LogFlags, NodeFlags};
pub use http::HttpSettings;
pub use layer::{DISCOVERY_PREFIX, Layer};
pub use resolved::{Connection, NodeSettings, unlisted};
pub use section::{Entry, Section, Written};
pub(crate) use spelling::nearest;

use crate::exit::Failure;
use crate::log;
use file::File;

/// The kind of command that reads the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A client of a cluster. Without a broker it reads the default file.
    Client,
    /// A node. It never reads the default file, since the settings of its first start are hard to undo.
    Node,
    /// A command that needs no broker, or starts its own.
    Other,
}

/// The settings of a configuration file alone.
pub fn read_file(path: &Path) -> Result<Layer, Failure> {
    Ok(File::read(path)?.layer)
}

/// The file that a command about the configuration means: that of `--config`, or the one that `mqraft init` wrote.
pub fn config_path(given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let named = given.or_else(|| environment::variable(environment::CONFIG).map(Into::into));
    // A file in a directory that only root may enter counts, so that the error names it.
    let is_there = |path: &PathBuf| path.try_exists().unwrap_or(true);
    let found = named.or_else(|| places::config_files().into_iter().find(is_there));
    found.ok_or_else(|| {
        Failure::usage("there is no configuration file: write one with `mqraft setup`, `mqraft join` or `mqraft init`, or name it with --config FILE")
    })
}

/// Merges the flags with the environment and the file.
pub fn read(mut flags: Layer, config: Option<PathBuf>, reader: Reader) -> Result<Layer, Failure> {
    flags.is_own_client_id = flags.client_id.is_some();
    let env = Layer::from_env()?;
    log::use_format(env.log_format);
    let given = flags.over(env);
    let file = match config.or_else(|| environment::variable(environment::CONFIG).map(Into::into)) {
        Some(path) => File::read(&path)?,
        None if reader == Reader::Other || given.broker.is_some() => File::default(),
        None => File::read_default(&places::config_files(), reader == Reader::Node)?,
    };
    log::use_format(file.layer.log_format);
    if reader == Reader::Node {
        crate::hardware::check(file.layer.file.as_deref())?;
    }
    environment::warn_of_unknown_variables();
    file.warn_of_doubtful_tags(&given);
    Ok(given.over(file.layer).tidied().with_usual_key())
}
