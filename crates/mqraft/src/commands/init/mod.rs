//! Implements `mqraft init`, which writes a commented configuration file and the cluster key.
//!
//! The settings come from flags. On a terminal, the command also prompts for the broker, a service
//! and the settings of a pair. `config_file.rs` renders the text, and `files.rs` writes the files.

mod cluster_key;
mod config_file;
pub(super) mod files;
pub(super) mod offers;
mod pair;
pub(crate) mod paths;
pub(crate) mod section;
pub(super) mod service;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::places::{self, CLUSTER_KEY, CONFIG};
use daemon::settings::{InitFlags, Layer, unlisted};
use raft_over_mqtt::__private::input;
use raft_over_mqtt::Mqtt;
use serde_json::json;

use crate::commands::question::ask;
use crate::context::Context;
use crate::output::{self, Format};
use cluster_key::Key;
use files::{Files, has_secret_url, holds_secret};
use paths::for_shell;
use section::SectionArgs;
use service::how_to_start;

/// The comment above `join` in a configuration.
pub(super) const ABOUT_JOIN: &str = "Joins the cluster of the first machine, and never forms one, not even with a new disk while the others are off.";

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
    let dir = files::directory(dir)?;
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
    let files = Files::plan(
        &dir,
        &mut layer,
        service::reads(&config),
        service::is_in_home,
    )?;
    files.write(&layer, &section)?;
    let key = &files.key;
    let is_known = has_secret_url(&layer)
        || layer.username.is_some()
        || layer.password_file.is_some()
        || layer.cert.is_some();
    let data_dir = layer.data_dir.clone().unwrap_or_default();
    let data_dir = std::path::absolute(&data_dir).unwrap_or(data_dir);
    let id = layer.id.clone().unwrap_or_default();
    let next = next_machine(&layer, key) + &section.for_next_machine()?;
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
            lines.extend(files.told());
            lines.extend(doubt.as_ref().map(|doubt| format!("warning: {doubt}")));
            let (login, _) = daemon::settings::login_from_env();
            if layer.password_file.is_none()
                && (login.password.is_some() || login.password_file.is_some())
            {
                lines.push("warning: the password in the environment is not saved: set `password-file` in the configuration, or give the node MQRAFT_PASSWORD too".to_owned());
            }
            lines.push(start);
            lines.push(format!(
                "\nOn the next machine{}:\n  {next}",
                to_copy(&layer, key)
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

/// Takes defaults for the node's name, its data directory and the way in which the cluster forms.
pub(super) fn with_defaults(mut layer: Layer) -> Result<Layer, Failure> {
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
    Ok(layer)
}

/// Asks for the broker where flags do not name it, and takes defaults for the rest.
fn complete(layer: Layer) -> Result<Layer, Failure> {
    let mut layer = with_defaults(layer)?;
    if layer.broker.is_none() {
        if !io::stdin().is_terminal() {
            return Err(Failure::usage(
                "a broker is required: --broker URL, as in --broker mqtt://broker.example:1883",
            ));
        }
        while layer.brokers().is_empty() {
            let answer = ask("MQTT broker, as in mqtt://broker.example:1883")?;
            layer.broker = Some(input::urls(&answer));
        }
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

/// The brokers' URLs for another machine, without this machine's secrets.
pub(super) fn shared_brokers(layer: &Layer) -> Vec<String> {
    let shared = |url: &String| match holds_secret(url) {
        true => Mqtt::new(url).map_or(String::new(), |broker| broker.url()),
        false => url.clone(),
    };
    layer.brokers().iter().map(shared).collect()
}

/// The proxy's URL for another machine, without this machine's login.
pub(super) fn shared_proxy(layer: &Layer) -> Option<String> {
    let url = layer.proxy.as_ref()?;
    Some(
        url.rsplit_once('@')
            .map_or(url.clone(), |(_, host)| format!("http://{host}")),
    )
}

/// The command for the next machine, with the settings that all nodes share. Only the first machine founds a cluster.
fn next_machine(layer: &Layer, key: &Key) -> String {
    let mut words = vec!["mqraft".to_owned(), "init".to_owned()];
    let mut flag = |name: &str, value: Option<String>| {
        if let Some(value) = value {
            words.extend([format!("--{name}"), for_shell(&value)]);
        }
    };
    for url in shared_brokers(layer) {
        flag("broker", Some(url));
    }
    flag(
        "mqtt-version",
        layer.mqtt_version.map(|version| version.to_string()),
    );
    let ca = layer.ca.as_deref().and_then(Path::file_name);
    flag("ca", ca.map(|name| name.to_string_lossy().into_owned()));
    flag("alpn", layer.alpn.clone());
    flag("proxy", shared_proxy(layer));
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
        Key::Kept(_) | Key::New { .. } | Key::Missing { .. } => {
            flag("cluster-key-file", Some(CLUSTER_KEY.to_owned()))
        }
    }
    if layer.is_auto() {
        words.push("--join".to_owned());
    }
    words.join(" ")
}
