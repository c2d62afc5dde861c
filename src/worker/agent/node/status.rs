//! The Node object and its status. Pure.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use client::Rollback;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerImage;
use objects::quantity::Quantity;
use objects::{conditions, policy_enforcement, time};
use placement::{Amounts, claims};
use runtime::Info;
use serde_json::{Map, Value, json};

use crate::pressure::{Conditions, Pressure};
use crate::status_patch::status_patch;
use crate::{MachineStop, Options};

/// The reported kubelet version: that of the API, and Barque's after the plus sign.
pub(crate) fn version() -> String {
    format!("{}+barque.{}", versions::KUBERNETES, versions::release())
}

/// Whether a node's pods are on the container engine's bridge, where they reach less. Not `NetworkUnavailable`, which
/// keeps pods away from a node.
const PODS_ON_BRIDGE: &str = "PodsOnBridge";
/// Whether pods run on a node that the cluster does not know; absent on others.
const UNKNOWN_PODS: &str = "UnknownPods";
/// Whether the cluster has lost writes that a node saw, until an administrator acknowledges it; absent on others.
const WENT_BACK: &str = "ClusterWentBack";
/// Whether the kernel lacks a cgroup controller for the limits of containers; absent on other nodes.
const LIMITS_NOT_ENFORCED: &str = "LimitsNotEnforced";
/// Whether pods can take what is reserved for the system; absent on other nodes.
const RESERVATION_NOT_ENFORCED: &str = "ReservationNotEnforced";
/// Whether an eviction threshold is above the capacity of its resource; absent on other nodes.
const THRESHOLD_IGNORED: &str = "EvictionThresholdIgnored";
/// The conditions that are removed when they no longer hold.
const TRANSIENT_CONDITIONS: [&str; 5] =
    [UNKNOWN_PODS, WENT_BACK, THRESHOLD_IGNORED, RESERVATION_NOT_ENFORCED, LIMITS_NOT_ENFORCED];
/// The annotation of a Node that acknowledges all rollbacks up to a time, in seconds since 1970.
const ACKNOWLEDGED: &str = "barque.io/rollback-acknowledged";

/// What the Node object is made from.
#[derive(Debug, Clone)]
pub(crate) struct NodeFacts {
    pub options: Options,
    /// The node's IPv6 address beside that of the options, in a cluster with IPv6.
    pub ipv6: Option<Ipv6Addr>,
    /// The address at which pods reach a node that has a loopback address.
    pub local_address: Option<IpAddr>,
    pub info: Info,
    pub capacity: Amounts,
    pub allocatable: Amounts,
    /// The port under which masters reach this agent.
    pub port: u16,
    /// The machine id and the boot id; empty where the machine has none.
    pub machine: (String, String),
    /// The volumes of storage drivers and NFS servers that pods of the node use.
    pub volumes_in_use: BTreeSet<String>,
    /// The largest images on the node's engine.
    pub images: Arc<Vec<ContainerImage>>,
}

impl NodeFacts {
    /// The node's part of the machine's resources; `disk_bytes` is the size of the disk for pods.
    pub fn capacity(options: &Options, info: &Info, disk_bytes: u64) -> Amounts {
        let part = |whole: u64| i64::try_from(whole / u64::from(options.share.max(1))).unwrap_or(i64::MAX);
        Amounts {
            cpu_milli: part(info.cpu_millis),
            memory: part(info.memory_bytes),
            ephemeral_storage: part(disk_bytes),
            pods: i64::from(options.pods_max),
            ..Amounts::default()
        }
    }

    /// The labels of the Node.
    pub fn labels(&self) -> Map<String, Value> {
        let mut labels = Map::new();
        for (key, value) in &self.options.labels {
            labels.insert(key.clone(), json!(value));
        }
        for (key, value) in [
            ("kubernetes.io/hostname", self.options.node.as_str()),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", &self.info.architecture),
            ("beta.kubernetes.io/os", "linux"),
            ("beta.kubernetes.io/arch", &self.info.architecture),
        ] {
            labels.insert(key.to_owned(), json!(value));
        }
        labels
    }

    /// The Node to create.
    pub fn node(&self) -> Value {
        let taints = &self.options.taints;
        // An import that follows the node's join at once must not take the agent for one of an older release.
        let annotations =
            if self.options.hollow { json!({}) } else { json!({image_model::api::CAPABLE_ANNOTATION: "true"}) };
        json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": self.options.node, "labels": self.labels(), "annotations": annotations},
            "spec": if taints.is_empty() { json!({}) } else { json!({"taints": taints}) },
        })
    }

    /// The patch that writes [`Self::status`] to `node`.
    pub fn patch(&self, node: &Value, problems: &NodeProblems, volume_room: Option<u64>, now: Timestamp) -> Value {
        let status = self.status(&node["status"], problems, volume_room, now);
        status_patch(node["metadata"]["uid"].as_str().unwrap_or_default(), status, |_| true, &TRANSIENT_CONDITIONS)
    }

    /// The present status, without its condition `Ready` if the machine has booted since. That condition then gets a new
    /// transition time even if no master has seen the node down, as after a power cut of all machines. The time tells
    /// which exits of containers the reboot has caused.
    fn since_boot<'a>(&self, last: &'a Value) -> Cow<'a, Value> {
        let mut last = Cow::Borrowed(last);
        if last["nodeInfo"]["bootID"].as_str().is_some_and(|known| known != self.machine.1) {
            conditions::remove(last.to_mut(), "Ready");
        }
        last
    }

    /// The agent's part of the status; `last` is the present one, and `volume_room` the bytes that local volumes may take.
    fn status(&self, last: &Value, problems: &NodeProblems, volume_room: Option<u64>, now: Timestamp) -> Value {
        let kibibytes = |bytes: i64| Quantity::from_bytes(bytes / 1024 * 1024).to_string();
        let list = |amounts: &Amounts| {
            let mut list = json!({
                "cpu": Quantity::from_milli(amounts.cpu_milli).to_string(),
                "memory": kibibytes(amounts.memory),
                "ephemeral-storage": kibibytes(amounts.ephemeral_storage),
                "pods": amounts.pods.to_string(),
            });
            if let Some(room) = volume_room {
                list[claims::ROOM] = json!(kibibytes(i64::try_from(room).unwrap_or(i64::MAX)));
            }
            list
        };
        let own = std::iter::once(self.local_address.unwrap_or(self.options.address)).chain(self.ipv6.map(IpAddr::V6));
        // Nothing must connect to a hollow node, or route to it.
        let own = own.filter(|_| !self.options.hollow).map(|address| ("InternalIP", address.to_string()));
        // Programs outside a local cluster reach its nodes at their loopback addresses.
        let external = self.options.external_address.or(self.local_address.and(Some(self.options.address)));
        let external = external.map(|address| ("ExternalIP", address.to_string()));
        let addresses = own.chain(external).chain([("Hostname", self.options.node.clone())]);
        let addresses = addresses.map(|(kind, address)| json!({"type": kind, "address": address}));
        let mut allocatable = list(&self.allocatable);
        for (name, amount) in extended_resource_changes(last) {
            allocatable[name] = amount.clone();
        }
        json!({
            "capacity": list(&self.capacity),
            "allocatable": allocatable,
            "addresses": addresses.collect::<Vec<_>>(),
            "conditions": own_conditions(&self.since_boot(last), problems, self.info.features.unenforced.message(), now),
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.port}},
            "volumesInUse": if self.volumes_in_use.is_empty() { Value::Null } else { json!(self.volumes_in_use) },
            "images": if self.images.is_empty() { Value::Null } else { json!(*self.images) },
            "runtimeHandlers": Vec::from_iter(self.info.handlers.iter().map(|name| json!({"name": name}))),
            "nodeInfo": {
                "machineID": self.machine.0,
                "systemUUID": self.machine.0,
                "bootID": self.machine.1,
                "kernelVersion": self.info.kernel,
                "osImage": self.info.os_image,
                "containerRuntimeVersion": format!("{}://{}", self.info.engine, self.info.version),
                "kubeletVersion": version(),
                "kubeProxyVersion": version(),
                "operatingSystem": "linux",
                "architecture": self.info.architecture,
            },
        })
    }
}

/// How `allocatable` must change to follow the extended resources that others have put into the `capacity` of a Node's
/// `status`. Null removes a resource.
pub(crate) fn extended_resource_changes(status: &Value) -> BTreeMap<&str, &Value> {
    let (capacity, allocatable) = (&status["capacity"], &status["allocatable"]);
    let names = [capacity, allocatable].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
    let extended = names.map(String::as_str).filter(|name| name.contains('/') && *name != claims::ROOM);
    extended.filter(|name| capacity[name] != allocatable[name]).map(|name| (name, &capacity[name])).collect()
}

/// The problems of the node that its conditions report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeProblems {
    /// The error of a container runtime that is down.
    pub runtime: Option<String>,
    /// Whether containers keep running although the runtime is down, as with Docker's `live-restore`.
    pub containers_survive: bool,
    pub pressure: Conditions,
    /// Whether pods have the cluster's network, or else why they are on the container engine's bridge; `None` while that
    /// is not known.
    pub network: Option<Result<(), String>>,
    /// Why a node with a router fails to enforce NetworkPolicies.
    pub policies: Option<String>,
    /// What to tell of pods that the cluster does not know; `None` without such pods.
    pub unknown_pods: Option<String>,
    /// The message of the condition ClusterWentBack.
    pub rollback: Option<String>,
    /// The message of the condition ReservationNotEnforced.
    pub reservation: Option<String>,
    /// How the machine goes down, if it does.
    pub shutdown: Option<MachineStop>,
}

/// The time up to which rollbacks are acknowledged in the `node`.
pub(crate) fn acknowledged_until(node: &Value) -> Option<u64> {
    node["metadata"]["annotations"][ACKNOWLEDGED].as_str()?.parse().ok()
}

/// The highest number of a rollback that an acknowledgement of the time `until` covers. A rollback that was numbered while
/// the clock was ahead is covered by any recent one.
pub(crate) fn acknowledged_number(until: u64, rollback: u64, now: u64) -> u64 {
    const RECENT_SECONDS: u64 = 300;
    let is_ahead = rollback > now + RECENT_SECONDS;
    if is_ahead && until.abs_diff(now) <= RECENT_SECONDS { rollback } else { until }
}

/// The message about a rollback; `None` once it is acknowledged.
pub(crate) fn rollback_message(rollback: Rollback) -> Option<String> {
    let at = Timestamp::from_second(i64::try_from(rollback.number).unwrap_or(0)).unwrap_or_default();
    (!rollback.acknowledged).then(|| {
        format!(
            "the cluster was rolled back to an older state, for example by restoring the masters' disks: at {at} it \
             had lost writes up to revision {} that this node had seen. Reapply the lost changes, then run: kubectl \
             annotate nodes --all --overwrite {ACKNOWLEDGED}=$(date +%s)",
            rollback.seen
        )
    })
}

/// Status, reason and message of the condition NetworkPoliciesNotEnforced, which also declares support for them.
fn policy_condition(last: &Value, problems: &NodeProblems) -> (&'static str, &'static str, String) {
    let known = |name| conditions::field(last, policy_enforcement::CONDITION, name);
    match (&problems.network, &problems.policies) {
        // After a restart, until the agent knows again how its pods are attached.
        (None, None) if known("reason") == "NoRouter" => ("True", "NoRouter", known("message").to_owned()),
        (Some(Err(reason)), _) => {
            ("True", "NoRouter", format!("NetworkPolicies do not apply to pods on the engine's bridge: {reason}"))
        }
        (_, Some(problem)) => ("True", "EnforcementFailed", problem.clone()),
        _ => ("False", "Supported", "the agent supports NetworkPolicies".to_owned()),
    }
}

/// The conditions of this agent.
fn own_conditions(last: &Value, problems: &NodeProblems, unenforced: Option<String>, now: Timestamp) -> Value {
    let ready = match &problems.runtime {
        _ if problems.shutdown == Some(MachineStop::Reboot) => {
            ("False", placement::ready_reason::REBOOTING, "The machine is rebooting.".to_owned())
        }
        _ if problems.shutdown.is_some() => {
            ("False", placement::ready_reason::SHUTTING_DOWN, "The machine is shutting down.".to_owned())
        }
        None => ("True", "KubeletReady", "kubelet is posting ready status".to_owned()),
        Some(error) if problems.containers_survive => (
            "False",
            placement::ready_reason::RUNTIME_UNREACHABLE,
            format!("container runtime is down: {error}. Pods still run, and are kept for up to five minutes."),
        ),
        Some(error) => ("False", "KubeletNotReady", format!("container runtime is down: {error}")),
    };
    let fine = |reason: &'static str, what: &str| ("False", reason, format!("kubelet has {what}"));
    let pressure = |pressure: Pressure, reason: &'static str, otherwise: (&'static str, &'static str, String)| {
        let message = problems.pressure.pressures.get(&pressure);
        (pressure.condition(), message.map_or(otherwise, |message| ("True", reason, message.clone())))
    };
    let network = problems.network.as_ref().map(|network| match network {
        Ok(()) => ("False", "RouterReady", "pods are attached to the cluster network".to_owned()),
        Err(reason) => ("True", "NoRouter", format!("pods can only reach pods on the same machine: {reason}")),
    });
    let own = [
        (policy_enforcement::CONDITION, policy_condition(last, problems)),
        pressure(
            Pressure::Memory,
            "KubeletHasInsufficientMemory",
            fine("KubeletHasSufficientMemory", "sufficient memory available"),
        ),
        pressure(Pressure::Disk, "KubeletHasDiskPressure", fine("KubeletHasNoDiskPressure", "no disk pressure")),
        pressure(
            Pressure::Pids,
            "KubeletHasInsufficientPID",
            fine("KubeletHasSufficientPID", "sufficient PID available"),
        ),
        ("Ready", ready),
    ];
    let unknown = problems.unknown_pods.clone().map(|message| (UNKNOWN_PODS, ("True", "ClusterWentBack", message)));
    let rollback = problems.rollback.clone().map(|message| (WENT_BACK, ("True", "WritesLost", message)));
    let network = network.map(|network| (PODS_ON_BRIDGE, network));
    let limits = unenforced.map(|message| (LIMITS_NOT_ENFORCED, ("True", "CgroupControllerMissing", message)));
    let ignored = problems.pressure.ignored_thresholds.clone();
    let ignored = ignored.map(|message| (THRESHOLD_IGNORED, ("True", "AboveCapacity", message)));
    let reservation =
        problems.reservation.clone().map(|message| (RESERVATION_NOT_ENFORCED, ("True", "SystemUnprotected", message)));
    let limits = limits.into_iter().chain(reservation).chain(ignored);
    let own = network.into_iter().chain(limits).chain(unknown).chain(rollback).chain(own);
    let list = own.map(|(name, (status, reason, message))| {
        let mut condition = json!({
            "type": name, "status": status, "reason": reason, "message": message, "lastHeartbeatTime": time::format(now),
        });
        condition["lastTransitionTime"] = conditions::transition_time(last, &condition, now);
        condition
    });
    list.collect()
}

/// Whether the cluster has marked this node as unreachable or not ready. Its status is then written at once.
pub(crate) fn is_marked_unreachable(node: &Value) -> bool {
    let unknown = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "Unknown";
    let lost = |taint: &Value| {
        matches!(taint["key"].as_str(), Some("node.kubernetes.io/unreachable" | "node.kubernetes.io/not-ready"))
    };
    node["status"]["conditions"].as_array().into_iter().flatten().any(unknown)
        || node["spec"]["taints"].as_array().into_iter().flatten().any(lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl NodeFacts {
        /// The status of a Node with the status `last` after the agent's write.
        fn written(&self, last: &Value, problems: &NodeProblems) -> Value {
            let node = json!({"status": last});
            let patch = self.patch(&node, problems, None, Timestamp::UNIX_EPOCH);
            objects::patch::strategic_message("k8s.io.api.core.v1.Node", &node, &patch).unwrap()["status"].take()
        }
    }

    fn facts() -> NodeFacts {
        let mut options = Options::new("n1", "c", "/d", ([127, 0, 0, 1], 1).into(), [10, 0, 0, 7].into());
        options.share = 2;
        options.labels.insert("zone".into(), "a".into());
        let info = Info {
            engine: "docker".into(),
            version: "20.10".into(),
            api_version: "1.41".into(),
            cpu_millis: 5000,
            memory_bytes: 8 << 30,
            kernel: "6".into(),
            os_image: "Debian".into(),
            architecture: "amd64".into(),
            cgroup_version: 1,
            features: runtime::Features::default(),
            handlers: Vec::new(),
            address_range: None,
        };
        let capacity = NodeFacts::capacity(&options, &info, 20 << 30);
        NodeFacts {
            options,
            ipv6: "fd00::7".parse().ok(),
            local_address: None,
            info,
            allocatable: Amounts { memory: 3 << 30, ..capacity.clone() },
            capacity,
            port: 10250,
            machine: ("m".into(), "b".into()),
            volumes_in_use: BTreeSet::new(),
            images: Arc::default(),
        }
    }

    #[test]
    fn rollback_numbered_by_a_clock_that_was_ahead_can_be_acknowledged() {
        assert_eq!(acknowledged_number(9_990, 1_000_000, 10_000), 1_000_000);
        assert_eq!(acknowledged_number(5_000, 1_000_000, 10_000), 5_000);
        assert_eq!(acknowledged_number(9_990, 9_995, 10_000), 9_990);
    }

    #[test]
    fn status_reports_capacity_allocatable_and_addresses() {
        let status = facts().written(&Value::Null, &NodeProblems::default());
        assert_eq!(
            status["capacity"],
            json!({"cpu": "2500m", "memory": "4Gi", "ephemeral-storage": "10Gi", "pods": "110"})
        );
        assert_eq!(status["allocatable"]["memory"], "3Gi");
        let addresses: Vec<&str> =
            status["addresses"].as_array().unwrap().iter().map(|one| one["address"].as_str().unwrap()).collect();
        assert_eq!(addresses, ["10.0.0.7", "fd00::7", "n1"]);
        assert_eq!(status["daemonEndpoints"]["kubeletEndpoint"]["Port"], 10250);
        assert_eq!(status["nodeInfo"]["kubeletVersion"], version());
        assert_eq!(status["nodeInfo"]["containerRuntimeVersion"], "docker://20.10");
        let mut outside = facts();
        outside.options.external_address = Some([203, 0, 113, 7].into());
        let status = outside.written(&status, &NodeProblems::default());
        let addresses: Vec<_> = status["addresses"].as_array().unwrap().iter().map(|one| &one["address"]).collect();
        assert_eq!(addresses, ["10.0.0.7", "fd00::7", "203.0.113.7", "n1"]);
        let labels = &facts().node()["metadata"]["labels"];
        assert_eq!((&labels["kubernetes.io/hostname"], &labels["zone"]), (&json!("n1"), &json!("a")));
        let node = json!({"metadata": {"name": "n1"}, "status": status});
        assert!(serde_json::from_value::<k8s_openapi::api::core::v1::Node>(node).is_ok());
    }

    #[test]
    fn unenforced_reservation_sets_a_condition_while_it_lasts() {
        let find = |status: &Value| conditions::field(status, RESERVATION_NOT_ENFORCED, "message").to_owned();
        let problems = NodeProblems { reservation: Some("why".into()), ..NodeProblems::default() };
        let during = facts().written(&Value::Null, &problems);
        let after = facts().written(&during, &NodeProblems::default());
        assert_eq!([find(&during), find(&after)], ["why", ""]);
        assert!(conditions::is_true(&during, "Ready"));
    }

    #[test]
    fn every_status_declares_support_for_policies_and_reports_why_they_are_not_enforced() {
        let marked = json!({"conditions": [
            {"type": policy_enforcement::CONDITION, "status": "True", "reason": policy_enforcement::AGENT_TOO_OLD},
        ]});
        for (network, policies, expected) in [
            (None, None, None),
            (Some(Ok(())), None, None),
            (Some(Ok(())), Some("the kernel refuses"), Some("the kernel refuses")),
            (Some(Err("nft is missing".to_owned())), None, Some("bridge: nft is missing")),
        ] {
            let problems = NodeProblems { network, policies: policies.map(str::to_owned), ..NodeProblems::default() };
            let status = facts().written(&marked, &problems);
            let problem = policy_enforcement::problem(&status);
            assert!(policy_enforcement::is_supported(&status) && problem.is_some() == expected.is_some(), "{status}");
            assert!(problem.unwrap_or_default().ends_with(expected.unwrap_or_default()), "{status}");
            let restarted = facts().written(&status, &NodeProblems::default());
            assert_eq!(policy_enforcement::problem(&restarted), problem.filter(|_| policies.is_none()));
        }
    }

    #[test]
    fn status_update_keeps_transition_times_and_foreign_conditions() {
        let known = json!({"conditions": [
            {"type": PODS_ON_BRIDGE, "status": "False"},
            {"type": "Ready", "status": "True", "lastTransitionTime": "then"},
            {"type": "DiskPressure", "status": "Unknown", "lastTransitionTime": "then"},
        ]});
        let status = facts().written(&known, &NodeProblems::default());
        let find =
            |name: &str| status["conditions"].as_array().unwrap().iter().find(|it| it["type"] == name).unwrap().clone();
        assert_eq!(find(PODS_ON_BRIDGE), json!({"type": PODS_ON_BRIDGE, "status": "False"}), "not known yet");
        assert_eq!(find("Ready")["lastTransitionTime"], "then");
        assert_eq!(find("DiskPressure")["lastTransitionTime"], "1970-01-01T00:00:00Z");
        let problems = NodeProblems {
            runtime: Some("no engine".into()),
            containers_survive: false,
            rollback: None,
            reservation: None,
            shutdown: None,
            pressure: Conditions {
                pressures: [(Pressure::Disk, "the disk is full".to_owned())].into(),
                ignored_thresholds: Some("too high".into()),
            },
            network: Some(Err("nft is missing".into())),
            policies: None,
            unknown_pods: Some("d/web-0".into()),
        };
        let down = facts().written(&known, &problems)["conditions"].clone();
        assert!(down.to_string().contains("d/web-0"));
        let stopped = facts().written(&json!({"conditions": down}), &NodeProblems::default());
        assert!(!stopped.to_string().contains(UNKNOWN_PODS));
        assert!(down.to_string().contains("too high") && !stopped.to_string().contains(THRESHOLD_IGNORED));
        assert!(down.to_string().contains("container runtime is down: no engine"));
        let network: Vec<_> = down.as_array().unwrap().iter().filter(|it| it["type"] == PODS_ON_BRIDGE).collect();
        assert!(network.len() == 1 && network[0]["status"] == "True", "{network:?}");
        assert!(network[0]["message"].as_str().unwrap().ends_with("nft is missing"));
        let disk = down.as_array().unwrap().iter().find(|it| it["type"] == "DiskPressure").unwrap();
        assert_eq!((&disk["status"], &disk["message"]), (&json!("True"), &json!("the disk is full")));
    }

    #[test]
    fn missing_memory_cgroup_controller_sets_a_node_condition_until_it_is_enabled() {
        let mut without = facts();
        without.info.features.unenforced.memory = true;
        let status = without.written(&Value::Null, &NodeProblems::default());
        let found = status["conditions"].as_array().unwrap().iter().find(|it| it["type"] == LIMITS_NOT_ENFORCED);
        assert!(found.unwrap()["message"].as_str().unwrap().contains("cgroup_enable=memory cgroup_memory=1"));
        let rebooted = facts().written(&status, &NodeProblems::default());
        assert!(!rebooted.to_string().contains(LIMITS_NOT_ENFORCED));
    }

    #[test]
    fn reboot_renews_the_transition_time_of_the_ready_condition() {
        let problems = NodeProblems::default();
        let before = facts().status(&Value::Null, &problems, None, Timestamp::UNIX_EPOCH);
        let later = Timestamp::from_second(1000).unwrap();
        let mut rebooted = facts();
        rebooted.machine.1 = "another boot".into();
        for (node, expected) in [(facts(), Timestamp::UNIX_EPOCH), (rebooted, later)] {
            let status = node.status(&before, &problems, None, later);
            assert_eq!(conditions::field(&status, "Ready", "lastTransitionTime"), time::format(expected));
        }
    }

    #[test]
    fn a_runtime_that_is_down_is_reported_with_the_state_of_its_containers() {
        for (containers_survive, reason) in [(false, "KubeletNotReady"), (true, "ContainerRuntimeUnreachable")] {
            let problems = NodeProblems { runtime: Some("no engine".into()), containers_survive, ..Default::default() };
            let status = facts().written(&Value::Null, &problems);
            assert_eq!(["status", "reason"].map(|name| conditions::field(&status, "Ready", name)), ["False", reason]);
        }
    }

    #[test]
    fn unknown_ready_status_or_the_unreachable_taint_counts_as_marked_unreachable() {
        let ready = |status: &str| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
        assert!(is_marked_unreachable(&ready("Unknown")) && !is_marked_unreachable(&ready("True")));
        assert!(is_marked_unreachable(&json!({"spec": {"taints": [{"key": "node.kubernetes.io/unreachable"}]}})));
        assert!(!is_marked_unreachable(&json!({"spec": {"taints": [{"key": "mine"}]}})));
    }
}
