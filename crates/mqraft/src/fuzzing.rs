//! Entry points for the fuzz target `config`.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};

use crate::cli::Cli;
use crate::settings::{Connection, Layer, NodeFlags, NodeSettings};

/// Reads the text of a configuration file.
pub fn file(text: &str) {
    match Layer::from_toml(text) {
        Ok(layer) => resolve(layer),
        Err(why) => assert!(!why.is_empty(), "a refusal says why"),
    }
}

/// Reads a command line, the program's name first.
pub fn command_line(arguments: impl Iterator<Item = OsString>) {
    let matches = match Cli::command().try_get_matches_from(arguments) {
        Ok(matches) => matches,
        Err(error) => return assert!(!error.to_string().is_empty(), "a refusal says why"),
    };
    drop(Cli::from_arg_matches(&matches));
    let mut command = &matches;
    while let Some((_, inner)) = command.subcommand() {
        command = inner;
    }
    resolve(NodeFlags::from_arg_matches(command).expect("flags").layer());
}

/// Checks the settings for a client and for a node, without reading anything of this machine.
fn resolve(mut layer: Layer) {
    layer.password_file = None;
    if layer.cluster_key_file.take().is_some() {
        layer.insecure = Some(true);
    }
    layer.id.get_or_insert("gw-1".into());
    layer.data_dir.get_or_insert("/var/lib/mqraft".into());
    drop(Connection::resolve(&layer));
    drop(NodeSettings::resolve(layer));
}
