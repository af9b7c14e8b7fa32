//! `mqraft init`: a node's configuration with comments, and the cluster's key beside it.
//!
//! What was given by flags stands in the file; only the broker and the voters are asked for, and only at a
//! terminal. Nothing is written before the file has been read as `mqraft node` will read it, and nothing that
//! is there is overwritten.

mod config_file;
mod service;

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use raft_over_mqtt::{Mqtt, input};
use serde_json::json;

use crate::cli::Format;
use crate::exit::{Exit, Failure};
use crate::settings::places::{self, CLUSTER_KEY, CONFIG};
use crate::settings::{Layer, NodeSettings, read_key_file, unlisted};
use crate::{keygen, output};
use service::{Copied, how_to_start};

/// Writes what `flags` say to `dir`, or to where the platform has such files.
pub(crate) fn run(dir: Option<PathBuf>, flags: Layer, format: Format) -> Result<(), Failure> {
    let dir = match dir.or_else(places::config_dir) {
        Some(dir) => std::path::absolute(&dir).map_err(cannot("find", &dir))?,
        None => return Err(Failure::usage("where to? --dir DIR")),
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
    let mut layer = complete(flags.tidied())?;
    let copies = match service::reads(&config) {
        true => Copied::find(&mut layer, &dir)?,
        false => Vec::new(),
    };
    let key = Key::find(&dir, &layer)?;
    let text = config_file::text(&layer, &config, &key)?;
    check(&text, &key, &copies)?;

    make_dir(&dir)?;
    key.write()?;
    copies.iter().try_for_each(Copied::write)?;
    let has_secret = layer.brokers().iter().any(|url| holds_secret(url));
    let is_known = has_secret
        || layer.username.is_some()
        || layer.password_file.is_some()
        || layer.cert.is_some();
    let mode = if has_secret { keygen::SECRET } else { 0o644 };
    keygen::create(&config, text.as_bytes(), mode).map_err(cannot("write", &config))?;
    let data_dir = layer.data_dir.clone().unwrap_or_default();
    let data_dir = std::path::absolute(&data_dir).unwrap_or(data_dir);
    let id = layer.id.clone().unwrap_or_default();
    let next = next_machine(&layer, &key);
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
                    "This machine's user, password and certificate are left out there: add those of the next one \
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
                "which broker? --broker URL, as in --broker mqtt://broker.example:1883",
            ));
        }
        let answer = ask("MQTT broker, as in mqtt://broker.example:1883")?;
        layer.broker = Some(input::urls(&answer));
    }
    Ok(layer)
}

fn ask(question: &str) -> Result<String, Failure> {
    eprint!("{question}: ");
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::usage(format!("no answer: {error}")))?;
    Ok(answer.trim().to_owned())
}

/// The cluster's key, and where it comes from.
enum Key {
    /// None is wanted.
    Insecure,
    /// The broker stands for it.
    Broker,
    /// It is there.
    Kept(PathBuf),
    /// To be written, with what.
    New {
        path: PathBuf,
        text: String,
        from: Option<PathBuf>,
    },
}

impl Key {
    fn find(dir: &Path, layer: &Layer) -> Result<Key, Failure> {
        if layer.insecure == Some(true) {
            return Ok(Key::Insecure);
        }
        if layer.trust_broker == Some(true) {
            return Ok(Key::Broker);
        }
        let path = dir.join(CLUSTER_KEY);
        let given = layer.cluster_key_file.as_ref();
        let is_there = |given: &PathBuf| {
            let is_same =
                matches!((given.canonicalize(), path.canonicalize()), (Ok(a), Ok(b)) if a == b);
            is_same || matches!((fs::read(given), fs::read(&path)), (Ok(a), Ok(b)) if a == b)
        };
        match given {
            None if !path.exists() => {
                let text = raft_over_mqtt::generate_cluster_key()?.to_text();
                Ok(Key::New {
                    path,
                    text,
                    from: None,
                })
            }
            Some(given) if !is_there(given) => {
                if path.exists() {
                    let what = match given.exists() {
                        true => "holds another key".to_owned(),
                        false => format!("exists, and {} does not", given.display()),
                    };
                    let path = path.display();
                    return Err(Failure::new(
                        Exit::Disk,
                        format!(
                            "{path} {what}: leave --cluster-key-file out to use the key in {path}"
                        ),
                    ));
                }
                let text = read_key_file(given)?.to_text();
                let text = text.trim_end().to_owned();
                Ok(Key::New {
                    path,
                    text,
                    from: Some(given.clone()),
                })
            }
            _ => {
                read_key_file(&path)?;
                Ok(Key::Kept(path))
            }
        }
    }

    fn path(&self) -> Option<&Path> {
        match self {
            Key::Insecure | Key::Broker => None,
            Key::Kept(path) | Key::New { path, .. } => Some(path),
        }
    }

    fn write(&self) -> Result<(), Failure> {
        match self {
            Key::New { path, text, .. } => keygen::write(path, text),
            Key::Kept(path) => {
                keygen::give_to_owner(path).map_err(cannot("let the service read", path))
            }
            Key::Insecure | Key::Broker => Ok(()),
        }
    }

    fn told(&self) -> Option<String> {
        match self {
            Key::Insecure | Key::Broker => None,
            Key::Kept(path) => Some(format!("kept {}: the cluster's key", path.display())),
            Key::New {
                path,
                from: Some(from),
                ..
            } => Some(format!(
                "wrote {}: the cluster's key, from {}",
                path.display(),
                from.display()
            )),
            Key::New { path, .. } => Some(format!("wrote {}: a new cluster key", path.display())),
        }
    }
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
fn check(text: &str, key: &Key, copies: &[Copied]) -> Result<(), Failure> {
    let mut layer = Layer::from_toml(text)
        .map_err(|why| Failure::usage(format!("the configuration: {why}")))?;
    // They are not written yet.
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

/// The same for the next machine: what all nodes have in common. Only the first one founds a cluster.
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
    flag("cluster", layer.cluster.clone());
    flag("prefix", layer.prefix.clone());
    flag(
        "voters",
        Some(layer.voters().join(",")).filter(|voters| !voters.is_empty()),
    );
    flag("expect", layer.expect.map(|expect| expect.to_string()));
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

/// A word as a shell takes it for one.
fn for_shell(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

fn make_dir(dir: &Path) -> Result<(), Failure> {
    fs::create_dir_all(dir).map_err(cannot("make", dir))
}

fn cannot(what: &str, path: &Path) -> impl Fn(io::Error) -> Failure {
    let message = format!("cannot {what} {}", path.display());
    move |error| Failure::new(Exit::Disk, format!("{message}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_a_shell() {
        assert_eq!(
            for_shell("mqtt://broker.example:1883"),
            "mqtt://broker.example:1883"
        );
        assert_eq!(for_shell("it's $HOME"), r"'it'\''s $HOME'");
    }
}
