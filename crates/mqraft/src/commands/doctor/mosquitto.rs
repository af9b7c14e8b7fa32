//! `mqraft doctor --print-acl mosquitto`: an access list and a configuration for a cluster.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use daemon::exit::{Exit, Failure};
use daemon::settings::Layer;
use doctor::{Access, Right};
use serde_json::json;

use super::args::DoctorArgs;
use super::node::rights;
use super::sections::{self, User};
use crate::output::{self, Format};

const ACL: &str = "mqraft.acl";
const CONFIGURATION: &str = "mosquitto.conf";

/// The listener that stands beside one for WebSockets.
const BESIDE_WEBSOCKET: &str = "listener 1883 127.0.0.1";

/// The directory that the configuration refers to if no directory is named.
const USUAL_DIR: &str = "/etc/mosquitto";

/// The comment in the list of a configuration with services.
const SERVICES_NOTE: &str = "\
# Services go through their node. A witness with services needs --client as well. So does a node whose programs
# call mqraft, or whose services are to hand over at once, with their last files, if its process is killed.
";

pub(super) fn print(mut layer: Layer, print: DoctorArgs, format: Format) -> Result<(), Failure> {
    let listener = Listener::of(&layer)?;
    let dir = match &print.dir {
        None => PathBuf::from(USUAL_DIR),
        Some(dir) => std::path::absolute(dir).map_err(|error| cannot_write(dir, &error))?,
    };
    let configuration = configuration(&listener, &dir);
    let (dir, acl) = (print.dir.clone(), acl(&mut layer, print)?);
    let Some(dir) = dir else {
        output::answer(
            format,
            || format!("# {ACL}\n{acl}\n# {CONFIGURATION}\n{configuration}"),
            || json!({ ACL: acl, CONFIGURATION: configuration }),
        )?;
        return Ok(());
    };
    std::fs::create_dir_all(&dir).map_err(|error| cannot_write(&dir, &error))?;
    let mut written = Vec::new();
    // A broker's own configuration may be all that there is of it, and is used when it is started next.
    let there = dir.join(CONFIGURATION);
    let is_other = std::fs::read(&there).is_ok_and(|text| text != configuration.as_bytes());
    let name = match is_other {
        true => format!("{CONFIGURATION}.new"),
        false => CONFIGURATION.to_owned(),
    };
    // The access list may have been edited since it was written.
    let (list, old) = (dir.join(ACL), dir.join(format!("{ACL}.old")));
    if std::fs::read(&list).is_ok_and(|text| text != acl.as_bytes()) {
        std::fs::copy(&list, &old).map_err(|error| cannot_write(&old, &error))?;
        written.push(old.display().to_string());
    }
    for (name, text) in [(ACL, acl), (&name, configuration)] {
        let path = dir.join(name);
        std::fs::write(&path, text).map_err(|error| cannot_write(&path, &error))?;
        written.push(path.display().to_string());
    }
    output::answer(
        format,
        || {
            let kept = match is_other {
                true => format!(": {} exists already, and was not changed", there.display()),
                false => String::new(),
            };
            format!("wrote {}{kept}", written.join(" and "))
        },
        || json!({ "written": written }),
    )?;
    Ok(())
}

fn cannot_write(path: &Path, error: &std::io::Error) -> Failure {
    let text = format!("cannot write {}: {error}", path.display());
    Failure::new(Exit::Disk, text)
}

/// How clients come in, as the broker's URL says it: by TLS unless it says otherwise.
struct Listener {
    port: u16,
    /// The address it is bound to; `None`: all of the machine's.
    bind: Option<IpAddr>,
    tls: bool,
    websocket: bool,
}

impl Listener {
    fn of(layer: &Layer) -> Result<Listener, Failure> {
        let Some(url) = layer.brokers().first() else {
            return Ok(Listener {
                port: 8883,
                bind: None,
                tls: true,
                websocket: false,
            });
        };
        // A URL that the library accepts has one of four schemes.
        raft_over_mqtt::Mqtt::new(url)?;
        let (scheme, rest) = url.split_once("://").unwrap_or(("mqtt", url));
        let authority = rest.split('/').next().unwrap_or_default();
        let host = authority.rsplit('@').next().unwrap_or_default();
        let (host, port) = match host.strip_prefix('[').and_then(|v6| v6.split_once(']')) {
            Some((address, behind)) => (address, behind.strip_prefix(':')),
            None => match host.split_once(':') {
                Some((name, port)) => (name, Some(port)),
                None => (host, None),
            },
        };
        let (tls, websocket) = (matches!(scheme, "mqtts" | "wss"), scheme.starts_with("ws"));
        let usual = match (websocket, tls) {
            (false, false) => 1883,
            (false, true) => 8883,
            (true, false) => 80,
            (true, true) => 443,
        };
        Ok(Listener {
            port: port.and_then(|port| port.parse().ok()).unwrap_or(usual),
            bind: loopback(host),
            tls,
            websocket,
        })
    }
}

/// The loopback address of a broker on this machine, to which its listener is bound.
fn loopback(host: &str) -> Option<IpAddr> {
    if host.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    host.parse().ok().filter(IpAddr::is_loopback)
}

fn acl(layer: &mut Layer, print: DoctorArgs) -> Result<String, Failure> {
    let rights = rights(layer)?;
    let mut nodes = layer.voters().to_vec();
    // Where any node may join, that of this machine's configuration is one of many.
    let joins = layer.is_auto() || layer.expect.is_some();
    nodes.extend(layer.id.take().filter(|_| !joins));
    nodes.extend(print.observer);
    let mut users = Users::default();
    for node in &nodes {
        users.add(node, "a node", rights.node(node)?)?;
    }
    let (mut of_nodes, mut notes) = (Vec::new(), String::new());
    for section in &layer.services {
        let needed = sections::rights(section, &rights)?;
        match sections::user(section) {
            User::Node => of_nodes.extend(needed),
            User::Named(name) => users.add(name, "a service", needed)?,
            User::OfCertificate => {
                let name = section.name.escape_debug();
                let _ = writeln!(
                    notes,
                    "# [service.{name}] has a certificate of its own: give its common name to --client."
                );
            }
        }
    }
    for node in &nodes {
        users.add(node, "a node", of_nodes.clone())?;
    }
    for client in &print.client {
        users.add(client, "a client of the cluster", rights.client())?;
    }
    for reader in &print.reader {
        users.add(reader, "who leads, who is there", rights.reader())?;
    }
    for asker in &print.asker {
        users.add(asker, "requests under this name", rights.asker(asker)?)?;
    }
    let root = rights.root();
    let mut text = format!(
        "# Who may do what below {root}. Everything else there is forbidden.\n\
         # The user of a node is the node's name; no node can publish as another.\n"
    );
    if !layer.services.is_empty() {
        text += SERVICES_NOTE;
        text += &notes;
    }
    if joins || !users.has_nodes {
        text += "#\n# Any node may join: every user of this broker is a node of its name.\n";
        for right in rights.any_node("%u").into_iter().chain(of_nodes) {
            let _ = writeln!(text, "pattern {}", line(&right));
        }
    }
    for (name, what, rights) in users.list {
        let _ = writeln!(text, "\n# {}\nuser {name}", what.join("; "));
        for right in rights {
            let _ = writeln!(text, "topic {}", line(&right));
        }
    }
    Ok(text)
}

/// In the order in which they were named; one that is named twice has both rights.
#[derive(Default)]
struct Users {
    list: Vec<(String, Vec<&'static str>, Vec<Right>)>,
    has_nodes: bool,
}

impl Users {
    fn add(&mut self, name: &str, what: &'static str, rights: Vec<Right>) -> Result<(), Failure> {
        if name.is_empty() || name.contains(char::is_control) || name.trim() != name {
            return Err(Failure::usage(format!(
                "user {name:?}: an access list cannot name it"
            )));
        }
        self.has_nodes |= what == "a node";
        let at = match self.list.iter().position(|(known, ..)| known == name) {
            Some(at) => at,
            None => {
                self.list.push((name.to_owned(), Vec::new(), Vec::new()));
                self.list.len() - 1
            }
        };
        let (_, whats, all) = &mut self.list[at];
        if !whats.contains(&what) {
            whats.push(what);
        }
        for right in rights {
            if !all.contains(&right) {
                all.push(right);
            }
        }
        Ok(())
    }
}

fn line(right: &Right) -> String {
    let access = match right.access {
        Access::Read => "read",
        Access::Write => "write",
        Access::ReadWrite => "readwrite",
    };
    format!("{access} {}", right.filter)
}

fn configuration(listener: &Listener, dir: &Path) -> String {
    let dir = dir.display();
    let mut text = String::new();
    if listener.websocket {
        let _ = write!(
            text,
            "# Mosquitto 2.0 does not start with a WebSocket listener alone.\n\
             {BESIDE_WEBSOCKET}\n\n"
        );
    }
    let bind = listener.bind.map(|address| format!(" {address}"));
    let bind = bind.unwrap_or_default();
    let _ = writeln!(text, "listener {}{bind}", listener.port);
    if listener.websocket {
        text += "# Mosquitto 2.0 sends 4 KiB in 100 ms by WebSocket: prefer a listener without.\n\
                 protocol websockets\n";
    }
    if listener.tls {
        let _ = write!(
            text,
            "cafile {dir}/ca.pem\n\
             certfile {dir}/server.pem\n\
             keyfile {dir}/server.key.pem\n\
             # The certificate identifies a client: the common name is the user, and a node's user is its name.\n\
             require_certificate true\n\
             use_identity_as_username true\n"
        );
    } else {
        let _ = write!(
            text,
            "# mosquitto_passwd {dir}/mqraft.passwords NAME, for each user of the access list; -c before the file makes it\n\
             password_file {dir}/mqraft.passwords\n"
        );
    }
    let _ = write!(
        text,
        "allow_anonymous false\n\
         acl_file {dir}/{ACL}\n\
         \n\
         # Otherwise the broker holds small packets back until the one before is acknowledged: 40 ms.\n\
         set_tcp_nodelay true\n\
         \n\
         # The longest backlog of a consumer. The broker drops further messages.\n\
         max_queued_messages 100000\n\
         # Also keeps messages that were published with QoS 0 for a consumer.\n\
         upgrade_outgoing_qos true\n\
         # How many messages a client with MQTT 3.1.1 gets ahead of its acknowledgements.\n\
         max_inflight_messages 256\n\
         \n\
         # Keeps the messages of consumers across a restart, and needs a writable persistence_location.\n\
         # Leave autosave_on_changes off, since the broker stalls while it writes.\n\
         persistence true\n"
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_what_the_url_says() {
        let table = [
            ("mqtt://b", "1883", false, false),
            ("mqtts://b", "8883", true, false),
            ("mqtts://u:p%40@b:9000", "9000", true, false),
            ("ws://b:8080/mqtt", "8080", false, true),
            ("wss://[::1]:444/mqtt", "444 ::1", true, true),
            ("mqtt://[::1]", "1883 ::1", false, false),
            ("mqtt://127.0.0.1", "1883 127.0.0.1", false, false),
            ("mqtts://u@LocalHost:8884", "8884 127.0.0.1", true, false),
            ("ws://127.0.0.2:80/mqtt", "80 127.0.0.2", false, true),
            ("mqtt://localhost.example", "1883", false, false),
            ("mqtt://[fe80::1]:1884", "1884", false, false),
        ];
        for (url, line, tls, websocket) in table {
            let layer = Layer {
                broker: Some(vec![url.to_owned()]),
                ..Layer::default()
            };
            let listener = Listener::of(&layer).unwrap();
            assert_eq!(
                (listener.tls, listener.websocket),
                (tls, websocket),
                "{url}"
            );
            let text = configuration(&listener, Path::new("/etc/mosquitto"));
            assert!(
                text.contains(&format!("listener {line}\n")),
                "{url}: {text}"
            );
        }
        assert!(Listener::of(&Layer::default()).unwrap().tls);
    }

    #[test]
    fn a_user_cannot_bring_lines_of_its_own() {
        for name in ["", "a\ntopic readwrite #", " a"] {
            let added = Users::default().add(name, "a node", Vec::new());
            assert!(added.is_err(), "{name:?}");
        }
    }
}
