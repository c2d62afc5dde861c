//! The cluster network as values, shared by masters and agents: NetworkPolicies, floating addresses, DNS rules and the
//! encryption of pod traffic. Pure.

pub mod dns_config;
pub mod floating;
pub mod pod_encryption;
pub mod policies;
