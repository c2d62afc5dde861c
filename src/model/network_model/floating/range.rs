//! Ranges of addresses, as pools list them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

/// The addresses of one family from a first to a last one, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    first: IpAddr,
    last: IpAddr,
}

impl Range {
    /// Whether its addresses are IPv4 addresses.
    pub fn is_ipv4(&self) -> bool {
        self.first.is_ipv4()
    }

    /// Whether it contains an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        // All IPv4 addresses sort before all IPv6 addresses.
        self.first <= address && address <= self.last
    }

    /// Whether the two have an address in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// The number of its addresses, at most `u128::MAX`.
    pub fn size(&self) -> u128 {
        (number(self.last) - number(self.first)).saturating_add(1)
    }

    /// Its addresses in ascending order. An IPv6 range may have too many to visit them all.
    pub fn addresses(self) -> impl Iterator<Item = IpAddr> {
        (number(self.first)..=number(self.last)).map(move |number| self.at(number))
    }

    /// Whether all of it is in a network.
    pub(crate) fn is_within(&self, network: &IpNet) -> bool {
        network.contains(&self.first) && network.contains(&self.last)
    }

    /// The part that hosts of a network may have.
    pub(crate) fn hosts_of(&self, network: &IpNet) -> Option<Self> {
        let mut hosts = Self::from(*network);
        // Networks of one or two addresses reserve none (RFC 3021, RFC 6164).
        if hosts.size() > 2 {
            hosts.first = hosts.at(number(hosts.first) + 1);
            if hosts.is_ipv4() {
                hosts.last = hosts.at(number(hosts.last) - 1);
            }
        }
        self.overlaps(&hosts).then(|| Self { first: self.first.max(hosts.first), last: self.last.min(hosts.last) })
    }

    /// The address of this family with a number.
    fn at(&self, number: u128) -> IpAddr {
        match u32::try_from(number) {
            Ok(number) if self.is_ipv4() => Ipv4Addr::from_bits(number).into(),
            _ => Ipv6Addr::from_bits(number).into(),
        }
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Whether a host of a network may have an address: it is in the network, and neither its first nor its broadcast address.
pub fn is_host_of(network: &IpNet, address: IpAddr) -> bool {
    Range::from(address).hosts_of(network).is_some()
}

impl From<IpAddr> for Range {
    fn from(address: IpAddr) -> Self {
        Self { first: address, last: address }
    }
}

impl From<IpNet> for Range {
    fn from(network: IpNet) -> Self {
        Self { first: network.network(), last: network.broadcast() }
    }
}

impl FromStr for Range {
    /// What is wrong, and what to write instead.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(network) = text.parse::<IpNet>() {
            let (address, masked) = (network.addr(), network.trunc());
            if network != masked {
                return Err(format!("{text} has host bits set: write {masked}, or {address} for a single address"));
            }
            return Ok(network.into());
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.trim().parse::<IpAddr>(), last.trim().parse::<IpAddr>()) {
            (Ok(first), Ok(last)) if first.is_ipv4() != last.is_ipv4() => {
                Err(format!("{text} mixes IPv4 and IPv6: list a range for each family"))
            }
            (Ok(first), Ok(last)) if first > last => Err(format!("{text} ends before it begins: write {last}-{first}")),
            (Ok(first), Ok(last)) => Ok(Self { first, last }),
            _ => Err(format!(
                "{text:?} is not an address range: write an address, a CIDR such as 192.168.1.240/28, or two addresses \
                 such as 192.168.1.240-192.168.1.250"
            )),
        }
    }
}

impl fmt::Display for Range {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(out, "{}", self.first)
        } else {
            write!(out, "{}-{}", self.first, self.last)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_parsed_or_refused_with_a_remedy() {
        for (text, expected) in [
            ("10.0.0.240/28", Ok(("10.0.0.240-10.0.0.255", 16))),
            ("10.0.0.5 - 10.0.1.4", Ok(("10.0.0.5-10.0.1.4", 256))),
            ("10.0.0.5", Ok(("10.0.0.5", 1))),
            ("fd00::/64", Ok(("fd00::-fd00::ffff:ffff:ffff:ffff", 1 << 64))),
            ("::/0", Ok(("::-ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", u128::MAX))),
            ("10.0.0.241/28", Err("write 10.0.0.240/28, or 10.0.0.241")),
            ("10.0.0.9-10.0.0.5", Err("write 10.0.0.5-10.0.0.9")),
            ("10.0.0.9-fd00::1", Err("mixes")),
            ("10.0.0.5-9", Err("not an address range")),
            ("10.0.0.0/33", Err("not an address range")),
            ("", Err("not an address range")),
        ] {
            match (text.parse::<Range>(), expected) {
                (Ok(range), Ok(expected)) => {
                    assert_eq!((range.to_string().as_str(), range.size()), expected);
                    assert_eq!(range.to_string().parse(), Ok(range));
                    assert_eq!(range.addresses().next(), Some(range.first));
                }
                (Err(message), Err(part)) => assert!(message.contains(part), "{message}"),
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }

    #[test]
    fn network_and_broadcast_addresses_are_not_host_addresses() {
        for (network, address, expected) in [
            ("10.0.0.7/24", "10.0.0.1", true),
            ("10.0.0.7/24", "10.0.0.0", false),
            ("10.0.0.7/24", "10.0.0.255", false),
            ("10.0.0.7/23", "10.0.0.255", true),
            ("10.0.0.7/31", "10.0.0.6", true),
            ("10.0.0.7/24", "10.0.1.1", false),
            ("10.0.0.7/24", "::10.0.0.1", false),
            ("fd00::7/120", "fd00::", false),
            ("fd00::7/120", "fd00::ff", true),
        ] {
            assert_eq!(
                is_host_of(&network.parse().unwrap(), address.parse().unwrap()),
                expected,
                "{network} {address}"
            );
        }
    }
}
