//! The container runtime of a node: what an agent may ask of a container engine, and the two engines that answer.
//!
//! [`Runtime`] is the seam. [`docker`] speaks to a Docker engine and is the only user of `bollard`; [`sim`] keeps
//! simulated containers in memory, for tests, benches and machines without an engine. Both pass one set of contract
//! tests.
//!
//! Not here: what should run (that is the agent's decision), and probes, volumes and image policies. A runtime obeys,
//! and reports what is. It handles only what carries the labels of its own cluster and node ([`labels`]); the engine is
//! its only memory, so a restarted agent finds everything by [`Runtime::list`].

pub mod chunks;
mod connect;
pub mod copies;
pub mod docker;
mod error;
mod features;
pub mod image;
pub mod labels;
mod limits;
mod model;
mod pods_cgroup;
mod sandbox_program;
mod session;
pub mod sim;

#[cfg(test)]
mod contract;

pub use connect::{Backend, Options, Removed, connect, remove_cluster, remove_cluster_copies};
pub use error::{Error, Result};
pub use features::{Features, Unenforced};
pub use image_archive::verify::Identity as ImageIdentity;
pub use labels::Scope;
pub use model::{
    Container, ContainerSpec, Credentials, DataDirs, Device, Dns, EnvVar, Exit, Handler, Image, ImageUser, Info,
    IpcNamespace, ListedImage, Listing, Location, Mount, MountSource, PidNamespace, PodRef, PortMapping, Progress,
    Propagation, Protocol, PullProgress, PullSpec, Resources, Sandbox, SandboxSpec, Seccomp, Security, State,
};
pub use pods_cgroup::{PodsCgroup, PodsLimits};
pub use session::{
    ArchiveStream, AttachSpec, Change, Connection, Duplex, Event, EventStream, ExecSpec, ImageEvent, ImageEventStream,
    LogOptions, Output, OutputStream, ProbeOutcome, Session, SessionControl, Source, Stdin, TerminalSize,
};

use futures::future::BoxFuture;
use image_model::Digest;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The answer to a runtime call.
pub type Answer<'a, T> = BoxFuture<'a, Result<T>>;

/// A container engine, as seen by one node of one cluster. Used as `Arc<dyn Runtime>`.
///
/// Every call ends by a deadline of its own; [`Error::Timeout`] then means that its effect is unknown. Any call may
/// fail with [`Error::EngineUnreachable`]. Ids are those of [`Listing`]; an id of a container that is not this node's
/// counts as not found. Dropping a call may leave its effect half done, to be seen in the next list.
pub trait Runtime: Send + Sync + 'static {
    /// What the engine and the machine are.
    fn info(&self) -> Answer<'_, Info>;

    /// Whether its containers are only simulated.
    fn is_simulated(&self) -> bool {
        false
    }

    /// Whether the engine responds at all. A busy engine answers this while other calls time out.
    fn ping(&self) -> Answer<'_, ()>;

    /// Whether the engine sees what this process mounts from now on, so that it may be sent there.
    fn shares_mounts(&self) -> Answer<'_, bool>;

    /// Creates the parent cgroup of the sandboxes and containers that are created from now on, or updates its limits.
    /// The memory limit is not lowered below what pods use. `None` for simulated containers.
    ///
    /// # Errors
    /// [`Error::Cgroup`]; pods then run where the engine puts them.
    fn limit_pods(&self, limits: PodsLimits) -> Answer<'_, Option<PodsCgroup>>;

    /// The cgroup that new pods get; `None` until [`limit_pods`](Self::limit_pods) has set one up. It is replaced when the
    /// engine changes its cgroup driver.
    fn pods_cgroup(&self) -> Option<PodsCgroup>;

    /// Makes sure that the cluster's network exists on this engine and returns its address range (CIDR).
    /// Called implicitly by [`run_sandbox`](Self::run_sandbox) for a sandbox on it.
    fn ensure_network(&self) -> Answer<'_, String>;

    /// Makes sure that the sandbox's image is on this engine. Called implicitly by
    /// [`run_sandbox`](Self::run_sandbox).
    ///
    /// # Errors
    /// [`Error::Invalid`] on a processor architecture for which there is no sandbox program.
    fn ensure_sandbox_image(&self) -> Answer<'_, ()>;

    /// Everything of this cluster and node, whatever its state. A container may be missing while a call of
    /// [`start_container`](Self::start_container) for it is in progress.
    fn list(&self) -> Answer<'_, Listing>;

    /// The part of [`list`](Self::list) that belongs to the pod with this uid.
    fn list_pod<'a>(&'a self, uid: &'a str) -> Answer<'a, Listing>;

    /// Where a listed sandbox or container is on this machine, without a call to the engine; `None` for simulated ones.
    fn locate(&self, id: &str) -> Option<Arc<Location>>;

    /// Where the engine's data is; known after [`info`](Self::info). It may change when sandboxes are listed.
    fn data_dirs(&self) -> Option<DataDirs>;

    /// Creates and starts a sandbox and returns it with its address. With an address of the caller's choice
    /// ([`SandboxSpec::address`]) nothing but its own programs reaches it before the caller has put a link into its
    /// [`namespace`](Sandbox::namespace).
    ///
    /// # Errors
    /// [`Error::PortInUse`]; [`Error::NameConflict`] when this attempt exists; [`Error::Invalid`];
    /// [`Error::StartFailed`]. A sandbox that cannot start is removed again.
    fn run_sandbox(&self, spec: SandboxSpec) -> Answer<'_, Sandbox>;

    /// Stops a sandbox; its containers must have been stopped before. One that is stopped or gone is fine.
    fn stop_sandbox<'a>(&'a self, id: &'a str, grace: Duration) -> Answer<'a, ()>;

    /// Removes a sandbox, running or not. One that is gone is fine.
    fn remove_sandbox<'a>(&'a self, id: &'a str) -> Answer<'a, ()>;

    /// Creates a container in a running sandbox and returns its id.
    ///
    /// # Errors
    /// [`Error::ImageMissing`]; [`Error::NameConflict`] when this attempt exists; [`Error::NotFound`] when the sandbox
    /// is gone; [`Error::Invalid`].
    fn create_container(&self, spec: ContainerSpec) -> Answer<'_, String>;

    /// Starts a created container. Each container is started at most once; a restart is a new container.
    ///
    /// # Errors
    /// [`Error::StartFailed`] when its program cannot be started; [`Error::NotFound`].
    fn start_container<'a>(&'a self, id: &'a str) -> Answer<'a, ()>;

    /// Asks a container to stop and kills it after `grace` (rounded up to seconds). Returns when it has ended.
    /// One that is stopped or gone is fine.
    fn stop_container<'a>(&'a self, id: &'a str, grace: Duration) -> Answer<'a, ()>;

    /// Changes the processor limit and weight and the memory limit of a container while it runs; limits that are `None`
    /// stay as they are, and so does everything else.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::Invalid`] for a memory limit below what the container uses.
    fn resize_container<'a>(&'a self, id: &'a str, resources: Resources) -> Answer<'a, ()>;

    /// Sends a signal by name (`SIGKILL`, `SIGHUP`).
    ///
    /// # Errors
    /// [`Error::NotRunning`]; [`Error::NotFound`]; [`Error::Invalid`] for an unknown signal.
    fn kill<'a>(&'a self, id: &'a str, signal: &'a str) -> Answer<'a, ()>;

    /// Removes a container with its anonymous volumes and logs, running or not. One that is gone is fine.
    fn remove_container<'a>(&'a self, id: &'a str) -> Answer<'a, ()>;

    /// Pulls an image and returns it. Without a tag it is `latest`.
    ///
    /// # Errors
    /// [`Error::ImagePull`]; [`Error::Invalid`] for a malformed reference.
    fn pull_image(&self, spec: PullSpec, progress: Option<Progress>) -> Answer<'_, Image>;

    /// The image of that name on this engine, or `None`.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed reference; [`Error::ImageIncomplete`].
    fn image_present<'a>(&'a self, reference: &'a str) -> Answer<'a, Option<Image>>;

    /// Removes the image with this id, which was pulled under these `names`, and returns whether it is gone. It stays if
    /// it has another name, also a reserved one, or was replaced by a loaded copy, or if any container of the engine was created from it.
    fn remove_pulled_image<'a>(&'a self, id: &'a str, names: &'a [String]) -> Answer<'a, bool>;

    /// The images of the engine, whoever brought them. The made-up images of a simulated engine are not listed.
    fn list_images(&self) -> Answer<'_, Vec<ListedImage>>;

    /// The digest of an image's configuration; `None` for an absent or made-up image. Docker's containerd store may have to
    /// export the whole image for it. A copy is not exported, so it always counts as one that can be saved.
    fn identify_image<'a>(&'a self, id: &'a str) -> Answer<'a, Option<ImageIdentity>>;

    /// An image as a tar archive, which is read only as fast as it is polled. It may hold more platforms than this one.
    ///
    /// # Errors
    /// [`Error::ImageMissing`].
    fn save_image<'a>(&'a self, id: &'a str) -> Answer<'a, ArchiveStream>;

    /// The tag that an archive for [`load_copy`](Self::load_copy) must give to its image.
    fn copy_tag(&self, digest: &Digest) -> String;

    /// Loads an archive in the format of `docker save` as this node's [copy](copies) of an image. The caller verifies it.
    ///
    /// # Errors
    /// [`Error::ArchiveInterrupted`] if the stream fails; others if the engine cannot store or unpack the image.
    fn load_copy<'a>(&'a self, digest: &'a Digest, archive: ArchiveStream) -> Answer<'a, Image>;

    /// Makes an image that the engine has already, and whose configuration has this digest, a copy of this node.
    ///
    /// # Errors
    /// [`Error::ImageMissing`].
    fn keep_as_copy<'a>(&'a self, id: &'a str, digest: &'a Digest) -> Answer<'a, ()>;

    /// This node's copy of an image, or `None`.
    fn find_copy<'a>(&'a self, digest: &'a Digest) -> Answer<'a, Option<Image>>;

    /// Gives up this node's copy, and returns whether it is gone. The image itself is deleted only if a node loaded it and it
    /// has no other name. If it would be deleted while a container uses it, the copy stays.
    fn remove_copy<'a>(&'a self, digest: &'a Digest) -> Answer<'a, bool>;

    /// What happens to the engine's images, by anyone's hand. The stream behaves as that of [`events`](Self::events).
    fn image_events(&self) -> ImageEventStream;

    /// A container's output. The stream is read only as fast as it is polled, and ends when all is read or, with
    /// `follow`, when the container has ended.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    fn logs<'a>(&'a self, id: &'a str, options: LogOptions) -> Answer<'a, OutputStream>;

    /// Runs a program in a running container. A program that cannot be found shows as exit code 126 or 127.
    /// It goes on when the session is dropped; [`SessionControl::kill`] ends it.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::NotRunning`]; [`Error::Invalid`] for an empty command.
    fn exec<'a>(&'a self, id: &'a str, spec: ExecSpec) -> Answer<'a, Session>;

    /// Joins the program of a running container; its exit code is the container's.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::NotRunning`].
    fn attach<'a>(&'a self, id: &'a str, spec: AttachSpec) -> Answer<'a, Session>;

    /// Connects to a TCP port of a running sandbox as one of its own programs would, for a port-forward: on its
    /// loopback address, with host networking that of the node, else at the address that the engine gave it. Where this
    /// process may not enter the pod's network, the latter alone is left.
    ///
    /// # Errors
    /// [`Error::PortClosed`] when nothing takes the connection in time; [`Error::NotRunning`] for a sandbox without an
    /// address.
    fn dial<'a>(&'a self, sandbox: &'a Sandbox, port: u16) -> Answer<'a, Connection>;

    /// Connects to a TCP port of a running sandbox for a probe, a hook or a master: at the pod's address, and with host
    /// networking at `node`, the address of the node. The agent never dials a pod by itself: the address of a simulated
    /// one may be somebody's real machine.
    ///
    /// # Errors
    /// As [`Runtime::dial`].
    fn probe<'a>(&'a self, sandbox: &'a Sandbox, node: IpAddr, port: u16) -> Answer<'a, ProbeOutcome>;

    /// What happens to containers of this node, so that nobody needs to poll. The stream never ends and reconnects by
    /// itself; it starts with [`Event::Resync`], which is repeated whenever something may have been missed.
    fn events(&self) -> EventStream;
}
