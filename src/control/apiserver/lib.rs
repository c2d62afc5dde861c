//! The API server of one master: the Kubernetes API over HTTPS, with one generic path for all kinds.
//!
//! `server` accepts connections, `router` dispatches requests, and a file per verb in `verbs` answers them. Cluster
//! data is in the store; what only this master knows comes from [`Cluster`]. Between requests the API server keeps only
//! counters and caches that can be rebuilt at any time.

mod access;
mod api;
pub mod audit;
mod barque_api;
mod cluster;
mod context;
pub mod decoders;
mod describe;
mod errors;
mod http;
mod insight;
mod leader_eviction;
mod maintenance;
mod memory;
mod metrics;
mod options;
mod outbound;
mod proxy;
mod resource_metrics;
mod reviews;
mod route;
mod router;
mod server;
mod subresource;
mod verbs;

#[cfg(test)]
mod scenarios;

pub use crate::http::reply::Body;
pub use cluster::{Cluster, ClusterChange, Readiness, StatusRequest, StoreRequest};
pub use insight::{Allows, InsightRequest, Permission, Sandbox, Sandboxes, Topic};
pub use leader_eviction::evict;
pub use maintenance::{Maintenance, PackageUpload};
pub use options::Options;
pub use outbound::agent::{ask as ask_agent, post as post_to_agent};
pub use outbound::agent_images::download as download_image;
pub use outbound::aggregation::front_proxy::authentication_config as extension_authentication;
pub use outbound::extension_servers::new_registry;
pub use server::{Error, serve};
