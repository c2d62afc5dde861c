//! Keeps two machines from running as one node. A cloned disk has the node's name and certificate, and both agents would
//! run every pod of that node. [`objects::node_claims`] decides which of them goes on.

mod claim;
mod records;
mod refusal;

pub(crate) use claim::NodeClaim;
pub(crate) use records::lock;
pub use records::{is_clone, senior_machine};
pub(crate) use refusal::{check_not_refused, withdraw};
