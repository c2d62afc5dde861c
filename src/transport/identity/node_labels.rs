//! Labels of a Node that its own agent may set. The others decide which workloads a node gets: an agent that could set
//! them would get pods that are kept away from it.
//!
//! Follows upstream's `k8s.io/kubelet/pkg/apis/well_known_labels.go`.

/// The label of the simulated nodes of `barque hollow`, and the key of their taint.
pub const HOLLOW: &str = "barque.io/hollow";

/// Domains whose labels only administrators set, except those below.
const RESERVED: [&str; 2] = ["kubernetes.io", "k8s.io"];
/// Domains in them whose labels agents may set.
const OWN: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// Labels that describe the machine.
const DESCRIBING: [&str; 10] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];

/// Whether an agent may set, change and remove a label of its own Node.
pub fn agent_may_set(key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    let lies_in = |outer: &&str| domain.strip_suffix(*outer).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    !RESERVED.iter().any(lies_in) || OWN.iter().any(lies_in) || DESCRIBING.contains(&key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_cannot_set_labels_that_steer_workloads() {
        for key in [
            "zone",
            "example.com/rack",
            "notkubernetes.io/a",
            "kubernetes.io/hostname",
            "topology.kubernetes.io/zone",
            "node.kubernetes.io/instance-type",
            "gpu.node.kubernetes.io/model",
            "kubelet.kubernetes.io/a",
        ] {
            assert!(agent_may_set(key), "{key}");
        }
        for key in [
            "node-role.kubernetes.io/control-plane",
            "node-restriction.kubernetes.io/team",
            "a.node-restriction.kubernetes.io/team",
            "kubernetes.io/role",
            "other.k8s.io/a",
            "k8s.io/a",
            "topology.kubernetes.io/rack",
            "evilnode.kubernetes.io/a",
        ] {
            assert!(!agent_may_set(key), "{key}");
        }
    }
}
