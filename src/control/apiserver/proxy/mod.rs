//! Requests that other servers answer: node agents, pods, Services, aggregated API servers.

pub mod aggregated;
pub mod forward;
pub mod links;
pub mod pages;
pub mod pod_agent;
pub mod upgrade;
