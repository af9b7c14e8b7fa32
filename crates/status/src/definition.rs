//! A service's settings in a form that machines can compare without showing them.
//!
//! Each value is published as a digest of two bytes. That is enough to notice a difference, and too little to reveal
//! a long password. Whatever differs by nature is left out first: paths, interfaces and the machine's name.

use std::collections::BTreeMap;

use replica::{hex, sha256};
use serde::{Deserialize, Serialize};

/// The keys that say what runs.
const PROGRAM_KEYS: [&str; 4] = ["command", "unit", "container", "on-promote"];

/// The keys in which a machine usually names its own IP address.
const CHECK_KEYS: [&str; 2] = ["check", "requires"];

/// How the names of network interfaces begin.
const INTERFACES: [&str; 10] = [
    "lan", "wan", "eth", "en", "wl", "ww", "br", "bond", "vlan", "usb",
];

/// The digests of each key: of its value as it is, without the machine's name, and without directories. One must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition(BTreeMap<String, Vec<String>>);

impl Definition {
    /// Sets a key to the values that it has on this machine, in any order. Only keys that both machines have set are
    /// compared, so a key without a value is set too.
    pub fn set(&mut self, key: &str, values: &[String], machine: &str) {
        let digest = |form: &dyn Fn(&str) -> String| {
            let mut values: Vec<String> = values
                .iter()
                .map(|value| common_part(key, &form(value)))
                .collect();
            values.sort();
            hex(&sha256(format!("{key}\n{}\n{}", values.len(), values.join("\n")).as_bytes())[..2])
        };
        let mut digests = vec![
            digest(&str::to_owned),
            digest(&|value| without_name(value, machine)),
            digest(&without_directories),
        ];
        digests.sort();
        digests.dedup();
        self.0.insert(key.to_owned(), digests);
    }

    /// The keys in which the two differ.
    pub fn differences<'a>(&'a self, other: &Definition) -> Vec<&'a str> {
        let differs = |key: &String, ours: &[String]| {
            other
                .0
                .get(key)
                .is_some_and(|theirs| !ours.iter().any(|it| theirs.contains(it)))
        };
        let different = self.0.iter().filter(|(key, ours)| differs(key, ours));
        different.map(|(key, _)| key.as_str()).collect()
    }

    /// Whether the two may well run the same program.
    pub fn has_same_program(&self, other: &Definition) -> bool {
        !self
            .differences(other)
            .iter()
            .any(|key| PROGRAM_KEYS.contains(key))
    }
}

/// Lets `/usr/bin/python3` equal `python3`.
fn without_directories(value: &str) -> String {
    let words = value
        .split_whitespace()
        .map(|word| match word.rsplit_once('/') {
            Some((_, name)) if word.starts_with(['/', '.']) => name,
            _ => word,
        });
    words.collect::<Vec<_>>().join(" ")
}

fn without_name(value: &str, name: &str) -> String {
    let mut rest = value.to_owned();
    for (at, _) in value.rmatch_indices(name) {
        let end = at + name.len();
        if !value[..at].ends_with(char::is_alphanumeric)
            && !value[end..].starts_with(char::is_alphanumeric)
        {
            rest.replace_range(at..end, "$MQRAFT_NODE");
        }
    }
    rest
}

/// The words of a value, with a mark in place of each that may differ between machines.
fn common_part(key: &str, value: &str) -> String {
    let words = value.split(|letter: char| letter.is_whitespace() || "'\"=;,<>".contains(letter));
    let common = words.filter(|word| !word.is_empty()).map(|word| {
        let is_path = ["/", "./", "../", "~"]
            .iter()
            .any(|start| word.starts_with(start));
        let is_interface = INTERFACES.iter().any(|start| word.starts_with(start))
            && word.contains(|letter: char| letter.is_ascii_digit())
            && !["unit", "container"].contains(&key);
        match word {
            _ if is_path || is_interface => "*".to_owned(),
            _ if CHECK_KEYS.contains(&key) => without_addresses(word),
            _ => word.to_owned(),
        }
    });
    common.collect::<Vec<_>>().join(" ")
}

fn without_addresses(word: &str) -> String {
    let is_address =
        |part: &&str| *part == "localhost" || part.parse::<core::net::IpAddr>().is_ok();
    let parts = word.split(['[', ']']).filter(|part| !is_address(part));
    let parts = parts.flat_map(|part| part.split([':', '/', '@']));
    parts.filter(|part| !is_address(part)).collect()
}

#[test]
fn only_differences_that_matter_are_named() {
    for (key, first, second, differs) in [
        (
            "command",
            "/opt/a/run --port=/dev/ttyUSB0 >/a.log",
            "./run  --port=/dev/ttyACM1 > /b.log",
            false,
        ),
        (
            "command",
            "run --id gw-1 -i eth0",
            "run --id gw-2 -i enp3s0",
            false,
        ),
        (
            "command",
            "run --peers gw-1,gw-2",
            "run --peers gw-1,gw-2",
            false,
        ),
        ("command", "run --password old", "run --password new", true),
        (
            "command",
            "run --plc 192.0.2.5",
            "run --plc 192.0.2.6",
            true,
        ),
        ("command", "run -t plant/a", "run -t plant/b", true),
        (
            "check",
            "http://192.0.2.11:80/up",
            "http://[2001:db8::1]:80/up",
            false,
        ),
        (
            "check",
            "http://localhost:80/up",
            "http://localhost:81/up",
            true,
        ),
        (
            "command",
            "python3 /opt/a.py",
            "/usr/bin/python3 a.py",
            false,
        ),
        ("address", "192.0.2.7/24", "192.0.2.7/16", true),
        ("unit", "broker1.service", "broker2.service", true),
    ] {
        let [ours, theirs] = [(first, "gw-1"), (second, "gw-2")].map(|(value, machine)| {
            let mut definition = Definition::default();
            definition.set(key, &[value.to_owned()], machine);
            definition
        });
        assert_eq!(ours.differences(&theirs) == [key], differs, "{first}");
    }
}
