//! The state of the Ingress controller, and its problems with their remedies.

use std::collections::BTreeSet;

use explain::text::names;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{Container, Event, Pod, Service};
use k8s_openapi::api::networking::v1::IngressClass;
use objects::log_text::one_line;
use objects::pod_phase;
use serde::Serialize;

use super::manifests::{CONTROLLER, DEFAULT_CERTIFICATE, GATEWAY_SWITCH, NAME, NAMESPACE, READ_TIMEOUTS};
use super::settings::{self, CLASS, GatewayDefinitions};

/// How many pods are described before the others are only counted.
const PODS_SHOWN: usize = 3;
/// The most addresses that the schema of a Gateway's status allows.
const GATEWAY_ADDRESSES_MAX: usize = 16;
const PULL_FAILURES: [&str; 3] = ["ErrImagePull", "ImagePullBackOff", "InvalidImageName"];

/// What was read from a cluster in which the controller is enabled.
pub struct Observed {
    /// The proxies.
    pub proxies: DaemonSet,
    /// The writer of Ingress status.
    pub status_writer: Option<Deployment>,
    /// The pods of both.
    pub pods: Vec<Pod>,
    /// The load balancer.
    pub service: Option<Service>,
    /// Its warnings, while it has no address.
    pub service_events: Vec<Event>,
    /// All IngressClasses.
    pub classes: Vec<IngressClass>,
    /// The definitions of Gateway API.
    pub definitions: GatewayDefinitions,
    /// The titles of our objects that should exist and do not.
    pub missing: Vec<String>,
    /// The nodes that have lost the pod network.
    pub unreachable: Vec<String>,
}

/// The output of `enable` and `status`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    enabled: bool,
    image: String,
    ingress_class: &'static str,
    is_default_class: bool,
    gateway_api: bool,
    /// The number of nodes that should run a proxy.
    pub nodes: i32,
    /// The number of nodes whose proxy is ready.
    pub ready: i32,
    /// The number of nodes whose proxy has the current settings.
    pub updated: i32,
    /// Where clients connect.
    pub addresses: Vec<String>,
    /// Faults, each with its remedy.
    pub problems: Vec<String>,
    notes: Vec<String>,
}

fn container(set: &DaemonSet) -> Option<&Container> {
    set.spec.template.spec.as_ref()?.containers.first()
}

fn has_variable(set: &DaemonSet, name: &str) -> bool {
    let mut variables = container(set).into_iter().flat_map(|container| container.env.iter().flatten());
    variables.any(|variable| variable.name == name)
}

/// Whether the proxies are set up to serve Gateway API.
pub fn serves_gateways(set: &DaemonSet) -> bool {
    has_variable(set, GATEWAY_SWITCH)
}

/// Whether the proxies mount the Secret with the default certificate. Those of releases before 0.5.0 do not.
pub fn has_default_certificate(set: &DaemonSet) -> bool {
    let mut mounts = container(set).into_iter().flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.any(|mount| mount.name == DEFAULT_CERTIFICATE)
}

/// Whether the proxies copy the Service's addresses into Gateways. A fixed address takes precedence.
fn lists_service_addresses(set: &DaemonSet) -> bool {
    let is_fixed = |kind: &str| has_variable(set, &format!("{GATEWAY_SWITCH}_STATUSADDRESS_{kind}"));
    serves_gateways(set) && !is_fixed("IP") && !is_fixed("HOSTNAME")
}

/// The addresses of a load balancer.
pub fn addresses(service: &Service) -> Vec<String> {
    let entries = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    entries.into_iter().flatten().filter_map(|entry| entry.ip.clone().or_else(|| entry.hostname.clone())).collect()
}

/// The reason and message of a pod's waiting container.
fn waiting(pod: &Pod) -> Option<(&str, &str)> {
    let waiting = pod.status.as_ref()?.container_statuses.as_ref()?.first()?.state.as_ref()?.waiting.as_ref()?;
    Some((waiting.reason.as_deref()?, waiting.message.as_deref().unwrap_or_default()))
}

fn node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("(none yet)")
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// A node's shutdown leaves such pods behind.
fn has_ended(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).is_some_and(pod_phase::is_terminal)
}

impl Observed {
    fn image(&self) -> &str {
        container(&self.proxies).and_then(|container| container.image.as_deref()).unwrap_or_default()
    }

    fn unready_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none() && !has_ended(pod) && !is_ready(pod))
    }

    /// Whether both workloads count all their pods as current and ready. Pods on dead nodes are not counted.
    pub fn is_rolled_out(&self) -> bool {
        let proxies_are = self.proxies.status.as_ref().is_some_and(|status| {
            let desired = Some(status.desired_number_scheduled).filter(|desired| *desired > 0);
            status.observed_generation == self.proxies.metadata.generation
                && desired.is_some()
                && status.updated_number_scheduled == desired
                && status.number_available == desired
        });
        let writer_is = self.status_writer.as_ref().is_some_and(|writer| {
            writer.status.as_ref().is_some_and(|status| {
                status.observed_generation == writer.metadata.generation
                    && status.updated_replicas == status.replicas
                    && status.available_replicas.is_some_and(|available| available > 0)
            })
        });
        proxies_are && writer_is
    }

    /// A failure to pull the current image. Pods with a former image are about to be replaced.
    pub fn pull_failure(&self) -> Option<String> {
        let image = self.image();
        self.unready_pods().find_map(|pod| {
            let (reason, message) = waiting(pod).map(|(reason, message)| (reason, one_line(message)))?;
            let is_current = pod.spec.as_ref()?.containers.first()?.image.as_deref() == Some(image);
            (is_current && PULL_FAILURES.contains(&reason)).then(|| {
                format!(
                    "node {} failed to pull {image} ({reason}: {message}). Nodes keep retrying; if they cannot reach \
                     that registry, copy the image to one that they can and run `barque ingress enable --image IMAGE`",
                    node(pod)
                )
            })
        })
    }

    fn pod_problems(&self) -> Vec<String> {
        if let Some(failure) = self.pull_failure() {
            return vec![failure];
        }
        let describe = |pod: &Pod| {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let reason = waiting(pod).map(|(reason, _)| format!(" ({reason})")).unwrap_or_default();
            format!(
                "pod {name} on node {} is not ready{reason}: see `kubectl -n {NAMESPACE} describe pod {name}` and its \
                 logs",
                node(pod)
            )
        };
        let mut problems: Vec<String> = self.unready_pods().take(PODS_SHOWN).map(describe).collect();
        let others = self.unready_pods().count() - problems.len();
        if others > 0 {
            problems.push(format!("{others} more pods are not ready"));
        }
        if problems.is_empty() && !self.is_rolled_out() {
            problems.push(format!(
                "the rollout is incomplete, or no node can run Traefik: see `kubectl get nodes` and `kubectl -n \
                 {NAMESPACE} describe daemonset,deployment -l app.kubernetes.io/name={NAME}`"
            ));
        }
        problems
    }

    fn address_problem(&self) -> Option<String> {
        self.service.as_ref().filter(|service| addresses(service).is_empty())?;
        let newest = self.service_events.iter().max_by_key(|event| event.last_timestamp.as_ref().map(|time| time.0));
        let cause = newest.and_then(|event| event.message.as_ref()).map(|text| format!(" ({})", one_line(text)));
        Some(format!(
            "Service {NAMESPACE}/{NAME} has no address{}: see `kubectl -n {NAMESPACE} describe service {NAME}`",
            cause.unwrap_or_default()
        ))
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for class in self.classes.iter().filter(|class| !settings::is_owned(&class.metadata)) {
            let name = class.metadata.name.as_deref().unwrap_or_default();
            if settings::is_default(class) {
                notes.push(format!(
                    "the default IngressClass is {name}: set `ingressClassName: {CLASS}` to use Traefik"
                ));
            }
            if class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER) {
                notes.push(format!(
                    "IngressClass {name} also names Traefik: if another Traefik runs, remove one of the two, or they \
                     overwrite each other's Ingress status"
                ));
            }
        }
        if !READ_TIMEOUTS.iter().all(|name| has_variable(&self.proxies, name)) {
            notes.push("uploads are cut off after 60 s: run `barque ingress enable` to update the settings".into());
        }
        if !has_default_certificate(&self.proxies) {
            notes.push("rollouts can fail requests on busy nodes: run `barque ingress enable` to end that".into());
        }
        if self.status_writer.as_ref().is_some_and(has_empty_dir) {
            notes.push("`kubectl drain` needs --delete-emptydir-data: run `barque ingress enable` to end that".into());
        }
        match &self.definitions {
            GatewayDefinitions::Complete if !serves_gateways(&self.proxies) => {
                notes.push("Gateway API is installed: run `barque ingress enable` to serve it".into());
            }
            GatewayDefinitions::Incomplete(missing) => notes.push(format!(
                "Gateway API lacks {}: install its release 1.5 or later, then run `barque ingress enable`",
                missing.join(", ")
            )),
            _ => {}
        }
        let count = self.service.as_ref().map_or(0, |service| addresses(service).len());
        if count > GATEWAY_ADDRESSES_MAX && lists_service_addresses(&self.proxies) {
            notes.push(format!(
                "Gateways get no status, because it holds at most {GATEWAY_ADDRESSES_MAX} addresses and Traefik has \
                 {count}: use an address pool, or run `kubectl -n {NAMESPACE} set env daemonset/{NAME} \
                 {GATEWAY_SWITCH}_STATUSADDRESS_HOSTNAME=NAME` with the cluster's DNS name"
            ));
        }
        notes
    }

    /// How many nodes have a proxy that is ready and has the pod network, and how many should have one.
    fn readiness(&self) -> (i32, i32) {
        let status = self.proxies.status.clone().unwrap_or_default();
        if self.unreachable.is_empty() {
            return (status.number_ready, status.desired_number_scheduled);
        }
        // The DaemonSet does not count a node that is tainted for being cut off.
        let is_proxy = |pod: &&Pod| pod.metadata.owner_references.iter().flatten().any(|one| one.kind == "DaemonSet");
        let nodes: BTreeSet<&str> = self.pods.iter().filter(is_proxy).filter(|pod| is_ready(pod)).map(node).collect();
        let lost = self.unreachable.iter().filter(|name| nodes.contains(name.as_str())).count();
        let [ready, all] = [nodes.len() - lost, nodes.len()].map(|count| i32::try_from(count).unwrap_or(i32::MAX));
        (ready, all.max(status.desired_number_scheduled))
    }

    /// Builds the report.
    pub fn report(&self) -> Report {
        let status = self.proxies.status.clone().unwrap_or_default();
        let mut problems = Vec::new();
        if !self.missing.is_empty() {
            problems.push(format!("objects are missing ({}): run `barque ingress enable`", self.missing.join(", ")));
        }
        if !self.unreachable.is_empty() {
            problems.push(format!(
                "the pod network is broken on {}, so Traefik does not reach all backends: run `barque status`",
                names(&self.unreachable)
            ));
        }
        let (ready, nodes) = self.readiness();
        let mut notes = self.notes();
        let is_serving = self.is_rolled_out() && self.pull_failure().is_none();
        if is_serving { &mut notes } else { &mut problems }.extend(self.pod_problems());
        // The addresses are those of nodes with a ready pod.
        if status.number_ready > 0 {
            problems.extend(self.address_problem());
        }
        let is_our_default = |class: &IngressClass| settings::is_owned(&class.metadata) && settings::is_default(class);
        Report {
            enabled: true,
            image: self.image().to_owned(),
            ingress_class: CLASS,
            is_default_class: self.classes.iter().any(is_our_default),
            gateway_api: serves_gateways(&self.proxies),
            nodes,
            ready,
            updated: status.updated_number_scheduled.unwrap_or(0),
            addresses: self.service.as_ref().map(addresses).unwrap_or_default(),
            problems,
            notes,
        }
    }
}

impl Report {
    /// The text for people, without the problems.
    pub fn text(&self) -> String {
        let addresses = if self.addresses.is_empty() { "none".to_owned() } else { self.addresses.join(", ") };
        let mut lines = vec![
            format!("Traefik       ready on {} of {} nodes ({})", self.ready, self.nodes, self.image),
            format!("Addresses     {addresses} (ports 80 and 443)"),
            format!("IngressClass  {CLASS}{}", if self.is_default_class { " (default)" } else { "" }),
            format!("GatewayClass  {}", if self.gateway_api { CLASS } else { "none" }),
        ];
        lines.extend(self.notes.iter().map(|note| format!("Note: {note}.")));
        lines.join("\n")
    }
}

/// Whether the status writer still has the volume that release 0.4.0 gave it.
fn has_empty_dir(writer: &Deployment) -> bool {
    let mut volumes = writer.spec.template.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| volume.name == "tmp" && volume.empty_dir.is_some())
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn typed<T: DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    fn healthy() -> Observed {
        let container = json!({
            "name": "c", "image": "new", "env": READ_TIMEOUTS.map(|name| json!({"name": name})),
            "volumeMounts": [{"name": DEFAULT_CERTIFICATE, "mountPath": "/certificate"}],
        });
        Observed {
            proxies: typed(json!({
                "metadata": {"generation": 2},
                "spec": {"selector": {}, "template": {"spec": {"containers": [container]}}},
                "status": {"observedGeneration": 2, "desiredNumberScheduled": 3, "updatedNumberScheduled": 3,
                    "numberAvailable": 3, "numberReady": 3},
            })),
            status_writer: Some(typed(json!({
                "metadata": {"generation": 1},
                "status": {"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1},
            }))),
            pods: Vec::new(),
            service: Some(typed(json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}))),
            service_events: Vec::new(),
            classes: Vec::new(),
            definitions: GatewayDefinitions::Absent,
            missing: Vec::new(),
            unreachable: Vec::new(),
        }
    }

    #[test]
    fn rollout_is_incomplete_with_a_stale_status_or_no_eligible_node() {
        assert_eq!(healthy().report().problems, [""; 0]);
        let mut stale = healthy();
        stale.proxies.metadata.generation = Some(3);
        assert!(!stale.is_rolled_out());
        let mut empty = healthy();
        empty.proxies.status =
            Some(typed(json!({"observedGeneration": 2, "updatedNumberScheduled": 0, "numberAvailable": 0})));
        assert!(empty.report().problems[0].contains("no node can run Traefik"));
    }

    #[test]
    fn proxy_on_a_node_without_the_pod_network_is_not_ready() {
        let proxy = |node: &str| {
            typed(json!({"metadata": {"ownerReferences": [{"kind": "DaemonSet"}]}, "spec": {"nodeName": node},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]}}))
        };
        let pods = vec![proxy("a"), proxy("b"), proxy("c")];
        let report = Observed { pods, unreachable: vec!["b".into()], ..healthy() }.report();
        assert!(report.text().contains("ready on 2 of 3 nodes") && report.problems[0].contains("broken on b,"));
    }

    #[test]
    fn only_the_current_image_counts_as_a_pull_failure() {
        let with_pod = |image: &str| {
            let state = json!({"waiting": {"reason": "ErrImagePull", "message": "not\u{1b}[0m\nfound"}});
            let pod = typed(json!({
                "metadata": {"name": "p"},
                "spec": {"nodeName": "n", "containers": [{"name": "c", "image": image}]},
                "status": {"containerStatuses": [{"state": state}]},
            }));
            Observed { pods: vec![pod], status_writer: None, ..healthy() }
        };
        assert!(with_pod("new").pull_failure().unwrap().starts_with("node n failed to pull new (ErrImagePull: not f"));
        assert_eq!(with_pod("old").pull_failure(), None);
        assert!(with_pod("old").report().problems[0].starts_with("pod p on node n is not ready (ErrImagePull)"));
    }

    #[test]
    fn missing_load_balancer_address_is_explained_by_the_newest_event() {
        let event = |time: &str, message: &str| typed(json!({"lastTimestamp": time, "message": message}));
        let service_events = vec![event("2026-01-02T00:00:00Z", "port used"), event("2026-01-01T00:00:00Z", "old")];
        let observed = Observed { service: Some(Service::default()), service_events, ..healthy() };
        assert!(observed.report().problems[0].contains("has no address (port used)"));
    }

    #[test]
    fn pods_of_rebooted_or_dead_nodes_are_not_reported_as_problems() {
        let pod = |name: &str, phase: &str| typed(json!({"metadata": {"name": name}, "status": {"phase": phase}}));
        let report = Observed { pods: vec![pod("rebooted", "Failed"), pod("dead", "Running")], ..healthy() }.report();
        assert_eq!(report.problems, [""; 0]);
        assert!(matches!(&report.notes[..], [note] if note.starts_with("pod dead ")), "{:?}", report.notes);
    }

    #[test]
    fn report_notes_when_addresses_exceed_the_gateway_status_limit() {
        let notes = |count: usize, variables: &[&str]| {
            let addresses = Vec::from_iter((0..count).map(|last| json!({"ip": format!("192.0.2.{last}")})));
            let service = Some(typed(json!({"status": {"loadBalancer": {"ingress": addresses}}})));
            let mut observed = Observed { service, ..healthy() };
            let variables = variables.iter().map(|end| typed(json!({"name": format!("{GATEWAY_SWITCH}{end}")})));
            observed.proxies.spec.template.spec.as_mut().unwrap().containers[0]
                .env
                .as_mut()
                .unwrap()
                .append(&mut variables.collect());
            observed.notes().len()
        };
        let with_name = ["", "_STATUSADDRESS_HOSTNAME"];
        assert_eq!([notes(17, &[""]), notes(16, &[""]), notes(17, &[]), notes(17, &with_name)], [1, 0, 0, 0]);
    }

    #[test]
    fn status_writer_with_an_empty_dir_gets_a_note() {
        let mut observed = healthy();
        assert!(!observed.report().text().contains("--delete-emptydir-data"));
        observed.status_writer.as_mut().unwrap().spec.template.spec =
            Some(typed(json!({"volumes": [{"name": "tmp", "emptyDir": {}}]})));
        assert!(observed.report().text().contains("--delete-emptydir-data: run `barque ingress enable`"));
    }

    #[test]
    fn proxies_without_a_read_timeout_get_a_note_until_they_are_enabled_again() {
        let mut observed = healthy();
        observed.proxies.spec.template.spec.as_mut().unwrap().containers[0].env = None;
        assert!(observed.report().text().contains("cut off after 60 s: run `barque ingress enable`"));
        let mut manifests = super::super::manifests::possible().into_iter();
        observed.proxies = typed(manifests.find(|it| it.object["kind"] == "DaemonSet").unwrap().object);
        assert!(!observed.report().text().contains("cut off"));
    }

    #[test]
    fn proxies_without_a_default_certificate_get_a_note() {
        let mut observed = healthy();
        assert_eq!(observed.notes(), [""; 0]);
        observed.proxies.spec.template.spec.as_mut().unwrap().containers[0].volume_mounts = None;
        assert!(observed.report().text().contains("on busy nodes: run `barque ingress enable`"));
    }
}
