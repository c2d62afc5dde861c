//! A runtime that simulates containers: for tests, for benchmarks, and for machines without an engine.
//!
//! Nothing runs. What a container "does" follows from its command by the small language of the module `program`
//! (`echo`, `sleep N`, `exit N`, ...; everything else is taken for a server that runs until it is stopped), so its
//! state at any time can be computed from its start time alone. Logs and exec answer accordingly, and every log starts
//! with a line that says that the container is simulated.
//!
//! - Every image is present, except those with `missing` in their name: they cannot be pulled either. Images run as
//!   root, except those with `nonroot` in their name. Archives that are loaded are kept, and can be saved again.
//! - Sandboxes have the address that is asked for, else one of a range; nothing answers there, so none is ever dialed.
//!   [`Runtime::dial`] reaches the ports of `listen N` and `web N`; a probe finds those, and is answered by every other
//!   program at any port.
//! - With a folder, everything is kept on disk: a restarted agent finds its containers as far on as if they had
//!   run meanwhile. Without one, they end with the [`Sim`].
//! - Tests interfere by [`Sim::end`] (a container dies by itself), [`Sim::set_reachable`] (the engine goes away),
//!   [`Sim::set_busy`] (it is overloaded), [`Sim::serve`] (what listens at a port), [`Sim::tag`] (a tag moves) and
//!   [`Sim::intercept_pulls`] (a pull waits or fails).

mod archives;
mod disk;
mod exits;
mod image_store;
mod images;
mod pods;
mod program;
mod record;
mod streams;
mod web;

use crate::copies::{CopyTag, Provenance};
use crate::limits::{SIM_CONNECTIONS_WAITING, SIM_EVENTS_MAX, SIM_IMAGE_EVENTS_MAX};
use crate::{
    Answer, ArchiveStream, AttachSpec, Connection, ContainerSpec, Error, Event, EventStream, ExecSpec, Image,
    ImageEvent, ImageEventStream, ImageIdentity, Info, ListedImage, Listing, LogOptions, OutputStream, ProbeOutcome,
    Progress, PullProgress, PullSpec, Resources, Result, Runtime, Sandbox, SandboxSpec, Scope, Session, image,
};
use archives::Archives;
use disk::Disk;
use image_model::Digest;
use image_store::Images;
use jiff::Timestamp;
use record::{Record, image_id};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;

/// Addresses of one simulated node: enough for any number of pods that a node may have.
const RANGE_PREFIX: u32 = 22;

/// The architecture that a simulated engine reports.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// How a simulated runtime is set up.
#[derive(Debug, Clone)]
pub struct SimOptions {
    /// The engine that it reports to be.
    pub engine: &'static str,
    /// Where containers are kept; `None` keeps them in memory only.
    pub folder: Option<PathBuf>,
    /// How long starting a container takes.
    pub start_delay: Duration,
    /// The first of 1024 addresses for sandboxes; `None` derives it from the names of cluster and node, so that the
    /// nodes of a cluster rarely collide.
    pub first_address: Option<Ipv4Addr>,
    /// Processor capacity in thousandths of a core.
    pub cpu_millis: u64,
    /// Memory capacity in bytes.
    pub memory_bytes: u64,
}

impl Default for SimOptions {
    fn default() -> Self {
        SimOptions {
            engine: "sim",
            folder: None,
            start_delay: Duration::ZERO,
            first_address: None,
            cpu_millis: 8000,
            memory_bytes: 16 << 30,
        }
    }
}

/// A simulated runtime. Clones are the same engine.
#[derive(Debug, Clone)]
pub struct Sim {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    scope: Scope,
    options: SimOptions,
    clock: Clock,
    first_address: Ipv4Addr,
    state: Mutex<Inner>,
    // Bumped at every change, to wake those who wait for an end.
    changed: watch::Sender<u64>,
    events: broadcast::Sender<Event>,
    image_events: broadcast::Sender<ImageEvent>,
}

/// Takes the connections to one port.
type Server = mpsc::Sender<Connection>;

/// Ends an intercepted pull after an optional progress report, with an error or normally.
pub type PullReply = oneshot::Sender<(Option<PullProgress>, Result<()>)>;

#[derive(Debug)]
struct Inner {
    /// Ports that [`Sim::serve`] has taken.
    served: BTreeMap<u16, Server>,
    /// The image ids of the references that [`Sim::tag`] has moved.
    tags: BTreeMap<String, String>,
    /// Set by [`Sim::intercept_pulls`].
    pulls: Option<mpsc::Sender<PullReply>>,
    images: Images,
    records: BTreeMap<String, Record>,
    disk: Option<Disk>,
    reachable: bool,
    /// Whether lists and execs time out.
    busy: bool,
    // Addresses are handed out in turn, so that one just freed is not soon taken for its former owner.
    next_address: u32,
}

/// Wall time that follows the monotonic clock of tokio, so that tests with paused time see both move together.
#[derive(Debug, Clone, Copy)]
struct Clock {
    wall: Timestamp,
    instant: Instant,
}

impl Clock {
    fn now(&self) -> Timestamp {
        record::later(self.wall, self.instant.elapsed()).unwrap_or(self.wall)
    }
}

impl Sim {
    /// Opens the simulated engine of a node. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::State`] when the folder cannot be used.
    pub fn open(scope: Scope, options: SimOptions) -> Result<Self> {
        let (disk, records) = match &options.folder {
            Some(folder) => {
                let (disk, records) = Disk::open(folder, &scope)?;
                (Some(disk), records)
            }
            None => (None, Vec::new()),
        };
        let archives = match &disk {
            Some(disk) => Archives::open(disk.image_folder())?,
            None => Archives::default(),
        };
        let first_address = options.first_address.unwrap_or_else(|| derived_range(&scope));
        let records = records.into_iter().map(|record| (record.id().to_owned(), record)).collect();
        let shared = Arc::new(Shared {
            scope,
            options,
            clock: Clock { wall: base::clock::now(), instant: Instant::now() },
            first_address,
            state: Mutex::new(Inner {
                served: BTreeMap::new(),
                tags: BTreeMap::new(),
                pulls: None,
                images: Images::new(archives),
                records,
                disk,
                reachable: true,
                busy: false,
                next_address: 2,
            }),
            changed: watch::Sender::new(0),
            events: broadcast::Sender::new(SIM_EVENTS_MAX),
            image_events: broadcast::Sender::new(SIM_IMAGE_EVENTS_MAX),
        });
        shared.resume();
        Ok(Sim { shared })
    }

    /// Takes the connections to `port` of all running sandboxes from now on, so that a server of a test's own answers
    /// them.
    pub fn serve(&self, port: u16) -> mpsc::Receiver<Connection> {
        let (sender, receiver) = mpsc::channel(SIM_CONNECTIONS_WAITING);
        self.shared.inner().served.insert(port, sender);
        receiver
    }

    /// Makes `reference` resolve to the image named `source`.
    pub fn tag(&self, source: &str, reference: &str) {
        self.shared.inner().tags.insert(reference.to_owned(), image_id(source));
    }

    /// Makes each pull wait for a reply, until the receiver is dropped.
    pub fn intercept_pulls(&self) -> mpsc::Receiver<PullReply> {
        let (sender, receiver) = mpsc::channel(1);
        self.shared.inner().pulls = Some(sender);
        receiver
    }

    /// Makes lists and execs time out, as those of an overloaded engine do, or work again. Pings are answered.
    pub fn set_busy(&self, busy: bool) {
        self.shared.inner().busy = busy;
        // Nobody listening is fine.
        let _ = self.shared.events.send(Event::Resync);
    }

    /// Makes the engine unreachable or reachable again. Containers run on meanwhile, as with a real engine.
    pub fn set_reachable(&self, reachable: bool) {
        self.shared.inner().reachable = reachable;
        if reachable {
            // Nobody listening is fine.
            let _ = self.shared.events.send(Event::Resync);
        }
    }
}

impl Shared {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state, if the engine is reachable.
    fn reach(&self) -> Result<MutexGuard<'_, Inner>> {
        let inner = self.inner();
        if inner.reachable {
            return Ok(inner);
        }
        Err(Error::EngineUnreachable {
            reason: "the simulated engine was made unreachable".to_owned(),
            remedy: "make it reachable again".to_owned(),
        })
    }

    /// Fails while the engine is busy.
    fn check_idle(&self, what: &str) -> Result<()> {
        if self.reach()?.busy { Err(Error::Timeout { what: what.to_owned(), after: Duration::ZERO }) } else { Ok(()) }
    }

    fn wake(&self) {
        self.changed.send_modify(|count| *count += 1);
    }
}

impl Inner {
    fn put(&mut self, record: Record) -> Result<()> {
        if let Some(disk) = &self.disk
            && let Err(error) = disk.put(&record)
        {
            // What is there already changes all the same, or a pod that fills the disk could never be stopped.
            if !self.records.contains_key(record.id()) {
                return Err(error);
            }
            tracing::warn!(%error, "failed to save simulated container");
        }
        self.records.insert(record.id().to_owned(), record);
        Ok(())
    }

    fn remove(&mut self, id: &str) -> Result<Option<Record>> {
        if let Some(disk) = &self.disk {
            disk.remove(id)?;
        }
        Ok(self.records.remove(id))
    }
}

impl Runtime for Sim {
    fn is_simulated(&self) -> bool {
        true
    }

    fn info(&self) -> Answer<'_, Info> {
        Box::pin(async {
            let _reachable = self.shared.reach()?;
            let first = self.shared.first_address;
            Ok(Info {
                engine: self.shared.options.engine.to_owned(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                api_version: String::new(),
                cpu_millis: self.shared.options.cpu_millis,
                memory_bytes: self.shared.options.memory_bytes,
                kernel: "simulated".to_owned(),
                os_image: "simulated".to_owned(),
                architecture: ARCHITECTURE.to_owned(),
                cgroup_version: 0,
                features: crate::Features::default(),
                handlers: vec![record::HANDLER.to_owned()],
                address_range: Some(format!("{first}/{RANGE_PREFIX}")),
            })
        })
    }

    fn ping(&self) -> Answer<'_, ()> {
        Box::pin(async { self.shared.reach().map(drop) })
    }

    fn shares_mounts(&self) -> Answer<'_, bool> {
        // It only looks at files, and never long after it was sent to them.
        Box::pin(async { Ok(false) })
    }

    fn limit_pods(&self, _: crate::PodsLimits) -> Answer<'_, Option<crate::PodsCgroup>> {
        Box::pin(async { Ok(None) })
    }

    fn pods_cgroup(&self) -> Option<crate::PodsCgroup> {
        None
    }

    fn ensure_network(&self) -> Answer<'_, String> {
        Box::pin(async {
            let _reachable = self.shared.reach()?;
            Ok(format!("{}/{RANGE_PREFIX}", self.shared.first_address))
        })
    }

    fn ensure_sandbox_image(&self) -> Answer<'_, ()> {
        Box::pin(async { self.shared.reach().map(drop) })
    }

    fn list(&self) -> Answer<'_, Listing> {
        Box::pin(async { self.shared.list(|_| true) })
    }

    fn list_pod<'a>(&'a self, uid: &'a str) -> Answer<'a, Listing> {
        Box::pin(async move { self.shared.list(|pod| pod.uid == uid) })
    }

    fn locate(&self, _id: &str) -> Option<Arc<crate::Location>> {
        None
    }

    fn data_dirs(&self) -> Option<crate::DataDirs> {
        None
    }

    fn run_sandbox(&self, spec: SandboxSpec) -> Answer<'_, Sandbox> {
        Box::pin(async { self.shared.run_sandbox(spec) })
    }

    fn stop_sandbox<'a>(&'a self, id: &'a str, grace: Duration) -> Answer<'a, ()> {
        Box::pin(self.shared.stop(id, grace))
    }

    fn remove_sandbox<'a>(&'a self, id: &'a str) -> Answer<'a, ()> {
        Box::pin(async { self.shared.remove(id) })
    }

    fn create_container(&self, spec: ContainerSpec) -> Answer<'_, String> {
        Box::pin(async { self.shared.create(spec) })
    }

    fn start_container<'a>(&'a self, id: &'a str) -> Answer<'a, ()> {
        Box::pin(self.shared.start(id))
    }

    fn stop_container<'a>(&'a self, id: &'a str, grace: Duration) -> Answer<'a, ()> {
        Box::pin(self.shared.stop(id, grace))
    }

    fn resize_container<'a>(&'a self, id: &'a str, resources: Resources) -> Answer<'a, ()> {
        Box::pin(async move { self.shared.resize(id, &resources) })
    }

    fn kill<'a>(&'a self, id: &'a str, signal: &'a str) -> Answer<'a, ()> {
        Box::pin(async move { self.shared.signal(id, signal) })
    }

    fn remove_container<'a>(&'a self, id: &'a str) -> Answer<'a, ()> {
        Box::pin(async { self.shared.remove(id) })
    }

    fn pull_image(&self, spec: PullSpec, progress: Option<Progress>) -> Answer<'_, Image> {
        Box::pin(async move {
            let interceptor = self.shared.inner().pulls.clone();
            if let Some(interceptor) = interceptor {
                let (reply, outcome) = oneshot::channel();
                if interceptor.send(reply).await.is_ok() {
                    let (report, result) = outcome.await.unwrap_or((None, Ok(())));
                    if let (Some(progress), Some(report)) = (&progress, report) {
                        progress(report);
                    }
                    result?;
                }
            }
            let reference = spec.reference;
            self.shared.pull_published(&reference).await?;
            match self.image_present(&reference).await? {
                Some(image) => {
                    if let Some(progress) = progress {
                        progress(PullProgress { status: "simulated".to_owned(), ..Default::default() });
                    }
                    Ok(image)
                }
                None => {
                    Err(Error::ImagePull { reference, reason: "simulated: its name says it is missing".to_owned() })
                }
            }
        })
    }

    fn image_present<'a>(&'a self, reference: &'a str) -> Answer<'a, Option<Image>> {
        Box::pin(async move { self.shared.image(reference) })
    }

    fn remove_pulled_image<'a>(&'a self, id: &'a str, names: &'a [String]) -> Answer<'a, bool> {
        Box::pin(async move { self.shared.remove_pulled(id, names) })
    }

    fn list_images(&self) -> Answer<'_, Vec<ListedImage>> {
        Box::pin(async { self.shared.list_images() })
    }

    fn identify_image<'a>(&'a self, id: &'a str) -> Answer<'a, Option<ImageIdentity>> {
        Box::pin(async move { self.shared.identify(id) })
    }

    fn save_image<'a>(&'a self, id: &'a str) -> Answer<'a, ArchiveStream> {
        Box::pin(async move { self.shared.save(id) })
    }

    fn copy_tag(&self, digest: &Digest) -> String {
        CopyTag::new(&self.shared.scope, digest, Provenance::Loaded).name()
    }

    fn load_copy<'a>(&'a self, digest: &'a Digest, archive: ArchiveStream) -> Answer<'a, Image> {
        Box::pin(async move {
            self.shared.load(archive).await?;
            self.shared.own_copy(digest)?.ok_or_else(|| Error::ImageMissing { reference: self.copy_tag(digest) })
        })
    }

    fn keep_as_copy<'a>(&'a self, id: &'a str, digest: &'a Digest) -> Answer<'a, ()> {
        Box::pin(async move { self.shared.tag_as_copy(id, digest) })
    }

    fn find_copy<'a>(&'a self, digest: &'a Digest) -> Answer<'a, Option<Image>> {
        Box::pin(async move { self.shared.own_copy(digest) })
    }

    fn remove_copy<'a>(&'a self, digest: &'a Digest) -> Answer<'a, bool> {
        Box::pin(async move { self.shared.remove_own_copy(digest) })
    }

    fn image_events(&self) -> ImageEventStream {
        self.shared.watch_images()
    }

    fn logs<'a>(&'a self, id: &'a str, options: LogOptions) -> Answer<'a, OutputStream> {
        Box::pin(async move { self.shared.clone().logs(id, options) })
    }

    fn exec<'a>(&'a self, id: &'a str, spec: ExecSpec) -> Answer<'a, Session> {
        Box::pin(async move { self.shared.clone().exec(id, spec) })
    }

    fn attach<'a>(&'a self, id: &'a str, spec: AttachSpec) -> Answer<'a, Session> {
        Box::pin(async move { self.shared.clone().attach(id, spec) })
    }

    fn dial<'a>(&'a self, sandbox: &'a Sandbox, port: u16) -> Answer<'a, Connection> {
        Box::pin(async move { self.shared.clone().dial(sandbox, port) })
    }

    fn probe<'a>(&'a self, sandbox: &'a Sandbox, _node: IpAddr, port: u16) -> Answer<'a, ProbeOutcome> {
        Box::pin(async move { self.shared.clone().probe(sandbox, port) })
    }

    fn events(&self) -> EventStream {
        self.shared.watch()
    }
}

/// Removes the simulated containers of a cluster and returns how many there were. Agents that still have them open keep
/// them in memory until they end.
///
/// # Errors
/// [`Error::State`] when the folder cannot be read or emptied.
pub fn remove_cluster(folder: &Path, cluster: &str) -> Result<usize> {
    crate::labels::check_name("cluster id", cluster)?;
    disk::remove_cluster(folder, cluster)
}

/// Removes the loaded images of a cluster's simulated engines, whose containers are removed already.
pub(crate) fn remove_cluster_images(folder: &Path, cluster: &str) -> Result<()> {
    crate::labels::check_name("cluster id", cluster)?;
    disk::remove_if_present(&folder.join(cluster), |path| std::fs::remove_dir_all(path))
}

/// A range within 10.128.0.0/9 that depends on the names alone.
fn derived_range(scope: &Scope) -> Ipv4Addr {
    let hash = image::hex_sha256(format!("{}/{}", scope.cluster, scope.node).as_bytes());
    let hash = u32::from_str_radix(&hash[..8], 16).unwrap_or(0);
    let blocks = 1 << (RANGE_PREFIX - 9);
    let base = u32::from(Ipv4Addr::new(10, 128, 0, 0));
    Ipv4Addr::from(base + ((hash % blocks) << (32 - RANGE_PREFIX)))
}

#[cfg(test)]
mod tests;
