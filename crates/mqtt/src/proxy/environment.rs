//! The proxy that the usual variables name for a broker.

use std::net::IpAddr;

use super::ProxyUrl;
use crate::input;
use crate::url::{BrokerUrl, Scheme};

/// The first that is set counts. The first two are for `ws://` alone, the one scheme that is plain HTTP.
const VARIABLES: [&str; 6] = [
    "http_proxy",
    "HTTP_PROXY",
    "https_proxy",
    "HTTPS_PROXY",
    "all_proxy",
    "ALL_PROXY",
];
const EXCEPTIONS: [&str; 2] = ["no_proxy", "NO_PROXY"];

/// How a broker is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// With the reason, if a variable names a proxy that is not used.
    Direct(Option<String>),
    /// With the variable that names the proxy, if one does.
    Through(ProxyUrl, Option<&'static str>),
}

/// The way to `broker` by the variables that `read` gives. One that cannot be used is no error: it may be meant for
/// other programs.
pub(crate) fn of_environment(broker: &BrokerUrl, read: impl Fn(&str) -> Option<String>) -> Way {
    let first = |names: &[&'static str]| {
        names.iter().find_map(|name| {
            let value = input::value(&read(name)?).to_owned();
            (!value.is_empty()).then_some((*name, value))
        })
    };
    let names = match broker.scheme() {
        Scheme::Ws => &VARIABLES[..],
        _ => &VARIABLES[2..],
    };
    let Some((variable, url)) = first(names) else {
        return Way::Direct(None);
    };
    let excepts = |(_, list): &(_, String)| {
        let entries = input::words(list);
        entries.iter().any(|entry| is_excepted(broker, entry))
    };
    let why = match (first(&EXCEPTIONS).filter(excepts), url.parse()) {
        _ if broker.is_loopback() => "the broker is on this machine".to_owned(),
        (Some((exceptions, _)), _) => format!("{exceptions} covers the broker"),
        (None, Err(error)) => format!("{error}"),
        (None, Ok(url)) => return Way::Through(url, Some(variable)),
    };
    Way::Direct(Some(format!("the proxy in {variable} is not used: {why}")))
}

/// An entry is `*`, a domain with all names below it, an address or a network; a domain or an address may have a port.
fn is_excepted(broker: &BrokerUrl, entry: &str) -> bool {
    let address = broker.host().parse::<IpAddr>().ok();
    if let Some((network, bits)) = entry.split_once('/') {
        let network = network.trim_matches(['[', ']']).parse().ok();
        return is_within(address, network, bits.parse().ok());
    }
    let host = match entry.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
            if port.parse() != Ok(broker.port()) {
                return false;
            }
            host
        }
        _ => entry,
    };
    if host == "*" {
        return true;
    }
    if address.is_some() {
        return host.trim_matches(['[', ']']).parse().ok() == address;
    }
    let plain = |name: &str| name.trim_matches(['*', '.']).to_ascii_lowercase();
    let name = plain(broker.host());
    let before = name.strip_suffix(&plain(host));
    before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
}

fn is_within(address: Option<IpAddr>, network: Option<IpAddr>, bits: Option<u32>) -> bool {
    let same_bits = match (address, network) {
        (Some(IpAddr::V4(a)), Some(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (Some(IpAddr::V6(a)), Some(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    bits.is_some_and(|bits| same_bits >= bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn way(broker: &str, variables: &[(&str, &str)]) -> String {
        let read = |name: &str| {
            let found = variables.iter().find(|(set, _)| *set == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        match of_environment(&broker.parse().expect("a URL"), read) {
            Way::Direct(why) => why.unwrap_or_default(),
            Way::Through(url, _) => url.to_string(),
        }
    }

    #[test]
    fn each_scheme_has_its_variables() {
        let all = [
            ("HTTP_PROXY", "plain:1"),
            ("https_proxy", ""),
            ("HTTPS_PROXY", "tls:1"),
            ("ALL_PROXY", "all:1"),
        ];
        for broker in ["mqtt://b", "mqtts://b", "wss://b"] {
            assert_eq!(way(broker, &all), "http://tls:1");
            assert_eq!(way(broker, &all[..2]), "");
            assert_eq!(way(broker, &all[3..]), "http://all:1");
        }
        assert_eq!(way("ws://b", &all), "http://plain:1");
        assert_eq!(way("ws://b", &all[1..]), "http://tls:1");
    }

    #[test]
    fn a_proxy_that_is_not_used_is_named_with_the_reason() {
        let proxy = [("HTTPS_PROXY", "proxy:1")];
        for broker in ["mqtt://localhost", "mqtts://127.0.0.2", "ws://[::1]"] {
            let why = "the proxy in HTTPS_PROXY is not used: the broker is on this machine";
            assert_eq!(way(broker, &proxy), why);
        }
        let socks = way("mqtt://b", &[("ALL_PROXY", "socks5://ann:hunter2@p")]);
        assert!(socks.contains("only an HTTP proxy") && !socks.contains("hunter2"));
    }

    #[test]
    fn exceptions_are_names_addresses_and_networks() {
        let table = [
            ("*", "b.plant.example", true),
            ("other, Plant.Example", "b.plant.example", true),
            (".plant.example", "plant.example", true),
            ("*.plant.example", "b.plant.example.", true),
            ("ant.example", "b.plant.example", false),
            ("plant.example:1883", "b.plant.example", true),
            ("plant.example:8883", "b.plant.example", false),
            (".", "b.plant.example", false),
            ("10.0.0.1", "10.0.0.1", true),
            ("0.0.1", "10.0.0.1", false),
            ("10.0.0.0/8", "10.200.0.1", true),
            ("10.0.0.0/9", "10.200.0.1", false),
            ("10.0.0.0/99", "10.0.0.0", false),
            ("10.0.0.0/8", "b.plant.example", false),
            ("fd00::1", "[fd00::1]", true),
            ("[fd00::1]:1883", "[fd00::1]", true),
            ("fd00::/8", "[fd12::1]", true),
            ("fd00::/8", "10.0.0.1", false),
        ];
        for (list, host, is_direct) in table {
            let variables = [("HTTPS_PROXY", "proxy:1"), ("NO_PROXY", list)];
            let way = way(&format!("mqtt://{host}"), &variables);
            assert_eq!(way.contains("NO_PROXY"), is_direct, "{list} {host}: {way}");
        }
    }
}
