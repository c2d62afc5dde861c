//! IP addresses and networks, as Kubernetes' CEL library reads them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A network: an address in it, and the length of the prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr {
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
}

impl Cidr {
    /// Bytes of the prefix.
    pub(crate) fn size(self) -> usize {
        usize::from(self.prefix).div_ceil(8)
    }

    fn bits(address: IpAddr) -> u128 {
        match address {
            IpAddr::V4(address) => u128::from(u32::from(address)) << 96,
            IpAddr::V6(address) => u128::from(address),
        }
    }

    fn mask(self) -> u128 {
        match self.prefix {
            0 => 0,
            prefix => u128::MAX << (128 - u32::from(prefix)),
        }
    }

    /// Whether an address is in the network.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        address.is_ipv4() == self.address.is_ipv4()
            && (Self::bits(address) ^ Self::bits(self.address)) & self.mask() == 0
    }

    /// Whether another network is part of this one.
    pub(crate) fn covers(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.address)
    }

    /// The network with its first address.
    pub(crate) fn masked(self) -> Self {
        let bits = Self::bits(self.address) & self.mask();
        let address = match self.address {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::from(u32::try_from(bits >> 96).unwrap_or_default())),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from(bits)),
        };
        Self { address, ..self }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.address, self.prefix)
    }
}

/// An IP address, as Kubernetes takes it: without zone, and not IPv4 within IPv6.
pub(crate) fn parse_ip(text: &str) -> Result<IpAddr, String> {
    let fault = |why: &str| format!("IP Address \"{text}\" parse error during conversion from string: {why}");
    if text.contains('%') {
        return Err(fault("IP address with zone value is not allowed"));
    }
    match text.parse() {
        Ok(IpAddr::V6(address)) if address.to_ipv4_mapped().is_some() => {
            Err(fault("IPv4-mapped IPv6 address is not allowed"))
        }
        Ok(address) => Ok(address),
        Err(_) => Err(fault("unable to parse IP")),
    }
}

/// A network, as `10.0.0.0/8`.
pub(crate) fn parse_cidr(text: &str) -> Result<Cidr, String> {
    let fault = || format!("CIDR \"{text}\" parse error during conversion from string: network address parse error");
    let (address, prefix) = text.split_once('/').ok_or_else(fault)?;
    let address = parse_ip(address).map_err(|_| fault())?;
    let plain = !prefix.is_empty() && prefix.bytes().all(|byte| byte.is_ascii_digit());
    let prefix = prefix.parse::<u8>().ok().filter(|_| plain && (prefix == "0" || !prefix.starts_with('0')));
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let prefix = prefix.filter(|prefix| *prefix <= longest).ok_or_else(fault)?;
    Ok(Cidr { address, prefix })
}
