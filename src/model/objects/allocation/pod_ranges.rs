//! The ranges of pod addresses of each Node (`spec.podCIDRs`): one for each IP family of the cluster, that of IPv4
//! addresses first.
//!
//! Follows upstream's `controller/nodeipam/ipam/range_allocator.go`. Each range has a record, as each node port has:
//! the transaction that writes the Node also writes the record, on the condition that there is none.

use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AddressRange, Family, Network, records};
use crate::validation::{self, text};
use crate::values::{ensure_map, list};
use crate::{Error, Key, Kind, Object, Status};

/// Resource of the records of IPv4 ranges.
pub const POD_RANGES: &str = "podranges.barque";
/// Resource of the records of IPv6 ranges. It is not the same, because a leader of an older release deletes all records
/// there but that of a Node's first range.
pub const POD_RANGES_IPV6: &str = "podrangesipv6.barque";
/// Length of the prefix of a Node's range: 254 addresses.
const BITS: u8 = 24;
/// The same of IPv6 addresses: a network of the usual size.
const BITS_IPV6: u8 = 64;

static KIND: LazyLock<Kind> = LazyLock::new(|| Kind::undeclared("barque", "v1", "PodRange", "podranges", false));
static KIND_IPV6: LazyLock<Kind> =
    LazyLock::new(|| Kind::undeclared("barque", "v1", "PodRangeIPv6", "podrangesipv6", false));

/// The ranges that Nodes can have, and the Nodes that have some.
pub struct PodRanges<'a> {
    /// The ranges of the cluster; `None` until they are recorded.
    pub network: Option<Network>,
    /// The Node in the record of a range; `None` without a record.
    pub holder: &'a dyn Fn(&Key) -> Option<String>,
    /// A random number.
    pub draw: u128,
}

/// The ranges of a Node.
pub fn pod_ranges(node: &Value) -> Vec<AddressRange> {
    given(&node["spec"]).iter().filter_map(|range| range.parse().ok()).collect()
}

/// Gives a Node these ranges.
pub fn set_pod_ranges(node: &mut Value, ranges: &[AddressRange]) {
    let all: Vec<String> = ranges.iter().map(AddressRange::to_string).collect();
    let spec = ensure_map(node, "spec");
    spec.insert("podCIDR".into(), json!(all.first()));
    spec.insert("podCIDRs".into(), json!(all));
}

impl PodRanges<'_> {
    /// The key of the record of a range.
    pub fn key(range: &AddressRange) -> Key {
        let resource = match range.family() {
            Family::V4 => POD_RANGES,
            Family::V6 => POD_RANGES_IPV6,
        };
        Key::new(resource, "", &range.to_string().replace('/', "-"))
    }

    /// The range whose record has this key.
    pub fn of(key: &Key) -> Option<AddressRange> {
        let is_record = [POD_RANGES, POD_RANGES_IPV6].contains(&key.resource.as_str());
        if is_record { key.name.replace('-', "/").parse().ok() } else { None }
    }

    /// A new record that a Node has this range.
    ///
    /// # Errors
    /// [`Error`] when it is no valid object, which it always is.
    pub fn record(range: &AddressRange, node: &str, uid: &str, now: Timestamp) -> Result<Object, Error> {
        let spec = json!({"parentRef": {"resource": "nodes", "name": node}});
        let kind = if range.family() == Family::V4 { &KIND } else { &KIND_IPV6 };
        records::hidden(kind, &Self::key(range).name, spec, uid, now)
    }

    /// The Node that a record names.
    pub fn named_by(record: &Value) -> Option<&str> {
        record["spec"]["parentRef"]["name"].as_str()
    }

    /// The range that Nodes have parts of, and the length of the prefix of each part; `None` for a family that the
    /// cluster does not have.
    fn whole(&self, family: Family) -> Option<(AddressRange, u8)> {
        let network = self.network?;
        match family {
            Family::V4 => Some((network.pods, BITS)),
            Family::V6 => Some((network.ipv6?.pods, BITS_IPV6)),
        }
    }

    /// The families of which each Node has a range, in their order.
    pub fn families(&self) -> impl Iterator<Item = Family> {
        [Family::V4, Family::V6].into_iter().filter(move |family| self.whole(*family).is_some())
    }

    /// Whether Nodes of this cluster can have this range.
    pub fn includes(&self, range: &AddressRange) -> bool {
        self.whole(range.family()).is_some_and(|(whole, bits)| range.bits() == bits && whole.includes(range))
    }

    /// A range that this Node can have; `None` when all are taken.
    pub fn free(&self, family: Family, node: &str) -> Option<AddressRange> {
        let (whole, bits) = self.whole(family)?;
        whole.parts(bits, self.draw).find(|range| self.is_free(range, node))
    }

    /// A record with the name of this Node was left behind by a deleted one.
    fn is_free(&self, range: &AddressRange, node: &str) -> bool {
        (self.holder)(&Self::key(range)).is_none_or(|holder| holder == node)
    }

    /// Completes a Node before it is stored, and returns the ranges that it takes. A new Node gets free ones, or none
    /// when all are taken. `old` is the Node that it replaces, whose ranges stay.
    ///
    /// # Errors
    /// 422 for a range that is taken, or is none of this cluster.
    pub fn plan(&self, old: Option<&Value>, new: &mut Value) -> Result<Vec<AddressRange>, Status> {
        let name = text(&new["metadata"], "name").to_owned();
        let wanted = given(&new["spec"]);
        let refused = |why: &str| {
            let field = if wanted.len() > 1 { "podCIDRs" } else { "podCIDR" };
            let cause = validation::invalid(&format!("spec.{field}"), &new["spec"][field], why);
            Status::invalid("", "Node", &name, vec![cause])
        };
        let single = text(&new["spec"], "podCIDR");
        if !single.is_empty() && wanted.first().is_some_and(|first| first != single) {
            return Err(refused("must be the first of podCIDRs, and may not change once set"));
        }
        // Older releases stored `podCIDR` alone, which validation does not protect.
        let before = old.map(|old| given(&old["spec"])).unwrap_or_default();
        if !before.is_empty() && before != wanted {
            return Err(refused("may not change once set"));
        }
        if wanted.is_empty() && old.is_some() {
            // One that was updated without a range gets it from the leader.
            return Ok(Vec::new());
        }
        if !before.is_empty() || !wanted.is_empty() && self.network.is_none() {
            let spec = ensure_map(new, "spec");
            spec.insert("podCIDR".into(), json!(wanted.first()));
            spec.insert("podCIDRs".into(), json!(wanted));
            return Ok(Vec::new());
        }
        let mut ranges: Vec<AddressRange> = Vec::new();
        let mut families = self.families();
        for range in &wanted {
            let family = families.next();
            let known = range.parse::<AddressRange>().ok();
            let known = known.filter(|range| Some(range.family()) == family && self.includes(range));
            let range = known
                .ok_or_else(|| refused("is not a valid pod CIDR of this cluster: omit it to have one allocated"))?;
            if !self.is_free(&range, &name) {
                return Err(refused("is already allocated to another node: omit it to have one allocated"));
            }
            ranges.push(range);
        }
        ranges.extend(families.map_while(|family| self.free(family, &name)));
        if !ranges.is_empty() {
            set_pod_ranges(new, &ranges);
        }
        Ok(ranges)
    }
}

/// The ranges that the spec of a Node names.
fn given(spec: &Value) -> Vec<String> {
    let all = list(&spec["podCIDRs"]).iter().filter_map(Value::as_str);
    let all: Vec<String> = all.filter(|one| !one.is_empty()).map(str::to_owned).collect();
    let single = text(spec, "podCIDR");
    if all.is_empty() && !single.is_empty() { vec![single.to_owned()] } else { all }
}
