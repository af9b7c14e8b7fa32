//! Entry points for the fuzz targets `config` and `invitation`.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};
use daemon::settings::{Connection, Layer, NodeFlags, NodeSettings};

use crate::cli::Cli;
use crate::commands::setup::invitation::{Invitation, armor};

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

/// Reads a pasted invitation, and returns whether it was accepted.
pub fn invitation(text: &[u8]) -> bool {
    let usable = |it: Invitation| Ok((it.settings()?, it.authority()?, it));
    let (layer, authority, invitation) = match Invitation::read(text).and_then(usable) {
        Ok(read) => read,
        Err(failure) => {
            assert!(!failure.message.is_empty(), "a refusal says why");
            return false;
        }
    };
    assert!(
        layer.fence.is_none() && layer.services.is_empty(),
        "it holds no command"
    );
    let paths = [
        &layer.ca,
        &layer.cert,
        &layer.key,
        &layer.password_file,
        &layer.cluster_key_file,
        &layer.data_dir,
    ];
    assert!(paths.iter().all(|path| path.is_none()), "it names no path");
    let mut markers = authority
        .iter()
        .flat_map(|pem| pem.lines())
        .filter(|line| line.contains('-'));
    assert!(
        markers.all(|line| line.ends_with(" CERTIFICATE-----")),
        "the authority is only certificates"
    );
    let again = Invitation::read(invitation.to_text().as_bytes());
    assert_eq!(again.ok(), Some(invitation), "it is read as it was written");
    resolve(layer);
    true
}

/// The text of an invitation with this content and a correct checksum.
pub fn armored(json: &[u8]) -> String {
    armor(1, json)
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
