//! The commands that administer a running cluster or recover one.

pub(crate) mod agent_findings;
pub(crate) mod api_address;
pub(crate) mod api_names;
pub(crate) mod backup;
pub(crate) mod backup_store;
pub(crate) mod drain;
pub(crate) mod image;
pub(crate) mod ingress;
pub(crate) mod key_replacement;
pub(crate) mod keys;
pub(crate) mod leader;
pub(crate) mod net;
pub(crate) mod notify;
pub(crate) mod quorum;
pub(crate) mod rebalance;
#[path = "../../machine/recovery/rebuild.rs"]
pub(crate) mod rebuild;
pub(crate) mod removal;
#[path = "../../machine/recovery/restore.rs"]
pub(crate) mod restore;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod upgrade;
pub(crate) mod volume;
