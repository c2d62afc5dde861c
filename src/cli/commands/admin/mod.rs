//! The commands that administer a running cluster.

pub(crate) mod agent_findings;
pub mod api_address;
pub mod api_names;
pub mod backup;
pub mod backup_store;
pub mod drain;
pub(crate) mod image;
pub(crate) mod ingress;
pub(crate) mod key_replacement;
pub(crate) mod keys;
pub(crate) mod leader;
pub(crate) mod maintenance;
pub mod net;
pub(crate) mod notify;
pub mod quorum;
pub(crate) mod rebalance;
pub mod removal;
pub mod status;
pub mod token;
pub(crate) mod upgrade;
pub(crate) mod volume;
