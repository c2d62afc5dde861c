//! Compact watches: the form in which masters send agents the changes of Services, EndpointSlices and Nodes.
//!
//! A compact watch is an ordinary watch with the query parameter [`PARAMETER`], so it has the same authorization, order,
//! bookmarks and resumption. Only its events differ:
//!
//! - An event has the object's name and revision, and in the field `compact` what a [`View`](super::View) keeps of it.
//! - An EndpointSlice has only the endpoints that its previous revision lacks, and refers to the others by position.
//! - A change of a Service or Node that no agent would notice has no event. Every change of an EndpointSlice has one,
//!   because agents compare the revisions of slices when they drain a pod.
//! - Events come in batches, at most one in each [`batch_interval`].
//!
//! Any event may be a plain one instead, and all are from a master that does not know this [`VERSION`]. So a watch can
//! move between masters of different releases. An event depends only on the change, so a master encodes it once for all
//! nodes.

use std::net::IpAddr;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Endpoint, Node, Service, Slice, SlicePort, list, parsed};

/// The query parameter that asks for a compact watch. Its value is the version.
pub const PARAMETER: &str = "barqueCompact";

/// The version of the format. Raise it when a type of the view gets a field or variant, or is read differently: an
/// agent must get from an event exactly what it would have read from the whole object.
pub const VERSION: &str = "1";

/// The field of an event's object that has its compact form.
const FIELD: &str = "compact";

/// The longest time for which a master holds events back.
const BATCH_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// The time between two batches of one watch: a millisecond for each node. Up to 200 nodes, the masters thus send at
/// most a thousand batches a second, and a small cluster notices no delay.
pub fn batch_interval(nodes: usize) -> Duration {
    Duration::from_millis(nodes as u64).min(BATCH_INTERVAL_MAX)
}

/// The kinds that have a compact form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Service,
    Slice,
    Node,
}

impl Kind {
    /// The kind of a resource, such as `nodes`.
    pub fn of(resource: &str) -> Option<Self> {
        match resource {
            "services" => Some(Self::Service),
            "endpointslices.discovery.k8s.io" => Some(Self::Slice),
            "nodes" => Some(Self::Node),
            _ => None,
        }
    }
}

/// A Service, before a node has applied its own settings to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredService {
    pub service: Service,
    /// The Service's `externalIPs`, which only some nodes allow.
    pub external_ips: Vec<IpAddr>,
}

impl DeclaredService {
    fn read(object: &Value) -> Self {
        let external_ips = list(&object["spec"]["externalIPs"]).iter().filter_map(parsed).collect();
        Self { service: Service::read(object), external_ips }
    }
}

/// An EndpointSlice, as the difference from its previous revision.
#[derive(Serialize, Deserialize)]
struct SliceChange {
    /// The revision that [`Part::Kept`] refers to; `None` for a new slice.
    base: Option<u64>,
    service: String,
    ports: Vec<SlicePort>,
    endpoints: Vec<Part>,
}

/// Consecutive endpoints of a slice.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Part {
    /// The position and number of endpoints of the previous revision.
    Kept(usize, usize),
    New(Box<Endpoint>),
}

/// The object of the event for a new or changed object; `None` if the change needs no event.
pub fn encode(kind: Kind, previous: Option<&Value>, current: &Value) -> Option<Value> {
    let compact = match kind {
        Kind::Service => json!(if_changed(previous.map(DeclaredService::read), DeclaredService::read(current))?),
        Kind::Node => json!(if_changed(previous.map(Node::read), Node::read(current))?),
        Kind::Slice => json!(SliceChange::between(previous.map(Slice::read).as_ref(), Slice::read(current))),
    };
    let mut object = encode_deletion(current);
    object[FIELD] = compact;
    Some(object)
}

/// The object of the event for a deleted object: only its name and revision.
pub fn encode_deletion(object: &Value) -> Value {
    let mut metadata = serde_json::Map::new();
    for field in ["name", "namespace", "resourceVersion"] {
        if let Some(value) = object["metadata"].get(field) {
            metadata.insert(field.to_owned(), value.clone());
        }
    }
    json!({"metadata": metadata})
}

/// Reads a plain or compact Service.
///
/// # Errors
/// If its compact form is malformed.
pub fn decode_service(object: &Value) -> Result<DeclaredService, String> {
    Ok(compact_form(object)?.unwrap_or_else(|| DeclaredService::read(object)))
}

/// Reads a plain or compact Node.
///
/// # Errors
/// If its compact form is malformed.
pub fn decode_node(object: &Value) -> Result<Node, String> {
    Ok(compact_form(object)?.unwrap_or_else(|| Node::read(object)))
}

/// Reads a plain or compact EndpointSlice. `known` is the slice of that name that the agent has.
///
/// # Errors
/// If its compact form is malformed, or builds on another revision than `known`. The agent has to list again.
pub fn decode_slice(object: &Value, known: Option<&Slice>) -> Result<Slice, String> {
    let Some(change) = compact_form::<SliceChange>(object)? else { return Ok(Slice::read(object)) };
    let revision = parsed(&object["metadata"]["resourceVersion"]).ok_or("the change has no resourceVersion")?;
    change.apply(known, revision)
}

fn compact_form<T: DeserializeOwned>(object: &Value) -> Result<Option<T>, String> {
    object.get(FIELD).map(T::deserialize).transpose().map_err(|error| format!("malformed compact event: {error}"))
}

fn if_changed<T: PartialEq>(previous: Option<T>, current: T) -> Option<T> {
    (previous.as_ref() != Some(&current)).then_some(current)
}

impl SliceChange {
    fn between(previous: Option<&Slice>, current: Slice) -> Self {
        // Each previous endpoint is kept at most once, which lets `apply` limit the size of its result.
        let mut unused: Vec<Option<&Endpoint>> = previous.iter().flat_map(|slice| &slice.endpoints).map(Some).collect();
        let mut parts = Vec::new();
        for endpoint in current.endpoints {
            let Some(position) = unused.iter().position(|known| *known == Some(&endpoint)) else {
                parts.push(Part::New(Box::new(endpoint)));
                continue;
            };
            unused[position] = None;
            match parts.last_mut() {
                Some(Part::Kept(start, count)) if *start + *count == position => *count += 1,
                _ => parts.push(Part::Kept(position, 1)),
            }
        }
        let base = previous.map(|slice| slice.revision);
        Self { base, service: current.service, ports: current.ports, endpoints: parts }
    }

    fn apply(self, known: Option<&Slice>, revision: u64) -> Result<Slice, String> {
        let previous = match (self.base, known) {
            (None, _) => &[],
            (Some(base), Some(known)) if known.revision == base => known.endpoints.as_slice(),
            (Some(base), _) => return Err(format!("the change builds on revision {base}, which this node lacks")),
        };
        let mut endpoints = Vec::with_capacity(previous.len());
        let mut kept = 0;
        for part in self.endpoints {
            match part {
                Part::New(endpoint) => endpoints.push(*endpoint),
                Part::Kept(start, count) => {
                    let range = previous.get(start..start.saturating_add(count));
                    let range = range.ok_or("the change keeps endpoints that its base lacks")?;
                    kept += range.len();
                    if kept > previous.len() {
                        return Err("the change keeps more endpoints than its base has".to_owned());
                    }
                    endpoints.extend_from_slice(range);
                }
            }
        }
        endpoints.shrink_to_fit();
        Ok(Slice { revision, service: self.service, ports: self.ports, endpoints })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A slice whose endpoints have these last bytes in their addresses.
    fn slice(revision: u64, hosts: &[u8]) -> Value {
        let endpoint = |host: &u8| json!({"addresses": [format!("10.0.0.{host}")]});
        json!({
            "metadata": {"namespace": "n", "name": "s-1", "resourceVersion": revision.to_string(),
                "labels": {"kubernetes.io/service-name": "s"}},
            "ports": [{"port": 80}],
            "endpoints": Vec::from_iter(hosts.iter().map(endpoint)),
        })
    }

    #[test]
    fn changed_slice_has_only_its_new_endpoints_and_decodes_like_the_whole_object() {
        let previous = slice(1, &[1, 2, 3, 4]);
        for (hosts, new, parts) in [
            (&[1, 2, 3, 4][..], 0, 1),
            (&[1, 2, 3, 4, 5], 1, 2),
            (&[1, 5, 3, 4], 1, 3),
            (&[1, 4], 0, 2),
            (&[4, 1, 2, 3], 0, 2),
            (&[1, 1, 2, 3, 4], 1, 3),
            (&[], 0, 0),
        ] {
            let current = slice(2, hosts);
            let event = encode(Kind::Slice, Some(&previous), &current).unwrap();
            let sent = list(&event[FIELD]["endpoints"]);
            let sent_new = sent.iter().filter(|part| part.get("new").is_some()).count();
            assert_eq!((sent_new, sent.len()), (new, parts), "{hosts:?}");
            assert_eq!(decode_slice(&event, Some(&Slice::read(&previous))), Ok(Slice::read(&current)), "{hosts:?}");
        }
    }

    #[test]
    fn change_is_refused_unless_it_fits_the_known_slice() {
        let known = Slice::read(&slice(1, &[1, 2]));
        let mut event = encode(Kind::Slice, Some(&slice(1, &[1, 2])), &slice(2, &[1])).unwrap();
        assert!(decode_slice(&event, None).is_err());
        assert!(decode_slice(&event, Some(&Slice { revision: 0, ..known.clone() })).is_err());
        for (parts, is_valid) in [
            (json!([{"kept": [0, 2]}]), true),
            (json!([{"kept": [1, 2]}]), false),
            (json!([{"kept": [1, usize::MAX]}]), false),
            (json!([{"kept": [0, 2]}, {"kept": [0, 1]}]), false),
            (json!([7]), false),
        ] {
            event[FIELD]["endpoints"] = parts;
            assert_eq!(decode_slice(&event, Some(&known)).is_ok(), is_valid, "{event}");
        }
    }

    #[test]
    fn only_changes_of_slices_have_an_event_when_the_view_stays_the_same() {
        let previous = json!({"metadata": {"name": "a", "resourceVersion": "1"}});
        let current = json!({"metadata": {"name": "a", "resourceVersion": "2", "annotations": {"unused": "x"}}});
        for (kind, has_event) in [(Kind::Service, false), (Kind::Node, false), (Kind::Slice, true)] {
            assert_eq!(encode(kind, Some(&previous), &current).is_some(), has_event, "{kind:?}");
            assert!(encode(kind, None, &current).is_some(), "{kind:?}");
        }
    }

    /// Released agents and masters rely on this format. If it has to change, raise `VERSION`.
    #[test]
    fn format_of_version_1_is_unchanged() {
        let service = json!({"metadata": {"namespace": "n", "name": "s"},
            "spec": {"clusterIP": "10.96.0.7", "externalIPs": ["192.0.2.7"], "ports": [{"port": 80}]}});
        let node = json!({"metadata": {"name": "a"}, "spec": {"podCIDR": "10.1.2.0/24"}});
        let events = [
            encode(Kind::Service, None, &service),
            encode(Kind::Node, None, &node),
            encode(Kind::Slice, Some(&slice(1, &[1])), &slice(2, &[1, 2])),
        ];
        let expected = json!([
            {"metadata": {"namespace": "n", "name": "s"}, "compact": {"external_ips": ["192.0.2.7"], "service": {
                "namespace": "n", "name": "s", "addresses": ["10.96.0.7"], "headless": false, "external_name": null,
                "ports": [{"name": "", "protocol": "Tcp", "port": 80, "node_port": null}], "affinity": null,
                "internal_local": false, "external_local": false, "balancer": [], "sources": [], "health_port": null,
                "foreign": false, "floating": false}}},
            {"metadata": {"name": "a"}, "compact": {
                "name": "a", "addresses": [], "ranges": ["10.1.2.0/24"], "zone": null, "ready": false, "leaving": false,
                "bridged": false, "encryption": {"ready": false, "role": "None", "report": null},
                "probes": {"active": false, "report": null, "fault": null}}},
            {"metadata": {"namespace": "n", "name": "s-1", "resourceVersion": "2"}, "compact": {
                "base": 1, "service": "n/s", "ports": [{"name": "", "protocol": "Tcp", "port": 80}],
                "endpoints": [{"kept": [0, 1]},
                    {"new": {"address": "10.0.0.2", "ready": true, "serving": true, "terminating": false}}]}},
        ]);
        assert_eq!((VERSION, json!(events)), ("1", expected));
    }
}
