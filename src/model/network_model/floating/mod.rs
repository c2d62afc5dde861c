//! Floating addresses: pools, the allocation of their addresses to Services, and the choice of the node that announces
//! each address.
//!
//! Administrators write AddressPools. The leader writes a FloatingAddress ([`Record`]) for each allocated address, and
//! agents announce those that name their node. Everything here is pure.

mod allocate;
mod annotations;
mod holder;
mod pool;
mod range;
mod record;
mod request;

pub use allocate::{Assignment, Decision, Origin, decide};
pub use annotations::{
    CONFLICTS, NETWORKS, STOPPING, format_conflicts, format_networks, parse_conflicts, parse_networks,
};
pub use holder::{Candidate, Choice, choose_holder};
pub use pool::{Pool, PoolSpec, Reserved, validate_pools};
pub use range::{Range, is_host_of};
pub use record::{Record, RecordSpec, RecordStatus, ServiceRef, record_name};
pub use request::{Request, may_share, sharing_key};

use serde_json::Value;

/// The API group of both kinds.
pub const GROUP: &str = "network.barque";
/// The `apiVersion` of both kinds.
pub const API_VERSION: &str = "network.barque/v1";
/// The resource of AddressPools.
pub const POOLS: &str = "addresspools.network.barque";
/// The resource of FloatingAddresses.
pub const RECORDS: &str = "floatingaddresses.network.barque";
/// The kind of [`Record`]s.
pub const RECORD_KIND: &str = "FloatingAddress";
/// The path at which agents list and watch FloatingAddresses.
pub const RECORDS_PATH: &str = "/apis/network.barque/v1/floatingaddresses";

/// The type of the condition that says whether a Service has a floating address.
pub const CONDITION: &str = "FloatingAddress";
/// The reason of [`CONDITION`] for a Service that has all the addresses it needs.
pub const ASSIGNED: &str = "Assigned";
/// The reason of [`CONDITION`] for a Service that uses the nodes' addresses although pools exist.
pub const NODE_ADDRESSES: &str = "NodeAddresses";
/// The reason in a record whose address no node can take over.
pub const NO_ELIGIBLE_NODE: &str = "NoEligibleNode";
/// The reason in every record of a cluster that leaves its addresses to another copy of it.
pub const WITHDRAWN: &str = "Withdrawn";
/// The reason in a record for whose address another host answers.
pub const ADDRESS_CONFLICT: &str = "AddressConflict";

/// A problem to report in a condition or an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// One word in CamelCase.
    pub reason: String,
    /// What is wrong, and the remedy.
    pub message: String,
}

impl Problem {
    /// A problem with this reason and message.
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into() }
    }
}

/// Whether a Service's status says that it has a floating address. Only a hint that records exist: a status is not
/// trusted to say which addresses to announce.
pub fn has_floating_address(service: &Value) -> bool {
    let mut conditions = service["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == CONDITION && condition["status"] == "True")
}
