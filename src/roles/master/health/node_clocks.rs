//! The clocks of nodes, estimated from their Leases: a renewal that has just arrived carries the node's present time. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use serde::Deserialize;
use state::{Revision, State, Stored};

/// Smaller offsets, in seconds, are not reported: a renewal can be delayed by a change of leader.
const OFFSET_MAX: i64 = 60;

/// For each node: the revision of its Lease at the last sample, and the offset of its clock at the last renewal.
#[derive(Debug, Default)]
pub struct NodeClocks {
    leases: BTreeMap<Arc<str>, (Revision, Option<i64>)>,
}

impl NodeClocks {
    /// Takes a sample of an up-to-date state; only Leases that have changed since the last one are decoded.
    pub fn observe(&mut self, state: &State, now: Timestamp) {
        let sample = |lease: &Arc<Stored>| {
            let offset = match self.leases.get(&lease.key.name) {
                Some((revision, offset)) if *revision == lease.revision => *offset,
                Some(_) => renewed_at(lease).map(|at| at.as_second() - now.as_second()),
                // Its age is unknown.
                None => None,
            };
            (Arc::clone(&lease.key.name), (lease.revision, offset))
        };
        let leases = state.list_in(&"leases.coordination.k8s.io".into(), "kube-node-lease").map(sample).collect();
        self.leases = leases;
    }

    /// The nodes whose clocks are off, with the seconds by which each is ahead.
    pub fn offsets(&self) -> BTreeMap<String, i64> {
        let known = self.leases.iter().filter_map(|(node, (_, offset))| Some((node, (*offset)?)));
        known.filter(|(_, offset)| offset.abs() > OFFSET_MAX).map(|(node, offset)| (node.to_string(), offset)).collect()
    }
}

fn renewed_at(lease: &Stored) -> Option<Timestamp> {
    #[derive(Deserialize)]
    struct Lease {
        spec: Spec,
    }

    impl views::View for Lease {}

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        renew_time: Timestamp,
    }
    Some(lease.decode::<Lease>().ok()?.spec.renew_time)
}

#[cfg(test)]
mod tests {
    use objects::{Key, Object, kind};
    use serde_json::json;
    use state::Change;
    use store::testing::DirectProposer;

    use super::*;

    #[test]
    fn clock_offset_is_reported_only_for_a_skewed_node_that_renews_its_lease() {
        let (store, direct) = DirectProposer::start();
        let at = |second: i64| Timestamp::from_second(1_800_000_000 + second).unwrap();
        let renew = |node: &str, second: i64| {
            let value = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": {"name": node, "namespace": "kube-node-lease", "uid": node}, "spec": {"renewTime": at(second)}});
            let object =
                Arc::new(Object::new(kind::by_kind("coordination.k8s.io/v1", "Lease").unwrap(), &value).unwrap());
            direct.write(vec![Change::Put {
                key: Key::new("leases.coordination.k8s.io", "kube-node-lease", node),
                object,
            }]);
        };
        let mut clocks = NodeClocks::default();
        for node in ["right", "behind", "silent"] {
            renew(node, -1_000);
        }
        clocks.observe(&store.current(), at(0));
        assert!(clocks.offsets().is_empty());
        renew("right", 3);
        renew("behind", -295);
        for second in [5, 500] {
            clocks.observe(&store.current(), at(second));
            assert_eq!(clocks.offsets(), BTreeMap::from([("behind".to_owned(), -300)]));
        }
    }
}
