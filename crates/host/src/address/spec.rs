//! The value of `--address`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

const EXAMPLE: &str = "write it as in 192.0.2.7/24, 192.0.2.7/24@eth0 or 2001:db8::7/64";

/// An address with the length of its network's prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The address, without its prefix length.
    pub ip: IpAddr,
    pub(super) prefix: u8,
    /// `None`: the interface that is in the address's network.
    pub(super) interface: Option<String>,
    /// The interface that was chosen at the start.
    pub(super) first_interface: Option<String>,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        // `ip` and keepalived write `dev`.
        let split = text.split_once(" dev ").or(text.split_once(['@', '%']));
        let (network, interface) =
            split.map_or((text, None), |(network, name)| (network, Some(name.trim())));
        if interface.is_some_and(|name| {
            !(1..16).contains(&name.len())
                || name.contains(|c: char| c == '/' || !c.is_ascii_graphic())
        }) {
            return Err(format!("the end is no name of an interface: {EXAMPLE}"));
        }
        let network = network.trim();
        let (ip, prefix) = network
            .split_once('/')
            .map_or((network, None), |(ip, prefix)| (ip, Some(prefix)));
        let ip: IpAddr = ip
            .parse()
            .map_err(|_| format!("it is no IP address: {EXAMPLE}"))?;
        let width = IpNet::from(ip).max_prefix_len();
        // As in keepalived and `ip`.
        let prefix = prefix
            .map_or(Some(width), |prefix| prefix.parse().ok())
            .filter(|prefix| (1..=width).contains(prefix));
        let prefix = prefix.ok_or(format!("the prefix has 1 to {width} bits: {EXAMPLE}"))?;
        let network = IpNet::new_assert(ip, prefix);
        let is_whole_network =
            ip.is_ipv4() && prefix < 31 && [network.network(), network.broadcast()].contains(&ip);
        let is_broadcast = ip == IpAddr::from([255; 4]);
        if is_broadcast
            || ip.is_unspecified()
            || ip.is_multicast()
            || ip.is_loopback()
            || is_whole_network
        {
            return Err(format!("no machine can be reached by it: {EXAMPLE}"));
        }
        Ok(Address {
            ip,
            prefix,
            interface: interface.map(str::to_owned),
            first_interface: None,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

/// Whether an address lies in the network of another.
pub(super) fn is_in(ip: IpAddr, other: IpAddr, prefix: u8) -> bool {
    IpNet::new(other, prefix).is_ok_and(|network| network.contains(&ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_read_as_people_write_it_or_refused_with_an_example() {
        for text in [
            "192.0.2.7/24@eth0",
            "192.0.2.7/24%eth0",
            " 192.0.2.7/24  dev eth0 ",
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!(
                (address.to_string(), address.interface),
                ("192.0.2.7/24".into(), Some("eth0".into()))
            );
        }
        for (text, whole) in [
            ("192.0.2.7 dev eth0", "192.0.2.7/32"),
            ("2001:db8::7", "2001:db8::7/128"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), whole);
        }
        let wrong = "192.0.2.7/ 255.255.255.255 192.0.2.7/33 192.0.2.7/0 192.0.2.0/24 192.0.2.255/24 gw/24 ::/64 ff02::1/64 192.0.2.7/24@ fe80::1%eth0/64";
        for text in wrong.split(' ') {
            assert!(
                text.parse::<Address>()
                    .is_err_and(|why| why.ends_with(EXAMPLE)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_network_holds_the_addresses_with_its_prefix() {
        let is_in = |own: &str, other: &str, prefix| {
            is_in(
                own.parse::<Address>().unwrap().ip,
                other.parse().unwrap(),
                prefix,
            )
        };
        assert!(
            is_in("192.0.2.7/32", "192.0.2.1", 24) && is_in("2001:db8::7/64", "2001:db8::1", 64)
        );
        assert!(!is_in("192.0.2.7/24", "192.0.3.1", 24) && !is_in("192.0.2.7/24", "::1", 64));
    }
}
