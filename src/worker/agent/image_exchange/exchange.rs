//! The shared part of the exchange, and what pod workers ask of it apart from a fetch.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::{Call, Client};
use futures::future::{BoxFuture, WeakShared};
use http::Method;
use image_model::api::{self, PodId, Question, Resolution, Sources};
use image_model::{Assignment, Digest, Origin, Reference};
use jiff::Timestamp;
use runtime::{Image, ImageIdentity, Runtime};
use serde::Serialize;
use tokio::sync::{Notify, OnceCell, RwLock, Semaphore, watch};
use tokio::time::Instant;

use super::limits::{
    BUSY_PAUSE, FIRST_HEARTBEAT_WAIT, FIRST_START_PATIENCE, RECEIVES_PARALLEL, RESOLVE_DEADLINE, SENDS_PARALLEL,
};
use super::outcome::{FetchError, FetchProgress};
use super::state::{Heartbeat, Start, State};
use crate::Options;
use crate::data_folder::DataFolder;
use crate::pressure::EvictionOptions;
use crate::steady_clock::steady_seconds;

pub(super) type Fetching = BoxFuture<'static, Result<Image, FetchError>>;

/// A fetch that further callers can join. It ends when its last caller is dropped.
pub(super) struct SharedFetch {
    pub outcome: WeakShared<Fetching>,
    pub progress: watch::Receiver<Option<FetchProgress>>,
}

/// The images that this node exchanges with others.
pub(crate) struct Exchange {
    pub(super) node: String,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) client: Arc<Client>,
    pub(super) to_agents: Option<Arc<rustls::ClientConfig>>,
    pub(super) data_dir: PathBuf,
    pub(super) eviction: EvictionOptions,
    /// How long an unused image is kept, in seconds.
    pub(super) min_age: i64,
    is_hollow: bool,
    data_folder: DataFolder,
    state: Mutex<State>,
    /// What the data folder has. Locked during a write, so that an older state never replaces a newer one.
    written: tokio::sync::Mutex<serde_json::Value>,
    /// Whether a master has accepted a heartbeat since the agent's start, at `created`.
    has_heartbeat: watch::Sender<bool>,
    created: Instant,
    /// What [`Self::copy_names`] returns.
    names: Mutex<BTreeMap<String, Vec<Reference>>>,
    /// The engine's architecture.
    pub(super) architecture: OnceCell<String>,
    pub(super) arrivals: watch::Sender<u64>,
    pub(super) engine_changes: watch::Sender<u64>,
    pub(super) reports_wake: Notify,
    pub(super) starts_wake: Notify,
    /// The assignments in the last instructions.
    pub(super) assignments: watch::Sender<Vec<(Assignment, Sources)>>,
    pub(super) fetches: Mutex<HashMap<Digest, SharedFetch>>,
    pub(super) receive_permits: Semaphore,
    pub(super) send_permits: Arc<Semaphore>,
    /// The disk space that running transfers need.
    pub(super) reserved_bytes: AtomicU64,
    /// Written while a copy is removed, and read while one is looked up, so that no caller gets a copy that is about to go.
    pub(super) removal: RwLock<()>,
}

impl Exchange {
    pub fn new(options: &Options, runtime: Arc<dyn Runtime>, client: Arc<Client>, data_folder: DataFolder) -> Self {
        let saved = data_folder.exchanged_images();
        Self {
            node: options.node.clone(),
            runtime,
            client,
            to_agents: options.to_agents.clone(),
            data_dir: options.dir.clone(),
            eviction: options.eviction.clone(),
            min_age: i64::try_from(options.image_cleanup.min_age.as_secs()).unwrap_or(i64::MAX),
            is_hollow: options.hollow,
            data_folder,
            written: tokio::sync::Mutex::new(serde_json::json!(saved)),
            state: Mutex::new(State::new(saved, steady_seconds())),
            has_heartbeat: watch::Sender::new(false),
            created: Instant::now(),
            names: Mutex::default(),
            architecture: OnceCell::new(),
            arrivals: watch::Sender::new(0),
            engine_changes: watch::Sender::new(0),
            reports_wake: Notify::new(),
            starts_wake: Notify::new(),
            assignments: watch::Sender::default(),
            fetches: Mutex::default(),
            receive_permits: Semaphore::new(RECEIVES_PARALLEL),
            send_permits: Arc::new(Semaphore::new(SENDS_PARALLEL)),
            reserved_bytes: AtomicU64::new(0),
            removal: RwLock::new(()),
        }
    }

    /// Whether the cluster exchanges images, by the last heartbeat of this agent or of the one before.
    pub fn is_enabled(&self) -> bool {
        self.state().saved.is_enabled
    }

    /// Changes when an image arrives on the engine, and when the masters' instructions do, as after any import.
    pub fn arrivals(&self) -> watch::Receiver<u64> {
        self.arrivals.subscribe()
    }

    /// Changes with the engine's images, and with [`Self::copy_names`].
    pub fn engine_changes(&self) -> watch::Receiver<u64> {
        self.engine_changes.subscribe()
    }

    /// The names under which assignments and pods know this node's copies, by the engine's id.
    pub fn copy_names(&self) -> BTreeMap<String, Vec<Reference>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The number of this node's copies.
    pub fn copy_count(&self) -> usize {
        self.state().copy_ids.len()
    }

    /// Takes an accepted heartbeat; `None` if the cluster does not exchange images.
    pub fn record_heartbeat(&self, heartbeat: Option<Heartbeat>) {
        if self.is_hollow {
            return;
        }
        let mut state = self.state();
        let version_of = |heartbeat: &Option<Heartbeat>| heartbeat.as_ref().map(|it| it.version.clone());
        if version_of(&heartbeat) != version_of(&state.heartbeat) {
            bump(&self.arrivals);
        }
        let was_enabled = std::mem::replace(&mut state.saved.is_enabled, heartbeat.is_some());
        state.heartbeat = heartbeat;
        state.heartbeat_at = Some(Instant::now());
        if was_enabled != state.saved.is_enabled {
            self.starts_wake.notify_one();
            self.reports_wake.notify_one();
        } else if state.is_outdated() {
            self.reports_wake.notify_one();
        }
        drop(state);
        self.has_heartbeat.send_if_modified(|has_heartbeat| !std::mem::replace(has_heartbeat, true));
    }

    /// Asks the masters what a name means for a pod. If none answers, returns their last answer for an imported name.
    /// `None` also if the cluster does not exchange images.
    ///
    /// Without an answer the name may mean another image than on other nodes. So a container that `is_first_start` waits
    /// through an election or an overload, whereas a restart must not depend on the masters.
    pub async fn resolve(&self, question: &Question, is_first_start: bool) -> Option<Resolution> {
        if !self.is_enabled() && !self.is_hollow {
            // The first pod of a new or upgraded agent may come before the response to its first heartbeat.
            let mut has_heartbeat = self.has_heartbeat.subscribe();
            let deadline = self.created + FIRST_HEARTBEAT_WAIT;
            drop(tokio::time::timeout_at(deadline, has_heartbeat.wait_for(|has_heartbeat| *has_heartbeat)).await);
        }
        if !self.is_enabled() {
            return None;
        }
        let name = &question.reference;
        let began = Instant::now();
        let mut answer = self.ask(question).await;
        while answer.is_err() && is_first_start && self.may_be_answered(began) {
            tokio::time::sleep(base::random::jitter(BUSY_PAUSE)).await;
            answer = self.ask(question).await;
        }
        match answer {
            Ok(answer) => {
                self.state().saved.record_answer(name, &answer);
                self.save().await;
                Some(answer)
            }
            Err(reason) => {
                tracing::warn!(image = %name, reason, "failed to ask the masters about an image");
                self.state().saved.answer(name).cloned()
            }
        }
    }

    /// Whether a question that was first asked at `began` is worth repeating. The patience also counts from the last
    /// heartbeat, so that an outage of the masters costs it once, and not again for each container of a pod.
    fn may_be_answered(&self, began: Instant) -> bool {
        let last_contact = self.state().heartbeat_at.unwrap_or(self.created);
        began.min(last_contact).elapsed() < FIRST_START_PATIENCE
    }

    async fn ask(&self, question: &Question) -> Result<Resolution, String> {
        let answer = self.client.json(post(api::RESOLVE, question).deadline(RESOLVE_DEADLINE)).await;
        serde_json::from_value(answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }

    /// The image with this digest, if the engine has it under any name. It is a copy of this node from then on.
    pub async fn local(&self, digest: &Digest) -> Option<Image> {
        self.keep(digest).await.unwrap_or_else(|error| {
            tracing::warn!(%digest, %error, "failed to look up an image by its digest");
            None
        })
    }

    /// As [`Self::local`], with the engine's errors.
    pub(super) async fn keep(&self, digest: &Digest) -> runtime::Result<Option<Image>> {
        let _no_removal = self.removal.read().await;
        let mut copy = self.runtime.find_copy(digest).await?;
        if copy.is_none() {
            let Some(id) = self.find_on_engine(digest).await? else { return Ok(None) };
            self.runtime.keep_as_copy(&id, digest).await?;
            copy = self.runtime.find_copy(digest).await?;
        }
        if let Some(image) = &copy {
            self.record_copy(digest, image);
        }
        Ok(copy)
    }

    /// As [`Self::keep`], but `None` also if the engine cannot save the image.
    pub(super) async fn keep_sendable(&self, digest: &Digest) -> runtime::Result<Option<Image>> {
        let copy = self.keep(digest).await?;
        Ok(if self.state().is_unsendable(digest) { None } else { copy })
    }

    /// Makes the engine's image `id`, which was pulled for an assignment, a copy of this node.
    pub async fn adopt(&self, id: &str, identity: &ImageIdentity) -> runtime::Result<()> {
        let digest = &identity.digest;
        let _no_removal = self.removal.read().await;
        self.runtime.keep_as_copy(id, digest).await?;
        let mut state = self.state();
        state.record_identity(id, identity);
        state.record_copy(digest, id, steady_seconds());
        state.setbacks.remove(digest);
        self.reports_wake.notify_one();
        Ok(())
    }

    pub(super) fn record_copy(&self, digest: &Digest, image: &Image) {
        self.state().record_copy(digest, &image.id, steady_seconds());
        self.reports_wake.notify_one();
    }

    /// The engine's id of an image with this digest. On the containerd store that finds only copies and started images.
    pub(super) async fn find_on_engine(&self, digest: &Digest) -> runtime::Result<Option<String>> {
        let images = self.inventory().await?;
        let state = self.state();
        let has_digest = |image: &runtime::ListedImage| {
            image.configuration.as_ref().or_else(|| state.saved.started.get(&image.id)) == Some(digest)
        };
        Ok(images.into_iter().find(has_digest).map(|image| image.id))
    }

    /// Has the masters told, in the background, that a pod has just started this image under a name that is not imported.
    pub fn record_start(&self, pod: PodId, reference: Reference, image: &Image, origin: Origin) {
        self.record_start_at(pod, reference, image, origin, base::clock::now());
    }

    pub(super) fn record_start_at(
        &self,
        pod: PodId,
        reference: Reference,
        image: &Image,
        origin: Origin,
        time: Timestamp,
    ) {
        if self.is_enabled() {
            self.state().record_start(Start { pod, reference, image: image.clone(), origin, time, is_reported: false });
            self.starts_wake.notify_one();
        }
    }

    /// Has a report sent even if nothing has changed, for the sake of its answer.
    pub(super) fn request_instructions(&self) {
        self.state().wants_instructions = true;
        self.reports_wake.notify_one();
    }

    /// Publishes the names of the copies, and writes the state to the data folder, as far as they have changed.
    pub(super) async fn save(&self) {
        let mut written = self.written.lock().await;
        let names = self.state().copy_names();
        if names != self.copy_names() {
            *self.names.lock().unwrap_or_else(PoisonError::into_inner) = names;
            bump(&self.engine_changes);
        }
        let saved = self.state().saved.clone();
        let value = serde_json::json!(saved);
        if value == *written {
            return;
        }
        let folder = self.data_folder.clone();
        match base::blocking(move || folder.save_exchanged_images(&saved)).await {
            Ok(()) => *written = value,
            Err(reason) => tracing::warn!(reason, "failed to save the record of exchanged images"),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request to the masters that may be repeated.
pub(super) fn post(path: &str, body: &impl Serialize) -> Call {
    Call::new(Method::POST, path).json(&serde_json::json!(body)).repeatable()
}

pub(super) fn bump(counter: &watch::Sender<u64>) {
    counter.send_modify(|count| *count += 1);
}
