//! The runtime on a Docker engine: the only user of `bollard`.
//!
//! This file maps each call of [`Runtime`] to its module: `engine` holds the connection and sets deadlines, `convert`
//! and `errors` convert values and errors (both pure), `pods` manages sandboxes and containers; `network`, `images`, `copies`,
//! `features`, `cgroups`, `cgroup_driver`, `pods_cgroup`, `open_files`, `oom`, `streams`, `exec_control`, `followed_log`,
//! `image_store`, `terminal` and `port_forward` do the rest.
//!
//! Any engine from API 1.40 (Docker 19.03) on will do; the version is negotiated. Podman's Docker socket is not tested.
//!
//! This module hides Docker's gaps from the agent. It asks again when the first answer may be incomplete (`oom`,
//! `followed_log`), and takes from the machine what the API lacks (`cgroups`, `open_files`).

mod cgroup_driver;
mod cgroups;
mod convert;
mod copies;
mod engine;
mod errors;
mod exec_control;
#[cfg(test)]
mod fake_engine;
mod features;
mod followed_log;
mod image_store;
mod images;
mod metrics;
mod network;
mod network_hook;
mod oom;
mod open_files;
mod pods;
mod pods_cgroup;
mod port_forward;
mod resumed_log;
mod streams;
mod timestamps;

pub use engine::{DEFAULT_SOCKET, Docker};
pub use image_store::image_dir;
pub use images::is_sandbox_image;
pub use metrics::show_metrics;
pub use network::default_interface;
#[cfg(test)]
pub(crate) use network::link_mtu;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use image_model::Digest;

use crate::copies::{CopyTag, Provenance};
use crate::{
    Answer, ArchiveStream, AttachSpec, Connection, ContainerSpec, EventStream, ExecSpec, Image, ImageEventStream,
    ImageIdentity, Info, ListedImage, Listing, Location, LogOptions, OutputStream, ProbeOutcome, Progress, PullSpec,
    Removed, Resources, Result, Runtime, Sandbox, SandboxSpec, Scope, Session,
};

impl Runtime for Docker {
    fn info(&self) -> Answer<'_, Info> {
        Box::pin(self.describe())
    }

    fn ping(&self) -> Answer<'_, ()> {
        Box::pin(Docker::ping(self))
    }

    fn shares_mounts(&self) -> Answer<'_, bool> {
        Box::pin(self.shares_namespace("mnt"))
    }

    fn limit_pods(&self, limits: crate::PodsLimits) -> Answer<'_, Option<crate::PodsCgroup>> {
        Box::pin(async move { self.set_up_pods_cgroup(limits).await.map(Some) })
    }

    fn pods_cgroup(&self) -> Option<crate::PodsCgroup> {
        self.parent_cgroup().as_ref().map(|(.., cgroup)| cgroup.clone())
    }

    fn ensure_network(&self) -> Answer<'_, String> {
        Box::pin(async { Ok(self.network().await?.range) })
    }

    fn ensure_sandbox_image(&self) -> Answer<'_, ()> {
        Box::pin(async { self.load_sandbox_image().await.map(drop) })
    }

    fn list(&self) -> Answer<'_, Listing> {
        Box::pin(self.list_own())
    }

    fn list_pod<'a>(&'a self, uid: &'a str) -> Answer<'a, Listing> {
        Box::pin(self.list_of_pod(uid))
    }

    fn locate(&self, id: &str) -> Option<Arc<Location>> {
        self.cache().get(id)?.location.clone()
    }

    fn data_dirs(&self) -> Option<crate::DataDirs> {
        self.dirs().clone()
    }

    fn run_sandbox(&self, spec: SandboxSpec) -> Answer<'_, Sandbox> {
        Box::pin(self.run_pod(spec))
    }

    fn stop_sandbox<'a>(&'a self, id: &'a str, grace: Duration) -> Answer<'a, ()> {
        Box::pin(self.stop(id, grace))
    }

    fn remove_sandbox<'a>(&'a self, id: &'a str) -> Answer<'a, ()> {
        Box::pin(self.remove(id))
    }

    fn create_container(&self, spec: ContainerSpec) -> Answer<'_, String> {
        Box::pin(self.create(spec))
    }

    fn start_container<'a>(&'a self, id: &'a str) -> Answer<'a, ()> {
        Box::pin(self.start(id))
    }

    fn stop_container<'a>(&'a self, id: &'a str, grace: Duration) -> Answer<'a, ()> {
        Box::pin(self.stop(id, grace))
    }

    fn resize_container<'a>(&'a self, id: &'a str, resources: Resources) -> Answer<'a, ()> {
        Box::pin(self.resize(id, resources))
    }

    fn kill<'a>(&'a self, id: &'a str, signal: &'a str) -> Answer<'a, ()> {
        Box::pin(self.signal(id, signal))
    }

    fn remove_container<'a>(&'a self, id: &'a str) -> Answer<'a, ()> {
        Box::pin(self.remove(id))
    }

    fn pull_image(&self, spec: PullSpec, progress: Option<Progress>) -> Answer<'_, Image> {
        Box::pin(self.pull(spec, progress))
    }

    fn image_present<'a>(&'a self, reference: &'a str) -> Answer<'a, Option<Image>> {
        Box::pin(self.image(reference))
    }

    fn remove_pulled_image<'a>(&'a self, id: &'a str, names: &'a [String]) -> Answer<'a, bool> {
        Box::pin(self.remove_pulled(id, names))
    }

    fn list_images(&self) -> Answer<'_, Vec<ListedImage>> {
        Box::pin(self.images())
    }

    fn identify_image<'a>(&'a self, id: &'a str) -> Answer<'a, Option<ImageIdentity>> {
        Box::pin(self.identify(id))
    }

    fn save_image<'a>(&'a self, id: &'a str) -> Answer<'a, ArchiveStream> {
        Box::pin(self.save(id))
    }

    fn copy_tag(&self, digest: &Digest) -> String {
        CopyTag::new(&self.scope, digest, Provenance::Loaded).name()
    }

    fn load_copy<'a>(&'a self, digest: &'a Digest, archive: ArchiveStream) -> Answer<'a, Image> {
        Box::pin(self.load_own_copy(digest, archive))
    }

    fn keep_as_copy<'a>(&'a self, id: &'a str, digest: &'a Digest) -> Answer<'a, ()> {
        Box::pin(self.tag_as_copy(id, digest))
    }

    fn find_copy<'a>(&'a self, digest: &'a Digest) -> Answer<'a, Option<Image>> {
        Box::pin(self.own_copy(digest))
    }

    fn remove_copy<'a>(&'a self, digest: &'a Digest) -> Answer<'a, bool> {
        Box::pin(self.remove_own_copy(digest))
    }

    fn image_events(&self) -> ImageEventStream {
        self.watch_images()
    }

    fn logs<'a>(&'a self, id: &'a str, options: LogOptions) -> Answer<'a, OutputStream> {
        Box::pin(self.read_logs(id, options))
    }

    fn exec<'a>(&'a self, id: &'a str, spec: ExecSpec) -> Answer<'a, Session> {
        Box::pin(self.execute(id, spec))
    }

    fn attach<'a>(&'a self, id: &'a str, spec: AttachSpec) -> Answer<'a, Session> {
        Box::pin(self.join(id, spec))
    }

    fn dial<'a>(&'a self, sandbox: &'a Sandbox, port: u16) -> Answer<'a, Connection> {
        Box::pin(self.dial_in_namespace(sandbox, port))
    }

    fn probe<'a>(&'a self, sandbox: &'a Sandbox, node: IpAddr, port: u16) -> Answer<'a, ProbeOutcome> {
        Box::pin(async move { network::dial(sandbox, node, port).await.map(ProbeOutcome::Open) })
    }

    fn events(&self) -> EventStream {
        self.watch()
    }
}

/// Removes every container, cgroup and network of a cluster from the engine, whichever node they belong to.
///
/// # Errors
/// [`Error::EngineUnreachable`](crate::Error::EngineUnreachable), and the first refusal after everything was tried.
pub fn remove_cluster<'a>(docker_host: Option<&'a str>, cluster: &'a str) -> BoxFuture<'a, Result<Removed>> {
    Box::pin(async move {
        // The scope's node does not matter: containers are found by the cluster's label alone.
        let docker = Docker::new(Scope::new(cluster, "sweep")?, docker_host)?;
        let containers = docker.remove_cluster_containers().await?;
        pods_cgroup::remove_all(cluster).await;
        let networks = docker.remove_cluster_networks().await?;
        Ok(Removed { containers, networks })
    })
}

/// Removes the [copies](crate::copies) of a cluster from the engine, whichever node they belong to.
///
/// # Errors
/// As [`remove_cluster`].
pub fn remove_cluster_copies<'a>(docker_host: Option<&'a str>, cluster: &'a str) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move { Docker::new(Scope::new(cluster, "sweep")?, docker_host)?.remove_cluster_copies().await })
}
