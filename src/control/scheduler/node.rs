//! What the scheduler keeps of a node, with the pods on it.

use std::collections::HashMap;
use std::sync::Arc;

use identity::node_labels::HOLLOW;
use image_model::api::CAPABLE_ANNOTATION;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use placement::{Amounts, claims};

use crate::image_records::ForeignNames;
use crate::pod::PodInfo;
use crate::selectors::HOST;

/// The annotation of a node that `barque reboot` works on.
const REBOOTING: &str = "barque.io/rebooting";

/// A node, as far as scheduling is concerned.
#[derive(Debug, Clone)]
pub struct NodeInfo {
    /// The node with only the fields that filters read: equal before and after a heartbeat.
    pub(crate) node: Arc<Node>,
    pub(crate) name: String,
    pub(crate) uid: String,
    /// Whether it is ready, not cordoned and without taints, so that no pod needs a toleration.
    pub(crate) is_open: bool,
    pub(crate) allocatable: Amounts,
    /// The sum of the requests of its pods.
    pub(crate) requested: Amounts,
    /// The sum of their requests for scores, with defaults: CPU (milli) and memory (bytes).
    pub(crate) weight: (i64, i64),
    /// The bytes that its disk has for local volumes; `None` when it takes none.
    pub(crate) volume_capacity: Option<i64>,
    /// The part of that which is not reserved.
    pub(crate) volume_room: Option<i64>,
    pub(crate) pods: Vec<Arc<PodInfo>>,
    /// Sizes in bytes of the images on it, by name.
    pub(crate) images: HashMap<String, i64>,
    /// The imported images that it cannot run. The snapshot sets them.
    pub(crate) foreign_images: ForeignNames,
}

impl NodeInfo {
    /// Reads a node. It has no pods yet.
    pub fn of(node: Node) -> Self {
        let Node { metadata, spec, status } = node;
        let status = status.unwrap_or_default();
        let mut images = HashMap::new();
        for image in status.images.into_iter().flatten() {
            images.extend(image.names.into_iter().flatten().map(|name| (name, image.size_bytes.unwrap_or(0))));
        }
        // A node without allocatable resources offers its capacity.
        let offered = status.allocatable.or(status.capacity);
        let mut allocatable = Amounts::of(offered.as_ref());
        let volume_capacity = allocatable.other.remove(claims::ROOM);
        let ready = status.conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
        let conditions = ready.map(|ready| vec![NodeCondition { last_heartbeat_time: None, ..ready }]);
        let ObjectMeta { name, uid, labels, mut annotations, .. } = metadata;
        if let Some(annotations) = &mut annotations {
            // The node is back sooner than its volumes could be copied.
            if annotations.contains_key(REBOOTING) {
                annotations.remove(claims::MOVE_ON_DRAIN);
            }
            let kept = [claims::MOVE_ON_DRAIN, claims::replicas::DRBD, CAPABLE_ANNOTATION];
            annotations.retain(|key, _| kept.contains(&key.as_str()));
        }
        let is_tainted = spec.as_ref().and_then(|spec| spec.taints.as_ref()).is_some_and(|taints| !taints.is_empty());
        let mut info = Self {
            name: name.clone().unwrap_or_default(),
            uid: uid.clone().unwrap_or_default(),
            node: Arc::new(Node {
                metadata: ObjectMeta { name, uid, labels, annotations, ..ObjectMeta::default() },
                spec,
                status: Some(NodeStatus { allocatable: offered, conditions, ..NodeStatus::default() }),
            }),
            is_open: false,
            allocatable,
            requested: Amounts::default(),
            weight: (0, 0),
            volume_capacity,
            volume_room: volume_capacity,
            pods: Vec::new(),
            images,
            foreign_images: ForeignNames::default(),
        };
        info.is_open = info.is_ready() && !info.is_cordoned() && !is_tainted;
        info
    }

    pub(crate) fn add(&mut self, pod: Arc<PodInfo>) {
        let template = &pod.template;
        self.requested.add(&template.requests);
        let (cpu, memory) = template.placed_weight;
        self.weight = (self.weight.0.saturating_add(cpu), self.weight.1.saturating_add(memory));
        self.pods.push(pod);
    }

    /// Removes a pod that was added. The sums are computed again, because they may have saturated.
    pub(crate) fn remove(&mut self, pod: &Arc<PodInfo>) {
        for other in self.take_pods().into_iter().filter(|other| !Arc::ptr_eq(other, pod)) {
            self.add(other);
        }
    }

    /// A copy for filters, without pods and images.
    pub(crate) fn without_pods(&self) -> Self {
        Self {
            node: Arc::clone(&self.node),
            name: self.name.clone(),
            uid: self.uid.clone(),
            allocatable: self.allocatable.clone(),
            requested: Amounts::default(),
            weight: (0, 0),
            pods: Vec::new(),
            images: HashMap::new(),
            foreign_images: Arc::clone(&self.foreign_images),
            ..*self
        }
    }

    /// Removes all pods.
    pub(crate) fn take_pods(&mut self) -> Vec<Arc<PodInfo>> {
        (self.requested, self.weight) = (Amounts::default(), (0, 0));
        std::mem::take(&mut self.pods)
    }

    /// The name by which volumes know the node.
    pub(crate) fn host(&self) -> &str {
        self.label(HOST).unwrap_or(&self.name)
    }

    /// Whether a new replica of this size fits.
    pub(crate) fn accepts_replica(&self, bytes: i64) -> bool {
        self.could_hold_replica(bytes) && self.is_ready() && !self.is_cordoned()
    }

    /// As [`Self::accepts_replica`], for a node that may be down or cordoned.
    pub(crate) fn could_hold_replica(&self, bytes: i64) -> bool {
        claims::replicas::has_drbd(&self.node) && self.volume_room >= Some(bytes)
    }

    pub(crate) fn is_cordoned(&self) -> bool {
        self.node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
    }

    pub(crate) fn is_ready(&self) -> bool {
        let mut conditions = self.node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|ready| ready.status == "True")
    }

    /// Whether its agent is too old for imported images. A hollow node runs no image at all.
    pub(crate) fn ignores_imports(&self) -> bool {
        let capable = self.node.metadata.annotations.as_ref().and_then(|all| all.get(CAPABLE_ANNOTATION));
        capable.is_none_or(|value| value != "true") && self.label(HOLLOW).is_none()
    }

    pub(crate) fn architecture(&self) -> Option<&str> {
        self.label("kubernetes.io/arch")
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.node.metadata.labels.as_ref()?.get(key).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volumes_do_not_follow_their_pods_during_a_reboot() {
        for (annotations, is_kept) in [
            (json!({claims::MOVE_ON_DRAIN: "true"}), true),
            (json!({claims::MOVE_ON_DRAIN: "true", REBOOTING: "operation"}), false),
        ] {
            let node = NodeInfo::of(views::from_value(json!({"metadata": {"annotations": annotations}})).unwrap());
            let kept = node.node.metadata.annotations.as_ref().unwrap();
            assert_eq!(kept.contains_key(claims::MOVE_ON_DRAIN), is_kept);
        }
    }
}
