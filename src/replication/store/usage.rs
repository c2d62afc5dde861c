//! CPU and memory usage of nodes and pods, as agents report it. Soft state of the leader, never replicated: a new
//! leader knows it after one round of reports. So `metrics.k8s.io` needs no scraper and no log entries. Masters before
//! 0.3.0 get neither reports nor lookups: a master announces that it accepts them, in responses to heartbeats and to a
//! peer's hello.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How long a report is served, counted from its arrival, so that the clock of the node does not matter.
pub const AGE_MAX: Duration = Duration::from_secs(60);
/// Most names in one [`UsageRequest`], so that the response fits in a message between masters.
pub const NAMES_MAX: usize = 400;
/// Most nodes in the table.
const NODES_MAX: usize = 10_000;
/// Most containers in the table; Kubernetes supports 300,000.
const CONTAINERS_MAX: usize = 500_000;
/// Most containers of one pod.
const POD_CONTAINERS_MAX: usize = 100;
/// Longest name of a container: a DNS label.
const CONTAINER_NAME_BYTES_MAX: usize = 63;
/// More than any machine has: 16,384 cores.
const CPU_NANOCORES_MAX: u64 = 16_384 * 1_000_000_000;
/// More than any machine has: 1 PiB.
const MEMORY_BYTES_MAX: u64 = 1 << 50;
/// Longest window of a sample: one hour.
const WINDOW_MS_MAX: u64 = 3_600_000;
/// The start of the year 9000; timestamps of the API have four digits for the year.
const TIMESTAMP_MS_MAX: i64 = 221_845_392_000_000;

/// The usage of one container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerUsage {
    /// Container name.
    pub name: String,
    /// Mean CPU usage over the window of the pod's sample, in billionths of a core.
    pub cpu_nanocores: u64,
    /// Working set: memory in use without the inactive file cache. Zero means unknown: the node has no memory controller.
    pub memory_bytes: u64,
}

/// The latest sample of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodUsage {
    /// Namespace of the pod.
    pub namespace: String,
    /// Pod name.
    pub name: String,
    /// Uid of the pod; readers compare it, because names are reused.
    pub uid: String,
    /// End of the window, in Unix milliseconds by the clock of the node, like the times in the pod's status.
    pub timestamp_ms: i64,
    /// Length of the window; never zero.
    pub window_ms: u64,
    /// Its running containers; never empty.
    pub containers: Vec<ContainerUsage>,
}

/// The latest sample of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// End of the window, in Unix milliseconds by the clock of the node.
    pub timestamp_ms: i64,
    /// Length of the window; never zero.
    pub window_ms: u64,
    /// Mean CPU usage over the window, in billionths of a core.
    pub cpu_nanocores: u64,
    /// Working set of the machine; zero means unknown.
    pub memory_bytes: u64,
}

/// One round of samples of an agent. It replaces the node's previous report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// Node name.
    pub node: String,
    /// `None` if the agent cannot measure its machine.
    pub usage: Option<NodeUsage>,
    /// The pods that have a sample.
    pub pods: Vec<PodUsage>,
}

/// A request to the leader's [`UsageTable`]. Masters exchange it as bincode: variants and fields must keep their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageRequest {
    /// Records a report.
    Record(UsageReport),
    /// Looks up nodes by name; at most [`NAMES_MAX`].
    Nodes(Vec<String>),
    /// Looks up pods by namespace and name; at most [`NAMES_MAX`].
    Pods(Vec<(String, String)>),
}

/// The response to a [`UsageRequest`]. A lookup has one entry for each name, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageResponse {
    /// For [`UsageRequest::Nodes`].
    pub nodes: Vec<Option<NodeUsage>>,
    /// For [`UsageRequest::Pods`].
    pub pods: Vec<Option<PodUsage>>,
}

fn is_plausible_window(timestamp_ms: i64, window_ms: u64) -> bool {
    (0..TIMESTAMP_MS_MAX).contains(&timestamp_ms) && (1..=WINDOW_MS_MAX).contains(&window_ms)
}

fn is_plausible_load(cpu_nanocores: u64, memory_bytes: u64) -> bool {
    cpu_nanocores <= CPU_NANOCORES_MAX && memory_bytes <= MEMORY_BYTES_MAX
}

impl NodeUsage {
    fn is_plausible(&self) -> bool {
        is_plausible_window(self.timestamp_ms, self.window_ms)
            && is_plausible_load(self.cpu_nanocores, self.memory_bytes)
    }
}

impl PodUsage {
    /// One absurd container makes the whole pod absurd: the sum of the others would be too low.
    fn is_plausible(&self) -> bool {
        let is_plausible = |container: &ContainerUsage| {
            (1..=CONTAINER_NAME_BYTES_MAX).contains(&container.name.len())
                && is_plausible_load(container.cpu_nanocores, container.memory_bytes)
        };
        is_plausible_window(self.timestamp_ms, self.window_ms)
            && (1..=POD_CONTAINERS_MAX).contains(&self.containers.len())
            && self.containers.iter().all(is_plausible)
    }
}

/// The leader's table of the latest samples.
#[derive(Debug, Default)]
pub struct UsageTable {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    nodes: HashMap<String, Received>,
    /// By namespace and name, with the time of arrival.
    pods: HashMap<String, HashMap<String, (Arc<PodUsage>, Instant)>>,
    /// Containers in all reports of `nodes`.
    containers: usize,
    /// When expired reports were last removed.
    swept: Option<Instant>,
}

/// The latest report of a node.
#[derive(Debug)]
struct Received {
    at: Instant,
    usage: Option<NodeUsage>,
    pods: Vec<Arc<PodUsage>>,
}

impl Table {
    fn remove(&mut self, node: &str) {
        let Some(received) = self.nodes.remove(node) else { return };
        for pod in received.pods {
            self.containers -= pod.containers.len();
            let Some(namespace) = self.pods.get_mut(&pod.namespace) else { continue };
            // Another node may have reported a new pod of this name since.
            if namespace.get(&pod.name).is_some_and(|(indexed, _)| Arc::ptr_eq(indexed, &pod)) {
                namespace.remove(&pod.name);
            }
            if namespace.is_empty() {
                self.pods.remove(&pod.namespace);
            }
        }
    }
}

impl UsageTable {
    /// Replaces the previous report of a node. Absurd samples are dropped, and so is what exceeds the table's limits.
    pub fn record(&self, report: UsageReport) {
        self.remove_expired();
        let (mut table, at) = (self.lock(), Instant::now());
        table.remove(&report.node);
        if table.nodes.len() >= NODES_MAX {
            return;
        }
        let mut pods = Vec::with_capacity(report.pods.len());
        for pod in report.pods.into_iter().filter(PodUsage::is_plausible).map(Arc::new) {
            if table.containers + pod.containers.len() > CONTAINERS_MAX {
                break;
            }
            table.containers += pod.containers.len();
            table.pods.entry(pod.namespace.clone()).or_default().insert(pod.name.clone(), (Arc::clone(&pod), at));
            pods.push(pod);
        }
        table.nodes.insert(report.node, Received { at, usage: report.usage.filter(NodeUsage::is_plausible), pods });
    }

    /// The latest sample of a pod, unless it arrived more than [`AGE_MAX`] ago. It may be that of an earlier pod with
    /// the same name.
    pub fn pod(&self, namespace: &str, name: &str) -> Option<Arc<PodUsage>> {
        let table = self.lock();
        let (pod, at) = table.pods.get(namespace)?.get(name)?;
        (at.elapsed() <= AGE_MAX).then(|| Arc::clone(pod))
    }

    /// The latest sample of a node, unless it arrived more than [`AGE_MAX`] ago.
    pub fn node(&self, name: &str) -> Option<NodeUsage> {
        self.lock().nodes.get(name).filter(|received| received.at.elapsed() <= AGE_MAX)?.usage
    }

    /// Handles a request of any master.
    pub fn handle(&self, request: UsageRequest) -> UsageResponse {
        let mut response = UsageResponse::default();
        match request {
            UsageRequest::Record(report) => self.record(report),
            UsageRequest::Nodes(names) => {
                response.nodes = names.iter().take(NAMES_MAX).map(|name| self.node(name)).collect();
            }
            UsageRequest::Pods(names) => {
                let find = |(namespace, name): &(String, String)| self.pod(namespace, name).map(Arc::unwrap_or_clone);
                response.pods = names.iter().take(NAMES_MAX).map(find).collect();
            }
        }
        response
    }

    /// Removes the report of a deleted node.
    pub fn forget(&self, node: &str) {
        self.lock().remove(node);
    }

    /// Frees the memory of expired reports. Does nothing if it did so within the last [`AGE_MAX`].
    pub fn remove_expired(&self) {
        let mut table = self.lock();
        if table.swept.is_some_and(|at| at.elapsed() <= AGE_MAX) {
            return;
        }
        table.swept = Some(Instant::now());
        let expired = table.nodes.iter().filter(|(_, received)| received.at.elapsed() > AGE_MAX);
        let expired: Vec<String> = expired.map(|(node, _)| node.clone()).collect();
        for node in expired {
            table.remove(&node);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // The next round of reports repairs whatever a panic left.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeUsage = NodeUsage { timestamp_ms: 9_000, window_ms: 5_000, cpu_nanocores: 7, memory_bytes: 8 };

    fn pod(name: &str, uid: &str) -> PodUsage {
        let containers = vec![ContainerUsage { name: "app".into(), cpu_nanocores: 1, memory_bytes: 2 }];
        let (namespace, name, uid) = ("shop".into(), name.into(), uid.into());
        PodUsage { namespace, name, uid, timestamp_ms: 9_000, window_ms: 5_000, containers }
    }

    fn report(node: &str, pods: Vec<PodUsage>) -> UsageReport {
        UsageReport { node: node.into(), usage: Some(NODE), pods }
    }

    #[test]
    fn a_report_replaces_the_previous_one_of_its_node_only() {
        let table = UsageTable::default();
        table.record(report("n1", vec![pod("gone", "1"), pod("moved", "2")]));
        table.record(report("n2", vec![pod("moved", "3")]));
        table.record(report("n1", vec![pod("new", "4")]));
        let uids = || ["gone", "moved", "new"].map(|name| table.pod("shop", name).map(|pod| pod.uid.clone()));
        assert_eq!(uids(), [None, Some("3".into()), Some("4".into())]);
        table.forget("n2");
        assert_eq!((uids(), table.node("n2")), ([None, None, Some("4".into())], None));
    }

    #[tokio::test(start_paused = true)]
    async fn reports_expire_and_free_their_memory() {
        let table = UsageTable::default();
        table.record(report("n1", vec![pod("web", "1")]));
        tokio::time::advance(AGE_MAX).await;
        assert_eq!((table.node("n1"), table.pod("shop", "web").is_some()), (Some(NODE), true));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!((table.node("n1"), table.pod("shop", "web")), (None, None));
        table.remove_expired();
        let table = table.lock();
        assert_eq!((table.nodes.len(), table.pods.len(), table.containers), (0, 0, 0));
    }

    #[test]
    fn absurd_samples_are_dropped_and_others_kept() {
        let faults: [fn(&mut PodUsage); 9] = [
            |pod| pod.timestamp_ms = -1,
            |pod| pod.timestamp_ms = i64::MAX,
            |pod| pod.window_ms = 0,
            |pod| pod.window_ms = u64::MAX,
            |pod| pod.containers.clear(),
            |pod| pod.containers = vec![pod.containers[0].clone(); POD_CONTAINERS_MAX + 1],
            |pod| pod.containers[0].name = "a".repeat(CONTAINER_NAME_BYTES_MAX + 1),
            |pod| pod.containers[0].cpu_nanocores = u64::MAX,
            |pod| pod.containers[0].memory_bytes = u64::MAX,
        ];
        for fault in faults {
            let (table, mut absurd) = (UsageTable::default(), pod("absurd", "1"));
            fault(&mut absurd);
            let usage = Some(NodeUsage { memory_bytes: u64::MAX, ..NODE });
            table.record(UsageReport { usage, ..report("n1", vec![absurd, pod("web", "2")]) });
            assert_eq!((table.node("n1"), table.pod("shop", "absurd")), (None, None));
            assert!(table.pod("shop", "web").is_some());
        }
    }

    #[test]
    fn full_usage_table_accepts_reports_only_from_known_nodes() {
        let table = UsageTable::default();
        let containers = vec![pod("", "").containers[0].clone(); POD_CONTAINERS_MAX];
        for number in 0..=NODES_MAX {
            let pod = PodUsage { containers: containers.clone(), ..pod(&format!("p{number}"), "1") };
            table.record(report(&format!("n{number}"), vec![pod]));
        }
        assert_eq!((table.node(&format!("n{NODES_MAX}")), table.lock().containers), (None, CONTAINERS_MAX));
        table.record(report("n0", vec![pod("web", "2")]));
        assert!(table.pod("shop", "web").is_some());
    }
}
