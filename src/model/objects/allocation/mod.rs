//! Allocation of cluster IPs and node ports to Services.
//!
//! Follows upstream's `registry/core/service/storage/alloc.go`. Each address and each port that a Service holds has a
//! record of its own ([`ServiceResource`]). The transaction that writes the Service also writes the records, each on
//! the condition that no other Service holds it. All functions are pure: the caller passes the records that exist and
//! random numbers.

mod families;
mod network;
mod pod_ranges;
mod range;
mod records;

#[cfg(test)]
mod dual_stack_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use serde_json::{Value, json};

pub use network::{Ipv6Ranges, NETWORKS, Network};
pub use pod_ranges::{POD_RANGES, POD_RANGES_IPV6, PodRanges, pod_ranges, set_pod_ranges};
pub use range::{AddressRange, Family};
pub(crate) use records::hidden as hidden_record;
pub use records::{ADDRESSES, DEFAULT_RANGE, Holder, NODE_PORTS, RANGES, ServiceResource, is_ours};

use crate::kinds::service::{has_address, has_health_port, has_node_ports};
use crate::validation::{self, text};
use crate::values::{ensure_map, list};
use crate::{Cause, Key, Status};

/// Default range of cluster IPs.
pub const SERVICE_RANGE: &str = "10.96.0.0/16";
/// Default range of node ports; upstream's.
pub const NODE_PORT_RANGE: RangeInclusive<u16> = 30_000..=32_767;

/// The addresses and ports that can be allocated, and the Services that hold some.
pub struct Pool<'a> {
    /// Ranges of cluster IPs. The family of the first is the cluster's default.
    pub ranges: &'a [AddressRange],
    /// Range of node ports.
    pub ports: RangeInclusive<u16>,
    /// The holder in the record of an address or port: `None` without a record, `Some(None)` when the record names no
    /// Service.
    pub holder: &'a dyn Fn(&Key) -> Option<Option<Holder>>,
    /// Returns a random number.
    pub draw: &'a mut dyn FnMut() -> u128,
}

/// Addresses and ports that a write of a Service allocates and releases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// To be recorded for the Service.
    pub taken: Vec<ServiceResource>,
    /// No longer held by the Service.
    pub freed: Vec<ServiceResource>,
}

/// The addresses and ports of a stored Service.
pub fn held(service: &Value) -> BTreeSet<ServiceResource> {
    let spec = &service["spec"];
    let mut resources = BTreeSet::new();
    if has_address(spec) {
        let parsed = addresses(spec).into_iter().filter_map(|text| text.parse().ok());
        resources.extend(parsed.map(ServiceResource::Address));
    }
    let numbers = list(&spec["ports"]).iter().map(|port| &port["nodePort"]).chain([&spec["healthCheckNodePort"]]);
    resources.extend(numbers.filter_map(port).map(ServiceResource::Port));
    resources
}

/// Allocates the addresses and ports that a Service lacks before it is stored. `old` is the Service that it replaces;
/// [`crate::lifecycle::prepare_update`] has already copied from it what the client left out.
///
/// # Errors
/// 422 for an address or port that is taken, out of range, or of a family that the cluster does not have; 500 when a
/// range is full.
pub fn plan(old: Option<&Value>, new: &mut Value, pool: &mut Pool<'_>) -> Result<Plan, Status> {
    let name = text(&new["metadata"], "name").to_owned();
    let me = Holder { namespace: text(&new["metadata"], "namespace").into(), name: name.clone() };
    let before = old.map(held).unwrap_or_default();
    let mut work = Work { me, before, asked: BTreeSet::new(), pool };
    let refused = |causes: Vec<Cause>| Status::invalid("", "Service", &name, causes);
    if has_address(&new["spec"]) {
        families::settle(old, new, work.pool).map_err(refused)?;
        work.addresses(new)?;
    }
    work.ports(new, old.is_none())?;
    let after = held(new);
    Ok(Plan {
        taken: after.difference(&work.before).copied().collect(),
        freed: work.before.difference(&after).copied().collect(),
    })
}

struct Work<'a, 'b> {
    me: Holder,
    before: BTreeSet<ServiceResource>,
    /// What this write has allocated so far.
    asked: BTreeSet<ServiceResource>,
    pool: &'a mut Pool<'b>,
}

impl Work<'_, '_> {
    /// Whether the Service may have it. A record with the name of this Service that the Service does not hold was left
    /// behind by a deleted one.
    fn is_free(&self, resource: ServiceResource) -> bool {
        let known = (self.pool.holder)(&resource.key());
        !self.asked.contains(&resource) && known.is_none_or(|holder| holder.as_ref() == Some(&self.me))
    }

    fn addresses(&mut self, new: &mut Value) -> Result<(), Status> {
        let spec = &new["spec"];
        if spec["clusterIP"] == "None" {
            return Ok(());
        }
        let given: Vec<String> = addresses(spec).into_iter().map(str::to_owned).collect();
        for text in &given {
            let Ok(address) = text.parse::<IpAddr>() else { continue };
            let resource = ServiceResource::Address(address);
            if !self.before.contains(&resource) {
                self.may_have(address, resource).map_err(|why| {
                    let cause = validation::invalid(
                        "spec.clusterIPs",
                        &json!(given),
                        format!("failed to allocate IP {address}: {why}"),
                    );
                    Status::invalid("", "Service", &self.me.name, vec![cause])
                })?;
            }
            self.asked.insert(resource);
        }
        let families: Vec<Family> = families::of(spec);
        let mut all = given;
        for family in families.into_iter().skip(all.len()) {
            let address = self.any_address(family)?;
            self.asked.insert(ServiceResource::Address(address));
            all.push(address.to_string());
        }
        let spec = ensure_map(new, "spec");
        spec.insert("clusterIP".into(), json!(all.first()));
        spec.insert("clusterIPs".into(), json!(all));
        Ok(())
    }

    fn may_have(&self, address: IpAddr, resource: ServiceResource) -> Result<(), String> {
        if !self.pool.ranges.iter().any(|range| range.contains(address)) {
            let ranges = self.pool.ranges.iter().filter(|range| range.family() == Family::of(address));
            let ranges: Vec<String> = ranges.map(AddressRange::to_string).collect();
            let ranges = ranges.join(", ");
            return Err(format!(
                "the provided IP ({address}) is not in the valid range. The range of valid IPs is {ranges}"
            ));
        }
        if self.is_free(resource) { Ok(()) } else { Err("provided IP is already allocated".into()) }
    }

    fn any_address(&mut self, family: Family) -> Result<IpAddr, Status> {
        let ranges: Vec<AddressRange> =
            self.pool.ranges.iter().filter(|range| range.family() == family).copied().collect();
        for range in ranges {
            let draw = (self.pool.draw)();
            // Each candidate that is not free has a record: the search ends after as many steps as there are records.
            if let Some(free) = range.candidates(draw).find(|address| self.is_free(ServiceResource::Address(*address)))
            {
                return Ok(free);
            }
        }
        Err(Status::internal("failed to allocate a serviceIP: range is full"))
    }

    fn ports(&mut self, new: &mut Value, created: bool) -> Result<(), Status> {
        let wanted = has_node_ports(&new["spec"]);
        let health_wanted = has_health_port(&new["spec"]);
        // Ports that are given by number are taken first, so that no random one takes them.
        for (index, given) in list(&new["spec"]["ports"]).iter().enumerate() {
            if let Some(number) = port(&given["nodePort"]) {
                self.ask(number, &format!("spec.ports[{index}].nodePort"), false)?;
            }
        }
        if let Some(number) = port(&new["spec"]["healthCheckNodePort"]) {
            self.ask(number, "spec.healthCheckNodePort", true)?;
        }
        let spec = ensure_map(new, "spec");
        // The same port of a service in another protocol shares the node's port.
        let mut shared: BTreeMap<i64, u16> = BTreeMap::new();
        let mut ports = spec.get_mut("ports").and_then(Value::as_array_mut);
        for given in ports.iter().flat_map(|ports| ports.iter()) {
            if let Some(number) = port(&given["nodePort"]) {
                shared.entry(given["port"].as_i64().unwrap_or(0)).or_insert(number);
            }
        }
        for given in ports.iter_mut().flat_map(|ports| ports.iter_mut()).filter(|_| wanted) {
            if port(&given["nodePort"]).is_some() {
                continue;
            }
            let own = given["port"].as_i64().unwrap_or(0);
            let known = shared.get(&own).copied().filter(|_| created);
            let number = match known {
                Some(number) => number,
                None => self.any_port("failed to allocate a nodePort")?,
            };
            shared.entry(own).or_insert(number);
            given["nodePort"] = json!(number);
        }
        if health_wanted && spec.get("healthCheckNodePort").and_then(port).is_none() {
            let number = self.any_port("failed to allocate a HealthCheck NodePort")?;
            spec.insert("healthCheckNodePort".into(), json!(number));
        }
        Ok(())
    }

    /// Takes a port that is given by number. One that several protocols of the Service share is taken several times.
    fn ask(&mut self, number: u16, field: &str, alone: bool) -> Result<(), Status> {
        let resource = ServiceResource::Port(number);
        let again = self.asked.contains(&resource);
        let range = &self.pool.ports;
        let why = if again && !alone || self.before.contains(&resource) && !again {
            None
        } else if !range.contains(&number) {
            Some(format!(
                "provided port is not in the valid range. The range of valid ports is {}-{}",
                range.start(),
                range.end()
            ))
        } else if !self.is_free(resource) {
            Some("provided port is already allocated".to_owned())
        } else {
            None
        };
        self.asked.insert(resource);
        match why {
            None => Ok(()),
            Some(why) => {
                let cause = validation::invalid(field, &json!(number), why);
                Err(Status::invalid("", "Service", &self.me.name, vec![cause]))
            }
        }
    }

    /// A free port from a random place on. The lower part of the range is left for ports that are given by number, and
    /// is searched last (upstream's `portallocator/allocator.go`).
    fn any_port(&mut self, what: &str) -> Result<u16, Status> {
        let (first, last) = (*self.pool.ports.start(), *self.pool.ports.end());
        let size = last.saturating_sub(first).saturating_add(1);
        let lower = if size <= 16 { 0 } else { (size / 32).clamp(16, 128) };
        let upper = size - lower;
        let start = u16::try_from((self.pool.draw)() % u128::from(upper.max(1))).unwrap_or(0);
        let places = (start..upper).chain(0..start).map(|place| lower + place).chain(0..lower);
        // A port that the Service releases in this write still has a record, and is not allocated again.
        let free = |number: &u16| {
            let resource = ServiceResource::Port(*number);
            self.is_free(resource) && !self.before.contains(&resource)
        };
        let found = places.map(|place| first.saturating_add(place)).find(free);
        let number = found.ok_or_else(|| Status::internal(format!("{what}: range is full")))?;
        self.asked.insert(ServiceResource::Port(number));
        Ok(number)
    }
}

/// The addresses that a Service names; none of a headless one.
fn addresses(spec: &Value) -> Vec<&str> {
    let all: Vec<&str> = list(&spec["clusterIPs"]).iter().filter_map(Value::as_str).collect();
    let all = if all.is_empty() { vec![text(spec, "clusterIP")] } else { all };
    all.into_iter().filter(|address| !address.is_empty() && *address != "None").collect()
}

fn port(value: &Value) -> Option<u16> {
    value.as_u64().and_then(|number| u16::try_from(number).ok()).filter(|number| *number != 0)
}
