//! The invitation: all that a further machine needs to join a cluster, as text that can be pasted.
//!
//! ```text
//! -----BEGIN MQRAFT INVITATION-----
//! base32 of: version (1 byte), JSON of `Invitation`, CRC-32 of both (4 bytes, big-endian)
//! -----END MQRAFT INVITATION-----
//! ```
//!
//! Only letters and digits count, in either case, so the text survives the line breaks, indentation and quotation marks
//! of mail and chat.
//!
//! An invitation is untrusted input to a command that runs as root. The fields of [`Invitation`] are the only settings
//! that it can carry, and none of them is a command or a path. Errors never repeat its content, which is secret.

use std::io::{self, BufRead};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daemon::exit::Failure;
use daemon::settings::{Layer, read_key_file};
use data_encoding::BASE32_NOPAD;
use raft_over_mqtt::__private::input;
use raft_over_mqtt::KeyFile;
use serde::{Deserialize, Serialize};

use crate::commands::init::{shared_brokers, shared_proxy};

const BEGIN: &str = "-----BEGIN MQRAFT INVITATION-----";
const END: &str = "-----END MQRAFT INVITATION-----";
const VERSION: u8 = 1;
const LINE_LENGTH: usize = 72;

/// The most input that is read. It leaves room for a bundle of all public certificate authorities.
const MAX_INPUT: u64 = 4 << 20;

const BEGIN_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";
const END_CERTIFICATE: &str = "-----END CERTIFICATE-----";

/// The settings that all machines of a cluster share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Invitation {
    broker: Vec<String>,
    cluster: String,
    key: Key,
    /// The certificates of the broker's authority, each as DER in base64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ca: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mqtt_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alpn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    voters: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expect: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failover: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    direct: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tiebreaker: Option<Tiebreaker>,
    #[serde(skip_serializing_if = "Option::is_none")]
    take_over_after: Option<String>,
    /// How the inviting machine logs in to the broker. It only serves to explain a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) login: Option<Login>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Key {
    /// The text of the key file, without comments.
    File(String),
    Insecure,
    TrustBroker,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Tiebreaker {
    Broker,
    /// Each machine has a fence command of its own, which no invitation holds.
    Fence,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Login {
    /// The CRC-32 of the user name, since some brokers take a secret token for the name.
    User(u32),
    Certificate,
}

impl Invitation {
    /// The invitation to the cluster that these settings name. Reads the files of the key and the authority.
    pub(super) fn of(layer: &Layer) -> Result<Invitation, Failure> {
        let ca = layer.ca.as_deref().map(input::read_pem).transpose();
        let ca = ca.map_err(|error| Failure::usage(format!("the broker's authority: {error}")))?;
        let direct = layer
            .direct
            .as_deref()
            .and_then(|it| it.trim().parse().ok());
        Ok(Invitation {
            broker: shared_brokers(layer),
            cluster: layer.cluster().to_owned(),
            key: Key::of(layer)?,
            ca: certificates(&ca.unwrap_or_default()),
            prefix: layer.prefix.clone(),
            mqtt_version: layer.mqtt_version.map(|version| version.to_string()),
            alpn: layer.alpn.clone(),
            proxy: shared_proxy(layer),
            voters: layer.voters.clone(),
            expect: layer.expect,
            failover: layer.failover.map(|span| span.to_string()),
            direct: direct.map(on_any_machine),
            tiebreaker: match layer.fence {
                Some(_) => Some(Tiebreaker::Fence),
                None => layer.is_broker_tiebreaker().then_some(Tiebreaker::Broker),
            },
            take_over_after: layer.take_over_after.map(|span| span.to_string()),
            login: Login::of(layer),
        })
    }

    /// The settings of a machine that joins, without the authority. The key is in `cluster_key`.
    pub(crate) fn settings(&self) -> Result<Layer, Failure> {
        let has_list = self.voters.is_some() || self.expect.is_some();
        Ok(Layer {
            broker: Some(self.broker.clone()),
            broker_from: Some("the invitation's broker".to_owned()),
            cluster: Some(self.cluster.clone()),
            cluster_key: match &self.key {
                Key::File(text) => Some(key_text(&KeyFile::parse(text).map_err(|_| invalid())?)),
                Key::Insecure | Key::TrustBroker => None,
            },
            insecure: (self.key == Key::Insecure).then_some(true),
            trust_broker: (self.key == Key::TrustBroker).then_some(true),
            prefix: self.prefix.clone(),
            mqtt_version: parsed(&self.mqtt_version)?,
            alpn: self.alpn.clone(),
            proxy: self.proxy.clone(),
            voters: self.voters.clone(),
            expect: self.expect,
            join: (!has_list).then_some(true),
            failover: parsed(&self.failover)?,
            direct: self.direct.map(|it| on_any_machine(it).to_string()),
            tiebreaker: (self.tiebreaker == Some(Tiebreaker::Broker)).then(|| "broker".to_owned()),
            take_over_after: parsed(&self.take_over_after)?,
            ..Layer::default()
        })
    }

    /// The broker's authority as PEM, which holds certificates and nothing else.
    pub(crate) fn authority(&self) -> Result<Option<String>, Failure> {
        let mut pem = String::new();
        for certificate in &self.ca {
            STANDARD.decode(certificate).map_err(|_| invalid())?;
            pem += &format!(
                "{BEGIN_CERTIFICATE}\n{}{END_CERTIFICATE}\n",
                lines(certificate, 64)
            );
        }
        Ok(Some(pem).filter(|pem| !pem.is_empty()))
    }

    /// Whether both lead to the same cluster.
    pub(super) fn is_same_cluster(&self, other: &Invitation) -> bool {
        (&self.cluster, &self.prefix, &self.key) == (&other.cluster, &other.prefix, &other.key)
    }

    pub(crate) fn to_text(&self) -> String {
        armor(
            VERSION,
            &serde_json::to_vec(self).expect("an invitation is plain data"),
        )
    }

    /// Reads up to the last line of an invitation, or to the end of the input.
    pub(crate) fn read(input: impl BufRead) -> Result<Invitation, Failure> {
        let (begin, end) = (letters(BEGIN.as_bytes()), letters(END.as_bytes()));
        let (mut input, mut text) = (input.take(MAX_INPUT), String::new());
        let unreadable =
            |error: io::Error| Failure::usage(format!("cannot read the invitation: {error}"));
        loop {
            let mut line = Vec::new();
            if input.read_until(b'\n', &mut line).map_err(unreadable)? == 0 {
                break;
            }
            // The last line may have been wrapped too.
            let from = text.len().saturating_sub(end.len());
            text += &letters(without_escapes(&line).as_bytes());
            if let Some(at) = text[from..].find(&end) {
                text.truncate(from + at);
                break;
            }
        }
        Invitation::decode(text.rsplit(&begin).next().unwrap_or_default())
    }

    fn decode(body: &str) -> Result<Invitation, Failure> {
        if body.is_empty() {
            return Err(Failure::usage(
                "no invitation was given: `mqraft invite` prints one on a machine of the cluster",
            ));
        }
        let bytes = BASE32_NOPAD.decode(body.as_bytes()).unwrap_or_default();
        let content = bytes.split_last_chunk().and_then(|(content, checksum)| {
            (crc32fast::hash(content) == u32::from_be_bytes(*checksum)).then_some(content)
        });
        match content {
            Some([VERSION, json @ ..]) => serde_json::from_slice(json).map_err(|_| invalid()),
            Some([_, ..]) => Err(invalid()),
            _ => Err(Failure::usage(
                "the invitation is damaged or incomplete, since its checksum does not match: copy all of it again, from BEGIN to END, as `mqraft invite` prints it",
            )),
        }
    }
}

impl Key {
    fn of(layer: &Layer) -> Result<Key, Failure> {
        let file = match (&layer.cluster_key, &layer.cluster_key_file) {
            _ if layer.insecure == Some(true) => return Ok(Key::Insecure),
            _ if layer.trust_broker == Some(true) => return Ok(Key::TrustBroker),
            (Some(text), _) => KeyFile::parse(text)
                .map_err(|error| Failure::usage(format!("the cluster key: {error}")))?,
            (None, Some(path)) => read_key_file(path)?,
            (None, None) => {
                return Err(Failure::usage(
                    "the configuration names no cluster key: set `cluster-key-file`",
                ));
            }
        };
        Ok(Key::File(key_text(&file)))
    }
}

impl Login {
    pub(super) fn of(layer: &Layer) -> Option<Login> {
        let in_url = |url: &String| {
            let (login, _) = url.split_once("://")?.1.rsplit_once('@')?;
            Some(login.split(':').next()?.to_owned())
        };
        let user = layer.username.clone();
        let user = user.or_else(|| layer.brokers().iter().find_map(in_url));
        match layer.cert {
            Some(_) => Some(Login::Certificate),
            None => user.map(|name| Login::User(crc32fast::hash(name.as_bytes()))),
        }
    }
}

/// The text of an invitation with this content.
pub(crate) fn armor(version: u8, json: &[u8]) -> String {
    let mut bytes = [&[version], json].concat();
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    format!(
        "{BEGIN}\n{}{END}",
        lines(&BASE32_NOPAD.encode(&bytes), LINE_LENGTH)
    )
}

fn invalid() -> Failure {
    Failure::usage(
        "the invitation holds something that this version of mqraft does not accept: install the same version on all machines, and run `mqraft invite` again",
    )
}

fn parsed<T: std::str::FromStr>(text: &Option<String>) -> Result<Option<T>, Failure> {
    let parsed = text.as_deref().map(str::parse).transpose();
    parsed.map_err(|_| invalid())
}

fn key_text(file: &KeyFile) -> String {
    let text = file.to_text();
    Vec::from_iter(text.lines().filter(|line| !line.starts_with('#'))).join("\n")
}

/// Replaces an address that only one machine has by all addresses.
fn on_any_machine(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        ip if ip.is_loopback() => ip,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(ip, address.port())
}

/// The certificates of a PEM file, which may also hold a private key.
fn certificates(pem: &str) -> Vec<String> {
    let sections = pem.split(BEGIN_CERTIFICATE).skip(1);
    let bodies = sections.filter_map(|section| section.split_once(END_CERTIFICATE));
    bodies
        .map(|(body, _)| body.split_whitespace().collect())
        .collect()
}

/// Removes white space that JSON, HTML or a URL spells with letters and digits, and the zero bytes of UTF-16.
fn without_escapes(line: &[u8]) -> String {
    let escapes = "\0 \\n \\r \\t \\u000a \\u000d %0a %0d %20 &#10; &#13; &#xa; &nbsp; &gt; <br";
    let line = String::from_utf8_lossy(line).to_ascii_lowercase();
    escapes
        .split(' ')
        .fold(line, |line, escape| line.replace(escape, ""))
}

/// The letters and digits, in upper case.
fn letters(text: &[u8]) -> String {
    let kept = text.iter().filter(|byte| byte.is_ascii_alphanumeric());
    kept.map(|byte| char::from(byte.to_ascii_uppercase()))
        .collect()
}

/// Breaks ASCII text into lines, each with its end.
fn lines(text: &str, length: usize) -> String {
    let lines = text.as_bytes().chunks(length);
    lines
        .map(|line| String::from_utf8_lossy(line).into_owned() + "\n")
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(toml: &str) -> Layer {
        Layer {
            cluster_key: Some(format!("# a comment\nmqraft-key-1:{}", "5a".repeat(32))),
            ..Layer::from_toml(toml).unwrap()
        }
    }

    fn example() -> Invitation {
        let toml = "broker = 'mqtts://broker.example'\nfailover = '3s'\ntiebreaker = 'broker'";
        Invitation::of(&settings(toml)).unwrap()
    }

    fn read(text: &str) -> Result<Invitation, String> {
        Invitation::read(text.as_bytes()).map_err(|failure| failure.message)
    }

    #[test]
    fn mail_and_chat_do_no_harm() {
        let text = example().to_text();
        let one_line = text.replace('\n', " ");
        for pasted in [
            format!("Hello,\n\nhere it is:\n{text}\n\nRegards"),
            format!("> > {}", text.replace('\n', "  \r\n> > ")),
            format!("```\n{}\n```", text.replace('\n', "\n\n\u{a0}\u{200b}")),
            text.replace("--", "\u{2014}").to_lowercase(),
            lines(&one_line, 17).replace('\n', "=\n"),
            text.replace(BEGIN, "").replace(END, ""),
            // A first attempt at pasting was cut short.
            format!("{}\n{text}", &text[..80]),
            one_line,
            json!({ "invitation": text }).to_string(),
            json!({ "stdout": json!(text.replace('\n', "\r\n")).to_string() }).to_string(),
            text.replace('\n', "<br/>"),
            text.replace('\n', "%0A").replace(' ', "%20"),
        ] {
            assert_eq!(read(&pasted), Ok(example()), "{pasted}");
        }
    }

    #[test]
    fn each_wrong_or_missing_character_is_noticed() {
        let text = example().to_text();
        let body = BEGIN.len()..text.len() - END.len();
        for at in body.filter(|at| text.as_bytes()[*at] != b'\n') {
            let (before, after) = (&text[..at], &text[at + 1..]);
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            for damaged in [
                format!("{before}{other}{after}"),
                format!("{before}{after}"),
            ] {
                assert!(read(&damaged).unwrap_err().contains("checksum"), "{at}");
            }
        }
        assert!(read(" \n").unwrap_err().contains("no invitation"));
    }

    #[test]
    fn commands_paths_and_later_versions_are_refused() {
        let with = |name: &str, value| {
            let mut json = json!(example());
            json[name] = value;
            let invitation = read(&armor(VERSION, json.to_string().as_bytes()))?;
            let usable = invitation.settings().and(invitation.authority());
            usable.map_err(|failure| failure.message)
        };
        assert_eq!(with("prefix", json!("plant")), Ok(None));
        for (name, value) in [
            ("fence", json!("reboot")),
            ("service", json!({ "a": { "command": "reboot" } })),
            ("data_dir", json!("/etc")),
            ("password_file", json!("/etc/shadow")),
            ("ca", json!(["/etc/ssl/ca.pem"])),
            ("key", json!({ "file": "/etc/shadow" })),
            ("tiebreaker", json!({ "fence": "reboot" })),
        ] {
            assert_eq!(with(name, value), Err(invalid().message), "{name}");
        }
        let later = armor(VERSION + 1, json!(example()).to_string().as_bytes());
        assert_eq!(read(&later), Err(invalid().message));
    }

    #[test]
    fn what_belongs_to_one_machine_stays_there() {
        let mut layer = settings(
            "broker = 'wss://ann:hunter2@broker.example/mqtt?signature=hunter2'\n\
             proxy = 'http://bob:hunter2@proxy.example:3128'\n\
             fence = 'switch-off hunter2'\ndirect = '192.0.2.1:7000'\nid = 'hunter2'\n\
             [service.a]\ncommand = 'hunter2'",
        );
        let key = "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----";
        let certificate = format!("{BEGIN_CERTIFICATE}\nAAAA\n{END_CERTIFICATE}\n");
        layer.ca = Some(format!("{key}\n{certificate}").into());
        let invitation = Invitation::of(&layer).unwrap();
        let json = json!(invitation).to_string();
        assert!(
            !json.contains("hunter2") && !json.contains("comment"),
            "{json}"
        );
        assert_eq!(invitation.authority().unwrap(), Some(certificate));
        assert_eq!(invitation.login, Some(Login::User(crc32fast::hash(b"ann"))));
        let joins = invitation.settings().unwrap();
        assert_eq!(joins.direct.as_deref(), Some("0.0.0.0:7000"));
        assert_eq!((joins.join, joins.fence), (Some(true), None));
    }
}
