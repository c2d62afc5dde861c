//! Clusters for tests, benchmarks and fault campaigns: real processes that are started, observed and always removed.
//!
//! A [`Cluster`] is what `barque up` starts on this machine; [`network::Machines`] are three hosts in network namespaces.
//! Both are built on [`fixture`]. The harness runs the `barque` binary and links neither a master nor an agent, so a
//! change to those does not rebuild it.

pub mod browser;
pub mod cgroup;
mod cluster;
mod error;
pub mod etcd;
pub mod figures;
pub mod fixture;
pub mod hosts;
mod image;
pub mod interruption;
pub mod load;
pub mod login;
pub mod network;
mod probe;
pub mod registry;
pub mod relay;
pub mod s3;
pub mod serving;
mod shared;
pub mod small_node;
mod wait;
pub mod world;

pub use cluster::{Cluster, Master, Node, Shape, engine_answers, kubectl_binary, program_beside};
pub use error::{Error, Finding};
pub use fixture::{Timers, settle, settle_blocking};
pub use image::{
    IMAGE, NGINX_IMAGE, POSTGRES_IMAGE, SYSLOG_NG_IMAGE, TRAEFIK_IMAGE, ensure_image, ensure_nginx_image,
    ensure_postgres_image, ensure_syslog_ng_image, ensure_traefik_image,
};
pub use probe::{Probe, Written};
pub use testkit::precondition::fetched_client;
pub use wait::{block_on, wait, wait_blocking, wait_paced};
pub use world::World;
