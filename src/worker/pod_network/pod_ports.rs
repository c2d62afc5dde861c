//! The ports of pods with `hostNetwork` that `loadBalancerSourceRanges` restrict.
//!
//! Such a pod listens like any program of the machine, and the ranges must not lock anybody out of those. So they apply
//! only while every socket at the port belongs to a container of the Service's pod.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use base::blocking;
use network_model::view::changes::Subset;
use network_model::view::{Protocol, View};
use router::rules::PodPort;

use crate::context::Context;
use crate::listeners;

/// The container ids of this node's pods with `hostNetwork`, by `namespace/name`.
type Pods = BTreeMap<String, Vec<String>>;
/// Ports, each with the ids of the containers that may listen there.
type Wanted = BTreeMap<PodPort, Vec<String>>;

/// The last result, which saves reading `/proc` at each change of a Service.
pub(crate) struct Restricted {
    /// The Services with source ranges.
    services: Subset,
    wanted: Wanted,
    ports: BTreeSet<PodPort>,
}

impl Restricted {
    pub fn new() -> Self {
        let services = Subset::new(|service| !service.sources.is_empty());
        Self { services, wanted: Wanted::new(), ports: BTreeSet::new() }
    }

    /// Makes the next update examine the listeners again.
    pub fn forget_listeners(&mut self) {
        self.wanted.clear();
        self.ports.clear();
    }

    /// The restricted ports. Their listeners are examined again only if ports or containers have changed.
    pub async fn update(&mut self, context: &Context, view: &View) -> BTreeSet<PodPort> {
        let wanted = wanted(self.services.update(view), &host_network_pods(context));
        if wanted != self.wanted {
            self.wanted.clone_from(&wanted);
            self.ports = blocking(move || without_other_listeners(wanted)).await.unwrap_or_else(|error| {
                tracing::warn!(error, "failed to find the listeners of hostNetwork pods, source ranges do not apply");
                BTreeSet::new()
            });
        }
        self.ports.clone()
    }
}

fn host_network_pods(context: &Context) -> Pods {
    let (snapshot, mut all) = (context.snapshot(), Pods::new());
    for (pod, observed) in snapshot.pods.values() {
        if observed.sandboxes.iter().any(|sandbox| sandbox.host_network) {
            let ids = observed.containers.iter().map(|one| one.id.clone());
            all.entry(format!("{}/{}", pod.namespace, pod.name)).or_default().extend(ids);
        }
    }
    all
}

/// The ports of the Services in `view` that have one of these pods as an endpoint at the same port.
fn wanted(view: &View, pods: &Pods) -> Wanted {
    let mut all = Wanted::new();
    if pods.is_empty() {
        return all;
    }
    for slice in view.slices.values() {
        let Some(service) = view.services.get(&slice.service) else { continue };
        // A slice that was written by hand can name any pod.
        let is_own = |pod: &&String| pod.split_once('/').is_some_and(|(namespace, _)| namespace == service.namespace);
        let names = slice.endpoints.iter().filter_map(|endpoint| endpoint.pod.as_ref()).filter(is_own);
        for ids in names.filter_map(|name| pods.get(name)) {
            for port in &service.ports {
                if slice.ports.iter().any(|one| one.protocol == port.protocol && one.port == Some(port.port)) {
                    let port = PodPort { service: slice.service.clone(), protocol: port.protocol, port: port.port };
                    all.entry(port).or_default().extend_from_slice(ids);
                }
            }
        }
    }
    all
}

/// Those at which no other program listens. A port without any listener counts, so that it stays closed while a
/// container restarts.
fn without_other_listeners(wanted: Wanted) -> io::Result<BTreeSet<PodPort>> {
    let mut kept = BTreeSet::new();
    for (port, ids) in wanted.into_iter().filter(|(port, _)| port.protocol != Protocol::Sctp) {
        if are_held_by(Path::new("/proc"), &ids, listeners::inodes(port.protocol, port.port)?)? {
            kept.insert(port);
        }
    }
    Ok(kept)
}

/// Whether the processes of these containers have all these sockets open.
fn are_held_by(proc: &Path, ids: &[String], mut inodes: BTreeSet<u64>) -> io::Result<bool> {
    // A process can end at any moment, and then holds nothing.
    let is_member = |process: &fs::DirEntry| {
        fs::read_to_string(process.path().join("cgroup")).is_ok_and(|cgroup| ids.iter().any(|id| cgroup.contains(id)))
    };
    let members = fs::read_dir(proc)?.flatten().filter(is_member);
    let files = members.flat_map(|process| fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten());
    let mut held = files.filter_map(|file| {
        let target = fs::read_link(file.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse::<u64>().ok()
    });
    while !inodes.is_empty() {
        let Some(inode) = held.next() else { return Ok(false) };
        inodes.remove(&inode);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::fs::symlink;
    use std::sync::Arc;

    use network_model::view::{Service, Slice};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_restricted_service_with_its_own_host_network_pod_here_wants_its_port() {
        for (ranges, (namespace, name), expected) in [
            (json!(["10.0.0.0/8"]), ("web", "here"), vec![443]),
            (json!([]), ("web", "here"), vec![]),
            (json!(["10.0.0.0/8"]), ("web", "elsewhere"), vec![]),
            (json!(["10.0.0.0/8"]), ("other", "here"), vec![]),
        ] {
            let service = Service::read(&json!({
                "metadata": {"namespace": "web", "name": "edge"},
                "spec": {"type": "LoadBalancer", "clusterIP": "10.2.0.9", "ports": [{"port": 22}, {"port": 443}],
                    "loadBalancerSourceRanges": ranges},
            }));
            let target = json!({"kind": "Pod", "namespace": namespace, "name": name});
            let endpoints = json!([{"addresses": ["192.0.2.1"], "targetRef": target}]);
            let mut slice = Slice::read(&json!({"ports": [{"port": 443}], "endpoints": endpoints}));
            slice.service = service.key();
            let slices = Arc::new([(service.key(), Arc::new(slice))].into());
            let services = Arc::new([(service.key(), Arc::new(service))].into());
            let view = View { services, slices, ..View::default() };
            let pods = ["web/here", "other/here"].map(|pod| (pod.to_owned(), Vec::new())).into();
            let found = wanted(Restricted::new().services.update(&view), &pods);
            assert_eq!(Vec::from_iter(found.keys().map(|one| one.port)), expected, "{ranges} {namespace}/{name}");
        }
    }

    #[test]
    fn sockets_are_a_containers_only_if_its_processes_hold_all_of_them() {
        let proc = tempfile::tempdir().unwrap();
        for (pid, cgroup, inode) in [("1", "0::/ssh.service", 7), ("2", "0::/docker-abc.scope", 8)] {
            let process = proc.path().join(pid);
            fs::create_dir_all(process.join("fd")).unwrap();
            fs::write(process.join("cgroup"), cgroup).unwrap();
            symlink(format!("socket:[{inode}]"), process.join("fd/3")).unwrap();
        }
        for (inodes, expected) in [(vec![], true), (vec![8], true), (vec![7], false), (vec![7, 8], false)] {
            let held = are_held_by(proc.path(), &["abc".to_owned()], inodes.iter().copied().collect()).unwrap();
            assert_eq!(held, expected, "{inodes:?}");
        }
    }

    #[test]
    fn port_is_not_restricted_while_another_program_listens_beyond_loopback() {
        let own_cgroup = fs::read_to_string("/proc/self/cgroup").unwrap();
        for (address, id, expected) in
            [("0.0.0.0", &*own_cgroup, 1), ("0.0.0.0", "other", 0), ("127.0.0.1", "other", 1)]
        {
            let listener = TcpListener::bind((address, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            let port = PodPort { service: String::new(), protocol: Protocol::Tcp, port };
            let kept = without_other_listeners([(port, vec![id.to_owned()])].into());
            assert_eq!(kept.unwrap().len(), expected, "{address} {id}");
        }
    }
}
