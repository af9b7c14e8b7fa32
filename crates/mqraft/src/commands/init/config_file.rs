//! The text of a node's configuration, with comments.

use std::path::{Path, PathBuf};

use daemon::exit::Failure;
use daemon::settings::Layer;
use daemon::settings::places::CLUSTER_KEY;
use serde_json::json;

use super::cluster_key::Key;
use super::offers;
use super::paths::cannot;

/// The configuration: the given settings with comments, and examples of common further ones.
pub(super) fn text(layer: &Layer, config: &Path, key: &Key) -> Result<String, Failure> {
    let text = |text: &Option<String>| text.as_deref().map(quoted);
    let path = |path: &Option<PathBuf>| path.as_deref().map(absolute).transpose();
    let mut file = Lines::default();
    file.about(&format!(
        "A node of the cluster: mqraft node --config {}",
        config.display()
    ));
    file.about("Each setting has the name of its flag: `mqraft node --help` describes them all.");

    file.part("The MQTT broker; up to four, as in [\"mqtt://one\", \"mqtt://two\"].");
    file.set("broker", listed(layer.brokers()));
    file.set(
        "mqtt-version",
        layer
            .mqtt_version
            .map(|version| quoted(&version.to_string())),
    );
    file.set("alpn", text(&layer.alpn));
    file.set("proxy", text(&layer.proxy));
    file.set("client-id", text(&layer.client_id));
    file.part("This node's user at the broker, and a file with the password.");
    file.set_or_show("username", text(&layer.username), "\"gw-1\"");
    file.set_or_show("password-file", path(&layer.password_file)?, "\"password\"");
    file.part(
        "The CA of the broker's certificate, and this node's own certificate and private key.",
    );
    file.set_or_show("ca", path(&layer.ca)?, "\"ca.pem\"");
    file.set_or_show("cert", path(&layer.cert)?, "\"node.pem\"");
    file.set_or_show("key", path(&layer.key)?, "\"node.key\"");

    file.part("Nodes with the same cluster name and cluster key belong together.");
    file.set("cluster", Some(quoted(layer.cluster())));
    file.set("prefix", text(&layer.prefix));
    match key {
        Key::Insecure => {
            file.part("No cluster key: only for a broker on this machine.");
            file.set("insecure", Some("true".to_owned()));
        }
        Key::Broker => {
            file.part(
                "No cluster key: any client that may publish below the cluster's topics is a member.",
            );
            file.set("trust-broker", Some("true".to_owned()));
        }
        Key::Kept(_) | Key::New { .. } | Key::Missing { .. } => {
            file.set("cluster-key-file", Some(quoted(CLUSTER_KEY)))
        }
    }

    file.part("The name of this node: a different one on each machine.");
    file.set("id", text(&layer.id));
    file.part("This node's data directory. Never copy it to another machine.");
    file.set("data-dir", path(&layer.data_dir)?);
    match layer.expect {
        _ if layer.join == Some(true) => {
            file.part(super::ABOUT_JOIN);
            file.set("join", Some("true".to_owned()));
        }
        _ if layer.auto == Some(true) => {
            file.part("Joins the existing cluster, or forms one. If two machines may first start without reaching each other, name the voters instead, the same list on each.");
            file.set("auto", Some("true".to_owned()));
            file.about("On every machine but the first, so that it forms none:");
            file.set_or_show("join", None, "true");
            file.set_or_show("voters", None, "[\"gw-1\", \"gw-2\", \"gw-3\"]");
        }
        Some(expect) => {
            file.part("This many nodes form the cluster; the same number on each.");
            file.set("expect", Some(expect.to_string()));
        }
        None => {
            file.part("The nodes that form the cluster, the same list on each; any other joins as an observer.");
            file.set_or_show(
                "voters",
                listed(layer.voters()),
                "[\"gw-1\", \"gw-2\", \"gw-3\"]",
            );
        }
    }
    file.part("The voter with the lowest metric is preferred as leader.");
    file.set_or_show(
        "metric",
        layer.metric.map(|metric| format!("{metric:?}")),
        "10",
    );
    file.part(
        "How long a service may be down after its machine vanishes; the same on all machines.",
    );
    let failover = layer.failover.map(|span| quoted(&span.to_string()));
    file.set_or_show("failover", failover, "\"10s\"");
    file.part(
        "For two machines without a third: the broker decides which goes on, if it is one process.",
    );
    file.set_or_show("tiebreaker", text(&layer.tiebreaker), "\"broker\"");
    file.about("Or a command that switches the other machine off.");
    file.set_or_show(
        "fence",
        text(&layer.fence),
        "\"/usr/share/mqraft/fence/shelly.sh 192.0.2.12\"",
    );
    file.part(&format!("This {}.", offers::DIRECT));
    file.set_or_show("direct", text(&layer.direct), &quoted(offers::ADDRESS));
    file.part(&format!("This {}.", offers::TAKE_OVER));
    let take_over = layer.take_over_after.map(|span| quoted(&span.to_string()));
    file.set_or_show("take-over-after", take_over, &quoted(offers::TIME));
    file.set(
        "timeout",
        layer.timeout.map(|span| quoted(&span.to_string())),
    );
    Ok(file.text)
}

/// A TOML file as it is written.
#[derive(Default)]
struct Lines {
    text: String,
}

impl Lines {
    fn about(&mut self, comment: &str) {
        self.text += &format!("# {comment}\n");
    }

    fn part(&mut self, comment: &str) {
        self.text += "\n";
        self.about(comment);
    }

    fn set(&mut self, name: &str, value: Option<String>) {
        if let Some(value) = value {
            self.text += &format!("{name} = {value}\n");
        }
    }

    /// Without a value, writes an example as a comment.
    fn set_or_show(&mut self, name: &str, value: Option<String>, example: &str) {
        match value {
            Some(_) => self.set(name, value),
            None => self.text += &format!("#{name} = {example}\n"),
        }
    }
}

/// A TOML string: one of JSON is one.
pub(super) fn quoted(text: &str) -> String {
    json!(text).to_string()
}

fn listed(texts: &[String]) -> Option<String> {
    let all: Vec<String> = texts.iter().map(|text| quoted(text)).collect();
    match &all[..] {
        [] => None,
        [one] => Some(one.clone()),
        all => Some(format!("[{}]", all.join(", "))),
    }
}

/// Flags are relative to where one is, the file's paths to the file.
fn absolute(path: &Path) -> Result<String, Failure> {
    let path = std::path::absolute(path).map_err(cannot("find", path))?;
    match path.to_str() {
        Some(path) => Ok(quoted(path)),
        None => Err(Failure::usage(format!(
            "{} is not UTF-8 text",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_read_as_they_were_written() {
        for text in ["plain", "a \"b\" \\ c", "tab\tand \u{fc}mlaut"] {
            let read: toml::Table = toml::from_str(&format!("x = {}", quoted(text))).unwrap();
            assert_eq!(read["x"].as_str(), Some(text));
        }
    }
}
