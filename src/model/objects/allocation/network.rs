//! The address ranges of a cluster: one for pods, of which each Node gets a part, and one for Services. A cluster with
//! both IP families has two of each.
//!
//! The first leader records them, and they stay; a later one may add those of IPv6 addresses. The record is an object of
//! a resource of our own, which the API does not serve. Masters of older releases read the IPv4 ranges in it, and leave
//! the rest as it is.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AddressRange, Family, records};
use crate::{Error, Key, Kind, Object};

/// Resource of the record.
pub const NETWORKS: &str = "networks.barque";
const NAME: &str = "cluster";
/// Prefixes of the range of pods: from 65,536 nodes down to four.
const POD_BITS: RangeInclusive<u8> = 8..=22;
/// Prefixes of the range of Services: upstream's largest, and one for 254 Services.
const SERVICE_BITS: RangeInclusive<u8> = 12..=24;
/// Prefixes of the range of pods' IPv6 addresses: from 16,777,216 nodes down to sixteen.
const POD_BITS_IPV6: RangeInclusive<u8> = 40..=60;
/// Prefixes of the range of Services' IPv6 addresses: upstream's largest, and one for 255 Services.
const SERVICE_BITS_IPV6: RangeInclusive<u8> = 108..=120;
/// Addresses that no server of the Internet has (RFC 1918, RFC 6598).
const PRIVATE: [AddressRange; 4] = [
    AddressRange::v4(Ipv4Addr::new(10, 0, 0, 0), 8),
    AddressRange::v4(Ipv4Addr::new(172, 16, 0, 0), 12),
    AddressRange::v4(Ipv4Addr::new(192, 168, 0, 0), 16),
    AddressRange::v4(Ipv4Addr::new(100, 64, 0, 0), 10),
];

/// Unique local addresses (RFC 4193), and the global ones (RFC 4291).
const UNICAST: [AddressRange; 2] = [
    AddressRange::v6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7),
    AddressRange::v6(Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3),
];

static KIND: LazyLock<Kind> = LazyLock::new(|| Kind::undeclared("barque", "v1", "Network", "networks", false));

/// The address ranges of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    /// Addresses of pods.
    pub pods: AddressRange,
    /// Cluster IPs.
    pub services: AddressRange,
    /// The ranges of IPv6 addresses, if the cluster has both families.
    pub ipv6: Option<Ipv6Ranges>,
}

/// The ranges of IPv6 addresses of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ipv6Ranges {
    /// Addresses of pods.
    pub pods: AddressRange,
    /// Cluster IPs.
    pub services: AddressRange,
}

impl Network {
    /// The ranges of a cluster that was founded without others: enough for 512 nodes, and 65,534 Services.
    pub const DEFAULT: Self = Self {
        pods: AddressRange::v4(Ipv4Addr::new(10, 244, 0, 0), 15),
        services: AddressRange::v4(Ipv4Addr::new(10, 96, 0, 0), 16),
        ipv6: None,
    };

    /// The ranges of a new cluster, as its founder's configuration names them.
    ///
    /// # Errors
    /// What is wrong with which key, and what to write instead.
    pub fn founding(pods: &str, services: &str) -> Result<Self, String> {
        let default = Self::DEFAULT;
        let network = Self {
            pods: checked("podRange", pods, POD_BITS, default.pods)?,
            services: checked("serviceRange", services, SERVICE_BITS, default.services)?,
            ipv6: None,
        };
        if network.pods.overlaps(&network.services) {
            return Err(format!(
                "podRange {pods} and serviceRange {services} overlap: use separate ranges, such as {} and {}",
                default.pods, default.services
            ));
        }
        Ok(network)
    }

    /// The same with ranges of IPv6 addresses, as a master's configuration names them: both or neither.
    ///
    /// # Errors
    /// As [`Network::founding`].
    pub fn with_ipv6(self, pods: Option<&str>, services: Option<&str>) -> Result<Self, String> {
        let (pods_key, services_key) = ("podRangeIPv6", "serviceRangeIPv6");
        let (pods, services) = match (pods, services) {
            (None, None) => return Ok(self),
            (Some(pods), Some(services)) => (pods, services),
            (given, _) => {
                let (given, missing) =
                    if given.is_some() { (pods_key, services_key) } else { (services_key, pods_key) };
                return Err(format!("{given} is set, but {missing} is not: set both keys or neither"));
            }
        };
        let example = Ipv6Ranges::of_site(Ipv6Addr::new(0xfd5f, 0x2c1a, 0x9be4, 0, 0, 0, 0, 0));
        let ipv6 = Ipv6Ranges {
            pods: checked(pods_key, pods, POD_BITS_IPV6, example.pods)?,
            services: checked(services_key, services, SERVICE_BITS_IPV6, example.services)?,
        };
        if ipv6.pods.overlaps(&ipv6.services) {
            return Err(format!(
                "{pods_key} {pods} and {services_key} {services} overlap: use separate ranges, such as {} and {}",
                example.pods, example.services
            ));
        }
        Ok(Self { ipv6: Some(ipv6), ..self })
    }

    /// The address of the API: that of the Service `kubernetes`.
    pub fn api(&self) -> IpAddr {
        self.services.at(0)
    }

    /// The address of DNS: that of the Service `kube-dns`, unless another Service has it.
    pub fn dns(&self) -> IpAddr {
        self.services.at(9)
    }

    /// The key of the record.
    pub fn key() -> Key {
        Key::new(NETWORKS, "", NAME)
    }

    /// A new record.
    ///
    /// # Errors
    /// [`Error`] when it is no valid object, which it always is.
    pub fn record(&self, uid: &str, now: Timestamp) -> Result<Object, Error> {
        records::hidden(&KIND, NAME, self.to_value(), uid, now)
    }

    /// The record with these ranges in place of those that it has.
    ///
    /// # Errors
    /// As [`Network::record`].
    pub fn amended(&self, mut record: Value) -> Result<Object, Error> {
        record["spec"] = self.to_value();
        Object::new(&KIND, &record)
    }

    /// The ranges in a record; `None` when it is damaged.
    pub fn recorded(record: &Value) -> Option<Self> {
        let range = |spec: &Value, field: &str| spec[field].as_str()?.parse::<AddressRange>().ok();
        let both = |spec: &Value| Some((range(spec, "pods")?, range(spec, "services")?));
        let (pods, services) = both(&record["spec"])?;
        let ipv6 = both(&record["spec"]["ipv6"]).map(|(pods, services)| Ipv6Ranges { pods, services });
        Some(Self { pods, services, ipv6 })
    }

    /// The ranges as records and answers to heartbeats have them.
    pub fn to_value(&self) -> Value {
        let mut value = json!({"pods": self.pods.to_string(), "services": self.services.to_string()});
        if let Some(ipv6) = &self.ipv6 {
            value["ipv6"] = json!({"pods": ipv6.pods.to_string(), "services": ipv6.services.to_string()});
        }
        value
    }

    /// The ranges of cluster IPs; the family of the first is the default one.
    pub fn service_ranges(&self) -> Vec<AddressRange> {
        [self.services].into_iter().chain(self.ipv6.map(|ipv6| ipv6.services)).collect()
    }
}

impl Ipv6Ranges {
    /// The ranges of a cluster that has a /48 of its own, as RFC 4193 gives each site: enough for 256 nodes.
    pub const fn of_site(first: Ipv6Addr) -> Self {
        let [one, two, three, ..] = first.segments();
        Self {
            pods: AddressRange::v6(Ipv6Addr::new(one, two, three, 0, 0, 0, 0, 0), 56),
            services: AddressRange::v6(Ipv6Addr::new(one, two, three, 0xff00, 0, 0, 0, 0), 112),
        }
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Reads a range of the same family as the example.
fn checked(key: &str, text: &str, bits: RangeInclusive<u8>, example: AddressRange) -> Result<AddressRange, String> {
    let family = example.family();
    let range = text.parse::<AddressRange>().ok().filter(|range| range.family() == family);
    let range =
        range.ok_or_else(|| format!("{key} is {text:?}: use an {} CIDR, such as {example}", family.as_str()))?;
    if !bits.contains(&range.bits()) {
        let (most, least) = (bits.start(), bits.end());
        return Err(format!("{key} is {text}: use a prefix length from /{most} to /{least}, such as {example}"));
    }
    let (allowed, fault): (&[AddressRange], _) = match family {
        Family::V4 => (&PRIVATE, "contains public addresses"),
        Family::V6 => (&UNICAST, "is neither unique local nor global unicast"),
    };
    if !allowed.iter().any(|allowed| allowed.includes(&range)) {
        let all: Vec<String> = allowed.iter().map(AddressRange::to_string).collect();
        return Err(format!("{key} is {text}, which {fault}: use a subnet of one of {}", all.join(", ")));
    }
    Ok(range)
}
