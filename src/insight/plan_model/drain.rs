//! What a drain does to each workload, as JSON and as text, and the order in which pods leave.

use explain::ObjectRef;
use explain::text::{counted, names, paragraph};
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

/// The warning for a cluster whose level has no moves.
pub const NO_MOVES: &str = "Pods stop before they are replaced, because moves need cluster level 4. Upgrade all masters, \
                            and run `barque upgrade finish`.";

/// The effect of a drain on a workload. The worst effects come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// It is a pod without a controller.
    Lost,
    /// It is a Job, or has one, that may not try again after the eviction of its pod.
    Fails,
    /// For some time, it has no ready pod.
    Down,
    /// The eviction of a pod is refused.
    Stays,
    /// It is a Job that tries again, or has no ready pod now.
    Interrupted,
    /// Pods stop before they are replaced, while others stay ready.
    Evicted,
    /// Each pod stops only when its replacement is available.
    ReplacedFirst,
}

/// Why a replacement finds no other node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hindrance {
    /// No other node can use the pod's volume.
    LocalVolume,
    /// Another node lacks CPU, memory or space for the pod.
    Capacity,
    /// There is no other node, or the pod's selectors, affinities, tolerations or devices exclude all of them.
    Constraints,
}

/// A cause of a refused eviction that has a known remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Refusal {
    /// A disruption budget allows no eviction, although all pods of the workload are ready.
    Budget,
    /// An admission webhook for evictions cannot be called.
    FailingWebhook,
}

/// A workload with pods on the drained node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainedWorkload {
    /// The workload, or a pod without one.
    pub workload: ObjectRef,
    /// The number of its pods on the node.
    pub pods: usize,
    pub effect: Effect,
    /// Whether a replacement can start only once the node is uncordoned.
    pub waits_for_node: bool,
    /// Why a replacement has no node at the end of the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindrance: Option<Hindrance>,
    /// Why a pod stays; `None` for the causes that only `reason` tells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Refusal>,
    /// A clause about its pod that explains the effect; may be empty.
    pub reason: String,
}

/// The effects of `barque drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub node: String,
    /// The workloads, with the worst effects first.
    pub workloads: Vec<DrainedWorkload>,
    /// Conditions of the cluster that make the drain worse than it has to be.
    pub warnings: Vec<String>,
    /// Sentences that say how `kubectl drain` would differ.
    pub kubectl: Vec<String>,
}

impl DrainedWorkload {
    /// The effect in words, as a heading.
    pub fn heading(&self, node: &str) -> String {
        match self.effect {
            Effect::Lost => "Deleted for good".to_owned(),
            Effect::Fails => "Will be aborted".to_owned(),
            Effect::Down if self.waits_for_node => format!("Will be down until {node} is uncordoned"),
            Effect::Down => "Will be down until a replacement is ready".to_owned(),
            Effect::Stays => "Cannot be evicted".to_owned(),
            Effect::Interrupted if self.waits_for_node => format!("Interrupted until {node} is uncordoned"),
            Effect::Interrupted => "Interrupted".to_owned(),
            Effect::Evicted if self.waits_for_node => format!("Short of a replica until {node} is uncordoned"),
            Effect::Evicted => "Evicted while other replicas serve".to_owned(),
            Effect::ReplacedFirst => "Replaced first".to_owned(),
        }
    }

    fn line(&self) -> String {
        let mut line = self.workload.to_string();
        if self.pods > 1 {
            line += &format!(" ({})", counted(self.pods, "pod"));
        }
        if !self.reason.is_empty() {
            line += &format!(": {}", self.reason);
        }
        line
    }
}

impl Drain {
    /// The workloads under the headings of their effects, and the warnings, as blocks of text for terminals.
    pub fn blocks(&self) -> Vec<String> {
        let has_same_heading = |a: &DrainedWorkload, b: &DrainedWorkload| a.heading("") == b.heading("");
        let mut blocks = Vec::new();
        for group in self.workloads.chunk_by(has_same_heading) {
            let lines: String = group.iter().map(|workload| paragraph("  - ", &workload.line())).collect();
            blocks.push(format!("{}\n{lines}", group[0].heading(&self.node)));
        }
        blocks.extend(self.warnings.iter().map(|warning| paragraph("Warning: ", warning)));
        blocks
    }

    /// A sentence about the first workload that cannot recover while the node is cordoned.
    pub fn lasting_loss(&self) -> Option<String> {
        let stranded = self.workloads.iter().find(|workload| workload.waits_for_node)?;
        let loss = if stranded.effect == Effect::Down { "will be down" } else { "will lack a pod" };
        Some(format!("{} {loss} until {} is uncordoned.", stranded.workload, self.node))
    }

    /// A sentence about the first workload that keeps the drain from ending.
    pub fn holdup(&self) -> Option<String> {
        let staying = self.workloads.iter().find(|workload| workload.effect == Effect::Stays)?;
        Some(format!("{} cannot leave {}: {}.", staying.workload, self.node, staying.reason))
    }

    /// A clause that names the workloads that will be down, if there are any.
    pub fn outages(&self) -> Option<String> {
        let down = self.workloads.iter().filter(|workload| workload.effect == Effect::Down);
        let down: Vec<String> = down.map(|workload| workload.workload.to_string()).collect();
        (!down.is_empty()).then(|| format!("{} will be down", names(&down)))
    }
}

/// Whether a pod leaves in the first phase of a drain: it has a ReplicaSet and no claim, and so can probably move.
/// The others stay until those moves have ended. Their outage is then shorter, and a replacement finds its database.
pub fn leaves_first(pod: &Pod) -> bool {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let is_replica = owners.any(|owner| owner.controller == Some(true) && owner.kind == "ReplicaSet");
    is_replica && placement::claims::of_pod(pod).all(|claim| claim.is_ephemeral)
}

/// The names of a pod's emptyDirs whose data may matter. Data in memory survives no reboot anyway, and a pod that allows
/// rebalancing has declared its data disposable.
pub fn kept_in_empty_dirs(pod: &Pod) -> Vec<&str> {
    if rollout_model::annotations::rebalance(&pod.metadata) == Some(true) || is_ingress_controller(pod) {
        return Vec::new();
    }
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let on_disk = volumes.filter(|volume| {
        volume.empty_dir.as_ref().is_some_and(|source| source.medium.as_deref().unwrap_or_default().is_empty())
    });
    on_disk.map(|volume| volume.name.as_str()).collect()
}

/// Whether a pod belongs to the built-in Ingress controller, which keeps no data.
fn is_ingress_controller(pod: &Pod) -> bool {
    let name = pod.metadata.labels.as_ref().and_then(|labels| labels.get("app.kubernetes.io/name"));
    pod.metadata.namespace.as_deref() == Some("kube-system") && name.is_some_and(|name| name == "barque-ingress")
}
