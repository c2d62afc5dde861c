//! The cluster network as values, shared by masters, agents and the command line: NetworkPolicies, floating addresses, DNS
//! rules, the encryption of pod traffic, the probes between nodes, and what a node knows and finds of the network. Pure.

pub mod dns_config;
pub mod findings;
pub mod floating;
pub mod pod_encryption;
pub mod policies;
pub mod ports_in_use;
pub mod reachability;
pub mod view;
