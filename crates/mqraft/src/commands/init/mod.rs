//! `mqraft init`: a node's configuration with comments, and the cluster key beside it.
//!
//! The file has the settings that flags gave; only the broker, a service and the settings of a pair are asked for, and
//! only at a terminal. Nothing is written before the file has been read as `mqraft node` will read it, and nothing that
//! is there is overwritten.

mod cluster_key;
mod config_file;
mod offers;
mod pair;
pub(crate) mod paths;
pub(crate) mod section;
mod service;

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use raft_over_mqtt::{Mqtt, input};
use serde_json::json;

use crate::commands::question::ask;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};
use crate::secret_file;
use crate::service::config::Definition;
use crate::settings::places::{self, CLUSTER_KEY, CONFIG};
use crate::settings::{InitFlags, Layer, NodeSettings, unlisted};
use cluster_key::Key;
use paths::{cannot, for_shell};
use section::SectionArgs;
use service::{Copied, how_to_start};

/// Writes a commented configuration file and a cluster key, and prints the command for the next machine. Without
/// --broker, it asks questions on the terminal about the broker, a service and the settings of a pair.
#[derive(Args)]
pub(crate) struct Init {
    /// Directory for mqraft.toml and cluster.key [default: /etc/mqraft for root, else
    /// ~/.config/mqraft]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    flags: InitFlags,
    #[command(flatten)]
    section: SectionArgs,
}

impl Init {
    pub(crate) fn run(self, context: &Context) -> Result<(), Failure> {
        write_all(self.dir, self.flags.layer(), self.section, context.format)
    }
}

/// Writes the configuration and the cluster key to `dir`, or to the platform's default directory.
fn write_all(
    dir: Option<PathBuf>,
    flags: Layer,
    mut section: SectionArgs,
    format: Format,
) -> Result<(), Failure> {
    let dir = match dir.or_else(places::config_dir) {
        Some(dir) => std::path::absolute(&dir).map_err(cannot("find", &dir))?,
        None => {
            return Err(Failure::usage(
                "--dir DIR is required: this user has no default directory for the configuration",
            ));
        }
    };
    let config = dir.join(CONFIG);
    if config.exists() {
        return Err(Failure::new(
            Exit::Disk,
            format!(
                "{} exists: change it there, or write another one with --dir DIR",
                config.display()
            ),
        ));
    }
    let asks = flags.broker.is_none();
    let mut layer = complete(flags.tidied())?;
    if asks {
        section.complete(ask)?;
        pair::complete(&mut layer)?;
        offers::complete(&mut layer)?;
    }
    pair::check(&layer)?;
    // The configuration names files, and other users may read it.
    if [&layer.ca, &layer.cert, &layer.key]
        .into_iter()
        .flatten()
        .any(|path| input::holds_key(&path.to_string_lossy()))
    {
        return Err(Failure::usage(input::InputError::Content.to_string()));
    }
    let copies = match service::reads(&config) {
        true => Copied::find(&mut layer, &dir)?,
        false => Vec::new(),
    };
    let key = Key::find(&dir, &layer)?;
    let text = config_file::text(&layer, &config, &key)? + &section.text()?;
    check(&text, &dir, &key, &copies)?;

    fs::create_dir_all(&dir).map_err(cannot("make", &dir))?;
    key.write()?;
    copies.iter().try_for_each(Copied::write)?;
    let has_secret = layer
        .brokers()
        .iter()
        .chain(&layer.proxy)
        .any(|url| holds_secret(url));
    let is_known = has_secret
        || layer.username.is_some()
        || layer.password_file.is_some()
        || layer.cert.is_some();
    let mode = if has_secret || layer.fence.as_deref().is_some_and(holds_secret) {
        secret_file::SECRET
    } else {
        0o644
    };
    secret_file::create(&config, text.as_bytes(), mode).map_err(cannot("write", &config))?;
    let data_dir = layer.data_dir.clone().unwrap_or_default();
    let data_dir = std::path::absolute(&data_dir).unwrap_or(data_dir);
    let id = layer.id.clone().unwrap_or_default();
    let next = next_machine(&layer, &key) + &section.for_next_machine()?;
    let doubt = unlisted(&id, layer.voters());
    output::answer(
        format,
        || {
            let start = how_to_start(&config, &data_dir);
            let config = config.display();
            let mut lines = vec![format!(
                "wrote {config}: node {id}, data directory {}",
                data_dir.display()
            )];
            lines.extend(section.told());
            lines.extend(offers::told(&layer, asks));
            lines.extend(key.told());
            lines.extend(copies.iter().map(Copied::told));
            lines.extend(doubt.as_ref().map(|doubt| format!("warning: {doubt}")));
            lines.push(start);
            lines.push(format!(
                "\nOn the next machine{}:\n  {next}",
                to_copy(&layer, &key)
            ));
            if is_known {
                lines.push(
                    "This machine's user, password and certificate are not in that command: add the next machine's own \
                     (--username and --password-file, or --cert and --key)."
                        .to_owned(),
                );
            }
            lines.join("\n")
        },
        || {
            json!({
                "config": config,
                "cluster_key_file": key.path(),
                "id": id,
                "data_dir": data_dir,
                "next": next,
                "next_lacks_credentials": is_known,
                "warning": doubt,
            })
        },
    )
}

/// Asks for the broker where flags do not name it, and takes defaults for the rest.
fn complete(mut layer: Layer) -> Result<Layer, Failure> {
    if layer.id.is_none() {
        layer.id = Some(places::node_name()?);
    }
    let data_dir = match layer.data_dir.take() {
        Some(dir) => dir,
        None => places::data_dir()?,
    };
    layer.data_dir = Some(data_dir);
    if !layer.is_told_voters() {
        layer.auto = Some(true);
    }
    if layer.broker.is_none() {
        if !io::stdin().is_terminal() {
            return Err(Failure::usage(
                "a broker is required: --broker URL, as in --broker mqtt://broker.example:1883",
            ));
        }
        let answer = ask("MQTT broker, as in mqtt://broker.example:1883")?;
        layer.broker = Some(input::urls(&answer));
    }
    Ok(layer)
}

/// The files of this machine that the next one needs too.
fn to_copy(layer: &Layer, key: &Key) -> String {
    let files = key.path().into_iter().chain(layer.ca.as_deref());
    let files: Vec<String> = files.map(|path| path.display().to_string()).collect();
    match files.is_empty() {
        true => String::new(),
        false => format!(", with a copy of {}", files.join(" and ")),
    }
}

/// Reads the file as a node does.
fn check(text: &str, dir: &Path, key: &Key, copies: &[Copied]) -> Result<(), Failure> {
    let mut layer = Layer::from_toml(text)
        .map_err(|why| Failure::usage(format!("the configuration: {why}")))?;
    for section in &layer.services {
        Definition::of(section, dir, &layer)
            .map_err(|why| Failure::usage(format!("the configuration, {why}")))?;
    }
    // The copies are not written yet.
    copies.iter().for_each(|copy| copy.name_source(&mut layer));
    match key {
        Key::Insecure | Key::Broker => {}
        Key::Kept(path) => layer.cluster_key_file = Some(path.clone()),
        Key::New { text, .. } => {
            layer.cluster_key_file = None;
            layer.cluster_key = Some(text.clone());
        }
    }
    Ok(NodeSettings::resolve(layer)?.builder.verify()?)
}

/// Whether a URL holds what only its node should know: a user and password, or a query, which may be a signature.
fn holds_secret(url: &str) -> bool {
    url.contains(['@', '?'])
}

/// The command for the next machine, with the settings that all nodes share. Only the first machine founds a cluster.
fn next_machine(layer: &Layer, key: &Key) -> String {
    let mut words = vec!["mqraft".to_owned(), "init".to_owned()];
    let mut flag = |name: &str, value: Option<String>| {
        if let Some(value) = value {
            words.extend([format!("--{name}"), for_shell(&value)]);
        }
    };
    for url in layer.brokers() {
        let shown = match holds_secret(url) {
            true => Mqtt::new(url).map_or(String::new(), |broker| broker.url()),
            false => url.clone(),
        };
        flag("broker", Some(shown));
    }
    flag(
        "mqtt-version",
        layer.mqtt_version.map(|version| version.to_string()),
    );
    let ca = layer.ca.as_deref().and_then(Path::file_name);
    flag("ca", ca.map(|name| name.to_string_lossy().into_owned()));
    flag("alpn", layer.alpn.clone());
    let without_login = |url: &str| {
        url.rsplit_once('@')
            .map(|(_, host)| format!("http://{host}"))
    };
    flag(
        "proxy",
        layer
            .proxy
            .clone()
            .map(|url| without_login(&url).unwrap_or(url)),
    );
    flag("cluster", layer.cluster.clone());
    flag("prefix", layer.prefix.clone());
    flag(
        "voters",
        Some(layer.voters().join(",")).filter(|voters| !voters.is_empty()),
    );
    flag("expect", layer.expect.map(|expect| expect.to_string()));
    flag("failover", layer.failover.map(|span| span.to_string()));
    flag("tiebreaker", layer.tiebreaker.clone());
    flag("fence", pair::fence_for_next(layer));
    flag("direct", offers::direct_for_next(layer));
    flag(
        "take-over-after",
        layer.take_over_after.map(|span| span.to_string()),
    );
    match key {
        Key::Insecure => words.push("--insecure".to_owned()),
        Key::Broker => words.push("--trust-broker".to_owned()),
        Key::Kept(_) | Key::New { .. } => flag("cluster-key-file", Some(CLUSTER_KEY.to_owned())),
    }
    if layer.is_auto() {
        words.push("--join".to_owned());
    }
    words.join(" ")
}
