//! Endpoints at masters' addresses. Whoever may write endpoints could otherwise reach masters from the address of a node,
//! which their firewalls let in.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use base::resolve::{HostResolver, TTL};
use client::Endpoints;
use network_model::view::changes::{Objects, differences, replace};
use network_model::view::{Endpoint, Slice, View};
use tokio::sync::watch;

/// The Service that leads to the masters on purpose.
const API: &str = "default/kubernetes";

/// Keeps `named` at the addresses of the masters that have host names; `own` is the address of this machine.
pub(crate) async fn resolve_names(masters: Endpoints, own: IpAddr, named: watch::Sender<BTreeSet<IpAddr>>) {
    let (resolver, mut replaced) = (HostResolver::default(), masters.subscribe());
    loop {
        let mut names: Vec<String> = masters.addresses().iter().map(|master| master.host().to_owned()).collect();
        names.retain(|host| host.parse::<IpAddr>().is_err());
        let mut found = resolver.resolve(&names).await;
        found.addresses.extend(found.names_this_machine.then_some(own));
        named.send_if_modified(|known| std::mem::replace(known, found.addresses.clone()) != found.addresses);
        tokio::select! {
            changed = replaced.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(TTL), if !names.is_empty() => {}
        }
    }
}

/// The addresses of all masters. `named` is from [`resolve_names`].
pub(crate) fn addresses(masters: &Endpoints, named: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    masters.addresses().iter().filter_map(|master| master.host().parse().ok()).chain(named.iter().copied()).collect()
}

/// Removes the endpoints at masters' addresses from successive views. It reads only the slices that have changed.
#[derive(Default)]
pub(crate) struct Filter {
    masters: BTreeSet<IpAddr>,
    /// The slices of the last view.
    examined: Arc<Objects<Slice>>,
    /// The slices among them that have an endpoint at a master's address, except those of the API.
    affected: Arc<Objects<Slice>>,
}

impl Filter {
    /// The view without endpoints at addresses of `masters`, except for the API itself and for pods that use the
    /// address of their node.
    pub fn apply(&mut self, view: &View, masters: BTreeSet<IpAddr>) -> View {
        if masters != self.masters {
            *self = Self { masters, ..Self::default() };
        }
        let is_at_master = |one: &Endpoint| self.masters.contains(&one.address);
        for (key, _, slice) in differences(&self.examined, &view.slices) {
            let affected = slice.filter(|slice| slice.service != API && slice.endpoints.iter().any(is_at_master));
            replace(&mut self.affected, key, affected);
        }
        self.examined = Arc::clone(&view.slices);

        let is_pod = |one: &Endpoint| {
            let node = one.node.as_ref().and_then(|node| view.nodes.get(node));
            one.pod.is_some() && node.is_some_and(|node| node.addresses.contains(&one.address))
        };
        let is_left_out = |one: &Endpoint| is_at_master(one) && !is_pod(one);
        let mut filtered = view.clone();
        // There is hardly ever such a slice, and then nothing is copied.
        for (key, slice) in self.affected.iter().filter(|(_, slice)| slice.endpoints.iter().any(is_left_out)) {
            let mut slice = Slice::clone(slice);
            slice.endpoints.retain(|one| !is_left_out(one));
            replace(&mut filtered.slices, key, Some(&Arc::new(slice)));
        }
        filtered
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use network_model::view::Node;
    use serde_json::{Value, json};
    use std::collections::BTreeMap;

    #[test]
    fn endpoints_at_master_addresses_are_dropped_except_for_pods_and_the_api() {
        let slice = |service: &str, endpoints: Value| {
            let (namespace, name) = service.split_once('/').unwrap();
            let labels = json!({"kubernetes.io/service-name": name});
            let metadata = json!({"namespace": namespace, "name": name, "labels": labels});
            (service.to_owned(), Arc::new(Slice::read(&json!({"metadata": metadata, "endpoints": endpoints}))))
        };
        let pod = json!({"kind": "Pod", "namespace": "d", "name": "p"});
        let node = json!({"metadata": {"name": "a"},
            "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        let mut view = View {
            slices: Arc::new(BTreeMap::from([
                slice(API, json!([{"addresses": ["192.0.2.1"]}])),
                slice("d/hand", json!([{"addresses": ["192.0.2.1"]}, {"addresses": ["192.0.2.9"]}])),
                slice("d/pod", json!([{"addresses": ["192.0.2.1"], "nodeName": "a", "targetRef": pod}])),
                slice("d/false", json!([{"addresses": ["192.0.2.2"], "nodeName": "a", "targetRef": pod}])),
            ])),
            nodes: Arc::new(BTreeMap::from([("a".to_owned(), Arc::new(Node::read(&node)))])),
            ..View::default()
        };
        let masters = BTreeSet::from(["192.0.2.1", "192.0.2.2"].map(|one| one.parse().unwrap()));
        let mut filter = Filter::default();
        let mut counts = |view: &View| {
            let left = filter.apply(view, masters.clone());
            Vec::from_iter(left.slices.iter().map(|(service, slice)| format!("{service} {}", slice.endpoints.len())))
        };
        assert_eq!(counts(&view), ["d/false 0", "d/hand 1", "d/pod 1", "default/kubernetes 1"]);

        let slices = Arc::make_mut(&mut view.slices);
        slices.remove("d/false");
        slices.extend([slice("d/new", json!([{"addresses": ["192.0.2.2"]}]))]);
        view.nodes = Arc::default();
        assert_eq!(counts(&view), ["d/hand 1", "d/new 0", "d/pod 0", "default/kubernetes 1"]);

        assert!(Arc::ptr_eq(&filter.apply(&view, BTreeSet::new()).slices, &view.slices));
        assert!(filter.apply(&view, masters).slices["d/new"].endpoints.is_empty());
    }
}
