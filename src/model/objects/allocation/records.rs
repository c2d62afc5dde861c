//! Records of allocated cluster IPs and node ports: one object each, so that two transactions cannot allocate the same
//! one.
//!
//! The record of an address is an IPAddress, as upstream since 1.33. The record of a node port is an object of a
//! resource of our own, which the API does not serve: upstream keeps a bitmap, which every allocation would have to
//! rewrite.

use std::net::IpAddr;
use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::managed_fields::{self, Manager};
use crate::{Error, Key, Kind, Object, Resource, canonical, kind, lifecycle, time};

/// Resource of the records of addresses.
pub const ADDRESSES: &str = "ipaddresses.networking.k8s.io";
/// Resource of the records of node ports. A group without a dot cannot be a custom resource's.
pub const NODE_PORTS: &str = "nodeports.barque";
/// Resource of the ranges of cluster IPs.
pub const RANGES: &str = "servicecidrs.networking.k8s.io";
/// Name of the range that every cluster has.
pub const DEFAULT_RANGE: &str = "kubernetes";

const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR: &str = "ipallocator.k8s.io";
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";

static NODE_PORT: LazyLock<Kind> = LazyLock::new(|| Kind::undeclared("barque", "v1", "NodePort", "nodeports", false));

/// A Service, as a record names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Holder {
    /// The Service of a key.
    pub fn of(key: &Key) -> Self {
        Self { namespace: key.namespace.to_string(), name: key.name.to_string() }
    }

    /// The Service that a record names; `None` when it names something else.
    pub fn named_by(record: &Value) -> Option<Self> {
        let parent = &record["spec"]["parentRef"];
        let text = |field: &str| parent[field].as_str().unwrap_or("").to_owned();
        let ours = parent["resource"] == "services" && text("group").is_empty();
        ours.then(|| Self { namespace: text("namespace"), name: text("name") })
    }

    /// Its key.
    pub fn key(&self) -> Key {
        Key::new("services", &self.namespace, &self.name)
    }

    fn reference(&self) -> Value {
        json!({"resource": "services", "namespace": self.namespace, "name": self.name})
    }
}

/// An address or a port that is allocated to a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServiceResource {
    /// A cluster IP.
    Address(IpAddr),
    /// A node port, whatever the protocol.
    Port(u16),
}

impl ServiceResource {
    /// The key of its record.
    pub fn key(&self) -> Key {
        match self {
            Self::Address(address) => Key::new(ADDRESSES, "", &address.to_string()),
            Self::Port(port) => Key::new(NODE_PORTS, "", &port.to_string()),
        }
    }

    /// The address or port whose record has this key.
    pub fn of(key: &Key) -> Option<Self> {
        match key.resource.as_str() {
            ADDRESSES => key.name.parse().ok().map(Self::Address),
            NODE_PORTS => key.name.parse().ok().map(Self::Port),
            _ => None,
        }
    }

    /// A new record for a holder.
    ///
    /// # Errors
    /// [`Error`] when it is no valid object, which it always is.
    pub fn record(&self, holder: &Holder, uid: &str, now: Timestamp) -> Result<Object, Error> {
        let (kind, mut record): (&Kind, Value) = match self {
            Self::Address(address) => {
                let family = super::Family::of(*address).as_str();
                let kind = kind::by_resource(&Resource::from(ADDRESSES)).ok_or(Error::Missing("the kind IPAddress"))?;
                let labels = json!({MANAGED_BY: ALLOCATOR, FAMILY: family});
                (kind, json!({"metadata": {"name": address.to_string(), "labels": labels}}))
            }
            Self::Port(port) => (&NODE_PORT, json!({"metadata": {"name": port.to_string()}})),
        };
        record["apiVersion"] = json!(kind.api_version());
        record["kind"] = json!(kind.kind);
        record["spec"] = json!({"parentRef": holder.reference()});
        let refused = |status: crate::Status| Error::Malformed(status.message);
        lifecycle::prepare_create(kind, &mut record, uid, &time::format(now), "").map_err(refused)?;
        if matches!(self, Self::Address(_)) {
            canonical::canonicalize(kind, &mut record).map_err(refused)?;
            managed_fields::track(kind, None, &mut record, Manager::API_SERVER, &time::format(now));
        }
        Object::new(kind, &record)
    }
}

/// A new record of a resource that the API does not serve.
pub(crate) fn hidden(kind: &Kind, name: &str, spec: Value, uid: &str, now: Timestamp) -> Result<Object, Error> {
    let mut record =
        json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": {"name": name}, "spec": spec});
    let refused = |status: crate::Status| Error::Malformed(status.message);
    lifecycle::prepare_create(kind, &mut record, uid, &time::format(now), "").map_err(refused)?;
    Object::new(kind, &record)
}

/// Whether this allocator made the record. A user may create an IPAddress to keep an address for another purpose.
pub fn is_ours(key: &Key, meta: &crate::IndexedMeta) -> bool {
    key.resource.as_str() == NODE_PORTS || meta.label(MANAGED_BY) == Some(ALLOCATOR)
}
