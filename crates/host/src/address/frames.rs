//! The frames that say and ask who has an address: ARP (RFC 5227) and neighbour discovery (RFC 4861). Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The hardware address of an Ethernet interface.
pub(super) type Mac = [u8; 6];

/// The EtherType, and the header of ARP for IPv4 on Ethernet up to the last byte of the operation.
const ARP: [u8; 9] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4, 0];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// The type and the length of the options that carry a hardware address.
const SOURCE_MAC: [u8; 2] = [1, 1];
const TARGET_MAC: [u8; 2] = [2, 1];

/// Tell switches and neighbours where the address is. A neighbour drops its route through a router whose advertisement
/// lacks the router flag.
pub(super) fn announcements(mac: Mac, ip: IpAddr, is_router: bool) -> Vec<Vec<u8>> {
    const OVERRIDE: u8 = 0x20;
    match ip {
        // Some devices heed only requests, and some only replies.
        IpAddr::V4(ip) => vec![
            arp(REQUEST, (mac, ip), ([0; 6], ip)),
            arp(REPLY, (mac, ip), (mac, ip)),
        ],
        IpAddr::V6(ip) => {
            let header = [
                ADVERTISEMENT,
                0,
                0,
                0,
                OVERRIDE | u8::from(is_router) << 7,
                0,
                0,
                0,
            ];
            let message = [&header[..], &ip.octets(), &TARGET_MAC, &mac].concat();
            vec![icmpv6(mac, ip, ALL_NODES, message)]
        }
    }
}

/// Asks who else has the address. Without an IPv6 address to `answer_to`, the answer goes to all neighbours.
pub(super) fn probe(mac: Mac, ip: IpAddr, answer_to: Option<Ipv6Addr>) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp(REQUEST, (mac, Ipv4Addr::UNSPECIFIED), ([0; 6], ip)),
        IpAddr::V6(ip) => {
            let mut message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &ip.octets()].concat();
            if answer_to.is_some() {
                message.extend(SOURCE_MAC.into_iter().chain(mac));
            }
            let group = SOLICITED_NODES | Ipv6Addr::from_bits(ip.to_bits() & 0xff_ffff);
            icmpv6(
                mac,
                answer_to.unwrap_or(Ipv6Addr::UNSPECIFIED),
                group,
                message,
            )
        }
    }
}

/// The sender of an Ethernet frame with a request or a reply of ARP.
pub(super) fn arp_sender(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    let [REQUEST | REPLY, sender @ ..] = frame.get(12..)?.strip_prefix(&ARP)? else {
        return None;
    };
    let (mac, rest) = sender.split_first_chunk()?;
    Some((IpAddr::from(*rest.first_chunk::<4>()?), *mac))
}

/// The target of an ICMPv6 message, if that is a neighbour advertisement with a hardware address.
pub(super) fn advertised(message: &[u8]) -> Option<(IpAddr, Mac)> {
    let body = message.strip_prefix(&[ADVERTISEMENT, 0])?.get(6..)?;
    let (ip, mut options) = body.split_first_chunk::<16>()?;
    while !options.starts_with(&TARGET_MAC) {
        let length = options.get(1).filter(|length| **length > 0)?;
        options = options.get(8 * usize::from(*length)..)?;
    }
    Some((IpAddr::from(*ip), *options[2..].first_chunk()?))
}

fn arp(operation: u8, sender: (Mac, Ipv4Addr), target: (Mac, Ipv4Addr)) -> Vec<u8> {
    let header = [&[0xff; 6][..], &sender.0, &ARP, &[operation]].concat();
    let bytes = |(mac, ip): (Mac, Ipv4Addr)| [&mac[..], &ip.octets()].concat();
    [header, bytes(sender), bytes(target)].concat()
}

fn icmpv6(mac: Mac, source: Ipv6Addr, group: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    let length = message.len() as u8;
    let addresses = [source.octets(), group.octets()].concat();
    let sum = checksum(&[&addresses[..], &[0, length, 0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let ethernet = [&[0x33, 0x33], &group.octets()[12..], &mac, &[0x86, 0xdd]].concat();
    let header = vec![0x60, 0, 0, 0, 0, length, ICMPV6, 255];
    [ethernet, header, addresses, message].concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 9];

    #[test]
    fn an_announcement_claims_an_ipv4_address_and_a_probe_or_a_stump_does_not() {
        let ip = "192.0.2.7".parse().unwrap();
        for frame in announcements(MAC, ip, false) {
            assert_eq!(arp_sender(&frame), Some((ip, MAC)));
            assert!((0..32).all(|length| arp_sender(&frame[..length]).is_none()));
        }
        assert!(
            arp_sender(&probe(MAC, ip, None))
                .unwrap()
                .0
                .is_unspecified()
        );
    }

    #[test]
    fn an_advertisement_is_read_past_other_options_unless_it_is_malformed() {
        let ip = "2001:db8::7".parse().unwrap();
        let message = announcements(MAC, ip, true)[0].split_off(54);
        for (length, expected) in [(1, Some((ip, MAC))), (0, None), (200, None)] {
            let longer = [&message[..24], &[14, length], &[0; 6], &message[24..]].concat();
            assert_eq!(advertised(&longer), expected);
        }
        assert!((0..message.len()).all(|length| advertised(&message[..length]).is_none()));
        assert_eq!(advertised(&probe(MAC, ip, None)[54..]), None);
    }
}
