//! Queries of the replicated state about images, for the API server, the controllers, the scheduler, `status` and `why`.
//!
//! They do no I/O, and use the state's index, so their cost follows the size of the result. A record is decoded once for
//! each revision. [`image_model`] explains the terms, and `registry::images` has the writes of masters.

mod backups;
mod nodes;
mod pods;
mod records;
mod version;
mod workloads;

pub use backups::{backup_record, is_backed_up};
pub use nodes::{NodeFacts, holders, holders_after, holds, is_unsendable, node, node_facts, nodes, ready_holders};
pub use pods::{PodImage, choose, images_of, owner_of, pod_on_node};
pub use records::{
    assignment, assignments_of_digest, assignments_of_node, failure, failures_of_digest, failures_of_node,
    holdings_of_digest, holdings_of_node, import, imports, imports_of_digest, is_referenced, public_name, record,
    usage, usages, usages_in_namespace, usages_of_digest, usages_of_owner, usages_of_reference,
};
pub use version::{imports_changed_key, version_for};
pub use workloads::{pods_naming, workload_of, workloads_using};

/// Whether the cluster's level allows records about images.
pub fn is_enabled(state: &state::State) -> bool {
    state.level() >= state::level::IMAGES
}
