//! The index of a [`View`] by names and addresses, made once for each change of it.

use hickory_proto::rr::Name;
use network_model::view::changes::Subset;
use network_model::view::{Endpoint, Service, Slice, View};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// What questions for names of the cluster are answered from. It shares its objects with the view.
#[derive(Debug)]
pub struct Index {
    view: View,
    zone: Name,
    /// The slices of headless Services, by the Service's key. Names of other Services do not depend on endpoints.
    headless: HashMap<String, Vec<Arc<Slice>>>,
    /// Namespaces of the node's own pods, by address.
    pods: Arc<BTreeMap<IpAddr, String>>,
    /// Few clients ask for the names of addresses: made for the first who does.
    addresses: OnceLock<Addresses>,
}

/// Services and slices by address, in the order of addresses: half the size of a hash table.
#[derive(Debug)]
struct Addresses {
    services: Vec<(IpAddr, Arc<Service>)>,
    slices: Vec<(IpAddr, Arc<Slice>)>,
}

impl Index {
    /// The subset of Services that [`Self::new`] keeps from one view to the next.
    pub fn headless_services() -> Subset {
        Subset::new(|service| service.headless)
    }

    /// Indexes `view` for the names below `zone`. It reads only the objects that have changed since the last call with
    /// `headless_services`.
    pub fn new(view: &View, headless_services: &mut Subset, zone: &Name) -> Self {
        let mut headless: HashMap<String, Vec<Arc<Slice>>> = HashMap::new();
        for slice in headless_services.update(view).slices.values() {
            headless.entry(slice.service.clone()).or_default().push(Arc::clone(slice));
        }
        let mut zone = zone.to_lowercase();
        zone.set_fqdn(true);
        Self { view: view.clone(), zone, headless, pods: Arc::default(), addresses: OnceLock::new() }
    }

    /// Adds the node's own pods: their namespaces by address.
    #[must_use]
    pub fn with_pods(mut self, pods: Arc<BTreeMap<IpAddr, String>>) -> Self {
        self.pods = pods;
        self
    }

    /// The cluster's zone, in lower case.
    pub fn zone(&self) -> &Name {
        &self.zone
    }

    pub(super) fn service(&self, key: &str) -> Option<&Service> {
        self.view.services.get(key).map(Arc::as_ref)
    }

    /// The ready endpoints of a headless Service, each with its slice.
    pub(super) fn ready(&self, key: &str) -> impl Iterator<Item = (&Slice, &Endpoint)> {
        let slices = self.headless.get(key).into_iter().flatten();
        slices.flat_map(|slice| slice.endpoints.iter().filter(|one| one.ready).map(move |one| (slice.as_ref(), one)))
    }

    /// Whether a namespace has a Service.
    pub(super) fn has_namespace(&self, namespace: &str) -> bool {
        let prefix = format!("{namespace}/");
        self.view.services.range(prefix.clone()..).next().is_some_and(|(key, _)| key.starts_with(&prefix))
    }

    /// Whether a pod of `namespace` is known to have `address`.
    pub(super) fn has_pod(&self, namespace: &str, address: IpAddr) -> bool {
        let is_in = |pod: &str| pod.split_once('/').is_some_and(|(space, _)| space == namespace);
        self.pods.get(&address).is_some_and(|space| space == namespace)
            || self.endpoints_at(address).any(|(_, one)| one.pod.as_deref().is_some_and(is_in))
    }

    /// The Services that have `address` as a cluster IP.
    pub(super) fn services_at(&self, address: IpAddr) -> impl Iterator<Item = &Service> {
        at(&self.addresses().services, address).map(Arc::as_ref)
    }

    /// The endpoints that have `address`, each with its slice.
    pub(super) fn endpoints_at(&self, address: IpAddr) -> impl Iterator<Item = (&Slice, &Endpoint)> {
        at(&self.addresses().slices, address).flat_map(move |slice| {
            slice.endpoints.iter().filter(move |one| one.address == address).map(move |one| (slice.as_ref(), one))
        })
    }

    /// Whether `address` lies in a node's range of pods.
    pub(super) fn is_pod_range(&self, address: IpAddr) -> bool {
        self.view.nodes.values().any(|node| node.ranges.iter().any(|range| range.contains(&address)))
    }

    fn addresses(&self) -> &Addresses {
        self.addresses.get_or_init(|| {
            let services = self.view.services.values();
            let slices = self.view.slices.values();
            Addresses {
                services: sorted(services.flat_map(|one| one.addresses.iter().map(move |ip| (*ip, Arc::clone(one))))),
                slices: sorted(
                    slices.flat_map(|one| one.endpoints.iter().map(move |end| (end.address, Arc::clone(one)))),
                ),
            }
        })
    }
}

/// Sorts by address, and keeps each object once for an address.
fn sorted<T>(all: impl Iterator<Item = (IpAddr, Arc<T>)>) -> Vec<(IpAddr, Arc<T>)> {
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(address, object)| (*address, Arc::as_ptr(object).addr()));
    all.dedup_by(|one, other| one.0 == other.0 && Arc::ptr_eq(&one.1, &other.1));
    all.shrink_to_fit();
    all
}

fn at<T>(all: &[(IpAddr, Arc<T>)], address: IpAddr) -> impl Iterator<Item = &Arc<T>> {
    let start = all.partition_point(|(one, _)| *one < address);
    all[start..].iter().take_while(move |(one, _)| *one == address).map(|(_, object)| object)
}
