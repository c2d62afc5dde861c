//! Ranges of cluster IPs, and the order in which they are searched for a free address.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Smallest and largest size of the lower part of a range, which is left for addresses that clients choose: a sixteenth
/// of the range, within these limits (upstream's `ipallocator.go`, `calculateRangeOffset`).
const ASKED_FOR: (u128, u128) = (16, 256);

/// A range as `10.96.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange {
    first: u128,
    bits: u8,
    v4: bool,
}

/// The family of an address, as `spec.ipFamilies` spells it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// The family of an address.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// `IPv4` or `IPv6`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}

impl AddressRange {
    /// A range of IPv4 addresses by its first one.
    pub const fn v4(first: Ipv4Addr, bits: u8) -> Self {
        Self { first: first.to_bits() as u128, bits, v4: true }
    }

    /// A range of IPv6 addresses by its first one.
    pub const fn v6(first: Ipv6Addr, bits: u8) -> Self {
        Self { first: first.to_bits(), bits, v4: false }
    }

    /// Length of its prefix.
    pub fn bits(&self) -> u8 {
        self.bits
    }

    /// Whether all addresses of another range are in this one.
    pub fn includes(&self, other: &Self) -> bool {
        let mask = mask(self.v4, self.bits);
        self.v4 == other.v4 && self.bits <= other.bits && other.first & mask == self.first & mask
    }

    /// Whether the two have an address in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.includes(other) || other.includes(self)
    }

    /// All parts of it with a prefix of this length, from a random one on.
    pub fn parts(&self, bits: u8, draw: u128) -> impl Iterator<Item = Self> + use<> {
        let (range, width) = (*self, if self.v4 { 32 } else { 128_u32 });
        let size = 1_u128.checked_shl(width.saturating_sub(u32::from(bits))).unwrap_or(0);
        let count = bits.checked_sub(self.bits).and_then(|more| 1_u128.checked_shl(u32::from(more))).unwrap_or(0);
        let start = draw.checked_rem(count).unwrap_or(0);
        let places = (start..count).chain(0..start);
        places.map(move |place| Self { first: range.first + place * size, bits, v4: range.v4 })
    }

    /// The family of its addresses.
    pub fn family(&self) -> Family {
        if self.v4 { Family::V4 } else { Family::V6 }
    }

    /// Number of addresses that Services can get: all but the first, and of IPv4 all but the last.
    pub fn size(&self) -> u128 {
        let width = if self.v4 { 32 } else { 128 };
        let host = width - u32::from(self.bits);
        let all = 1u128.checked_shl(host).unwrap_or(u128::MAX);
        all.saturating_sub(if self.v4 { 2 } else { 1 })
    }

    /// The address at a position, counted from 0; the first belongs to the API itself.
    pub fn at(&self, place: u128) -> IpAddr {
        let number = self.first.saturating_add(1).saturating_add(place);
        if self.v4 {
            IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(number).unwrap_or(u32::MAX)))
        } else {
            IpAddr::V6(Ipv6Addr::from_bits(number))
        }
    }

    /// Whether a Service can get this address from this range.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (number, v4) = number(address);
        v4 == self.v4 && number > self.first && number - self.first <= self.size()
    }

    /// All addresses in the order in which a free one is looked for: from a random place on, the lower part last.
    pub fn candidates(&self, draw: u128) -> impl Iterator<Item = IpAddr> + use<> {
        let (range, size) = (*self, self.size());
        let (least, most) = ASKED_FOR;
        let lower = if size <= least { 0 } else { (size / 16).clamp(least, most) };
        let upper = size - lower;
        let start = if upper == 0 { 0 } else { draw % upper };
        let places = (start..upper).chain(0..start).map(move |place| lower + place).chain(0..lower);
        places.map(move |place| range.at(place))
    }
}

/// The bits of an address that belong to a prefix of this length.
fn mask(v4: bool, bits: u8) -> u128 {
    let width: u32 = if v4 { 32 } else { 128 };
    u128::MAX.checked_shl(width.saturating_sub(u32::from(bits))).unwrap_or(0)
}

fn number(address: IpAddr) -> (u128, bool) {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), true),
        IpAddr::V6(address) => (address.to_bits(), false),
    }
}

impl FromStr for AddressRange {
    type Err = String;

    /// Reads `ADDRESS/BITS`; bits of the address behind the prefix do not count.
    fn from_str(text: &str) -> Result<Self, String> {
        let refused = || format!("{text:?} is not a CIDR such as 10.96.0.0/16");
        let (address, bits) = crate::validation::cidr(text).ok_or_else(refused)?;
        let (number, v4) = number(address);
        Ok(Self { first: number & mask(v4, bits), bits, v4 })
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let base = match self.family() {
            Family::V4 => IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(self.first).unwrap_or(0))),
            Family::V6 => IpAddr::V6(Ipv6Addr::from_bits(self.first)),
        };
        write!(out, "{base}/{}", self.bits)
    }
}
