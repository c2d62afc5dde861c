//! The parts of an API server that all requests share: the store, access control, limits, other servers.

use std::borrow::Cow;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use base::{LogLimit, Stopping};
use identity::{Caller, names};
use objects::{Kind, Status, kind};
use registry::{Registry, Target};
use store::Store;
use tokio::time::Instant;

use crate::access::authentication::Authenticator;
use crate::access::authorization::Authorizer;
use crate::access::backlog::Backlog;
use crate::access::id_tokens::IdTokens;
use crate::access::limiter::{Limiter, Permit};
use crate::access::pacer::Pacer;
use crate::access::rate_limit::{Rate, RateByAddress};
use crate::access::revocation::Revocations;
use crate::access::signing_keys::SigningKeys;
use crate::cluster::Cluster;
use crate::describe::openapi::custom::{DescribedKinds, DocumentCache};
use crate::errors;
use crate::memory::{Account, Budget, Connection};
use crate::metrics::Metrics;
use crate::options::{NODES_FACTOR, Options, RECEIVE_BUFFER_BYTES};
use crate::outbound::Outbound;
use crate::outbound::aggregation::Aggregation;
use crate::verbs::paged_states::PagedStates;

/// Join requests per second in the long run, and in a burst: enough for a rack that starts, too few to guess tokens.
const JOINS_PER_SECOND: f64 = 10.0;
const JOINS_BURST: f64 = 50.0;

/// The same for logins from one address, which a whole office may share.
const LOGINS_PER_SECOND: f64 = 5.0;
const LOGINS_BURST: f64 = 50.0;
const PENDING_LOGINS_MAX: usize = 64;
/// Fewer than the streams of the one connection on which the dashboard calls the API.
const DASHBOARD_REQUESTS_MAX: usize = 192;
const DASHBOARD_REQUESTS_PER_USER_MAX: usize = 12;
/// Most concurrent heartbeats. They have a limit of their own: a busy API must not make nodes look dead.
const HEARTBEATS_MAX: usize = 8192;
/// Most concurrent heartbeats of one node.
const HEARTBEATS_PER_NODE_MAX: usize = 16;

/// Most concurrent requests of agents for what an image name means, of all nodes and of one. Containers wait for the
/// answers, so they have a limit of their own too.
const IMAGE_QUESTIONS_MAX: usize = 4096;
const IMAGE_QUESTIONS_PER_NODE_MAX: usize = 512;
/// Most concurrent uploads of images. One user gets half of them.
const IMAGE_UPLOADS_MAX: usize = 16;
/// Most concurrent uploads and downloads of packages, of all callers and of one. Each has a file open.
const PACKAGE_TRANSFERS_MAX: usize = 512;
const PACKAGE_TRANSFERS_PER_CALLER_MAX: usize = 8;

/// One API server.
pub struct Api {
    pub store: Store,
    /// The path of all writes.
    pub registry: Arc<Registry>,
    pub authenticator: Authenticator,
    pub authorizer: Authorizer,
    pub revocations: Revocations,
    pub cluster: Arc<dyn Cluster>,
    pub options: Options,
    pub stopping: Stopping,
    pub metrics: Metrics,
    /// The memory of requests and responses.
    pub memory: Arc<Budget>,
    /// The processor time for compressing and indenting large responses, of all callers together.
    pub encoding_pacer: Arc<Pacer>,
    /// Limits the large writes that wait for a permit or for memory, whose bodies fill receive buffers meanwhile.
    waiting_bodies: Limiter,
    /// Limits log lines about connections whose handshake failed.
    pub failed_handshakes: LogLimit,
    /// Limits log lines about requests that were answered with 401 or 403.
    pub refused_requests: LogLimit,
    /// Limits log lines about joins that were refused.
    pub refused_joins: LogLimit,
    /// Opens connections to other servers.
    pub outbound: Outbound,
    /// The aggregated API servers.
    pub aggregation: Aggregation,
    /// The interval that responses to heartbeats ask for.
    pub heartbeat_interval: store::HeartbeatInterval,
    /// The states of lists that are being read in pages.
    pub paged_states: PagedStates,
    /// When the last successful quorum check began.
    quorum_checked: Mutex<Option<Instant>>,
    backlog: Backlog,
    documents: DocumentCache,
    users: RequestLimits,
    /// Agents have limits of their own: load from users cannot keep pods from starting, or their status from being
    /// written.
    nodes: RequestLimits,
    /// So have administrators, who have to get in when others overload the API.
    administrators: RequestLimits,
    heartbeats: Limiter,
    image_questions: Limiter,
    image_uploads: Limiter,
    package_transfers: Limiter,
    joins: Rate,
    /// Limits the requests of logins.
    pub logins: RateByAddress,
    /// The same for the dashboard, by the browser's address and by that of the Ingress controller.
    pub browser_logins: RateByAddress,
    pub logins_by_proxy: RateByAddress,
    /// Limits the pages and actions of the dashboard that are under way, by user.
    pub dashboard_requests: Limiter,
    /// Limits those that wait for the identity provider, by address.
    pub pending_logins: Limiter,
    /// Whether the identity provider last accepted the client secret in a form's body, after refusing it in the header.
    pub sends_client_secret_in_body: AtomicBool,
}

/// The limits of one group of callers.
struct RequestLimits {
    reads: Limiter,
    writes: Limiter,
    longrunning: Limiter,
}

impl RequestLimits {
    fn new(options: &Options) -> Self {
        Self {
            reads: Limiter::new(options.reads_max).with_queue(),
            writes: Limiter::new(options.writes_max).with_queue(),
            longrunning: Limiter::new(options.longrunning_max),
        }
    }

    fn for_many_holders(options: &Options) -> Self {
        let Self { reads, writes, .. } = Self::new(options);
        let longrunning = Limiter::new(options.longrunning_max * NODES_FACTOR);
        Self {
            reads: reads.for_many_holders(options.reads_max),
            writes: writes.for_many_holders(options.writes_max),
            longrunning: longrunning.for_many_holders(options.longrunning_max.div_ceil(2)),
        }
    }
}

/// The limit that a request counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestClass {
    /// Reads.
    Read,
    /// Writes.
    Write,
    /// Watches and streams.
    Longrunning,
    /// Heartbeats of nodes; from other callers they count as reads.
    Heartbeat,
    /// The questions of nodes about images.
    ImageQuestion,
    /// Uploads of images.
    ImageUpload,
    /// Uploads and downloads of packages.
    PackageTransfer,
}

impl Api {
    /// An API server that does not listen yet.
    pub fn new(options: Options, registry: Arc<Registry>, cluster: Arc<dyn Cluster>, stopping: Stopping) -> Arc<Self> {
        let options = options.within_memory();
        let store = registry.store.clone();
        let outbound = Outbound::new(store.clone(), Arc::clone(&cluster));
        let id_tokens = IdTokens::new(store.clone());
        Arc::new(Self {
            aggregation: Aggregation::new(outbound.clone()),
            outbound,
            paged_states: PagedStates::new(store.clone()),
            memory: Budget::new(options.in_flight_bytes_max - options.waiting_bodies_bytes()),
            encoding_pacer: Arc::default(),
            waiting_bodies: Limiter::new(options.waiting_bodies_bytes() / RECEIVE_BUFFER_BYTES as usize),
            quorum_checked: Mutex::new(None),
            backlog: Backlog::new(store.clone(), options.backlog_max),
            documents: DocumentCache::default(),
            authenticator: Authenticator::new(store.clone(), SigningKeys::new(cluster.signing_seal()), id_tokens),
            authorizer: Authorizer::new(store.clone()),
            revocations: Revocations::new(store.clone()),
            store,
            registry,
            stopping,
            metrics: Metrics::default(),
            failed_handshakes: LogLimit::default(),
            refused_requests: LogLimit::default(),
            refused_joins: LogLimit::default(),
            users: RequestLimits::new(&options),
            nodes: RequestLimits::for_many_holders(&options),
            administrators: RequestLimits::new(&options),
            heartbeat_interval: store::HeartbeatInterval::default(),
            heartbeats: Limiter::new(HEARTBEATS_MAX).for_many_holders(HEARTBEATS_PER_NODE_MAX),
            image_questions: Limiter::new(IMAGE_QUESTIONS_MAX).for_many_holders(IMAGE_QUESTIONS_PER_NODE_MAX),
            image_uploads: Limiter::new(IMAGE_UPLOADS_MAX),
            package_transfers: Limiter::new(PACKAGE_TRANSFERS_MAX).for_many_holders(PACKAGE_TRANSFERS_PER_CALLER_MAX),
            joins: Rate::new(JOINS_PER_SECOND, JOINS_BURST),
            logins: RateByAddress::new(LOGINS_PER_SECOND, LOGINS_BURST),
            browser_logins: RateByAddress::new(LOGINS_PER_SECOND, LOGINS_BURST),
            logins_by_proxy: RateByAddress::new(10.0 * LOGINS_PER_SECOND, 10.0 * LOGINS_BURST),
            dashboard_requests: Limiter::new(DASHBOARD_REQUESTS_MAX).for_many_holders(DASHBOARD_REQUESTS_PER_USER_MAX),
            pending_logins: Limiter::new(PENDING_LOGINS_MAX),
            sends_client_secret_in_body: AtomicBool::new(false),
            options,
            cluster,
        })
    }

    /// The kind behind `/apis/GROUP/VERSION/PLURAL`, as it is served now; the core group is empty.
    pub fn kind(&self, group: &str, version: &str, plural: &str) -> Option<Arc<Kind>> {
        kind::by_plural(group, version, plural)
            .cloned()
            .or_else(|| self.registry.custom_kinds.current().get(group, version, plural).cloned())
    }

    /// The kinds of custom resources, as they are served now, with their documents.
    pub fn custom_kinds(&self) -> Arc<DescribedKinds> {
        self.documents.of(self.registry.custom_kinds.current())
    }

    /// A permit for one request of a caller. Reads and writes wait a while for one.
    ///
    /// # Errors
    /// 429 when none is free, or the caller has too many.
    pub async fn acquire(&self, class: RequestClass, caller: &Caller) -> Result<Permit, Status> {
        let is_node = caller.node().is_some();
        let limits = match is_node {
            true => &self.nodes,
            false if caller.is_in(names::GROUP_ADMINISTRATORS) => &self.administrators,
            false => &self.users,
        };
        let limiter = match class {
            RequestClass::Heartbeat if is_node => &self.heartbeats,
            RequestClass::Read | RequestClass::Heartbeat => &limits.reads,
            RequestClass::Write => &limits.writes,
            RequestClass::Longrunning => &limits.longrunning,
            RequestClass::ImageQuestion => &self.image_questions,
            RequestClass::ImageUpload => &self.image_uploads,
            RequestClass::PackageTransfer => &self.package_transfers,
        };
        limiter.acquire(&holder(caller), self.options.queue_wait).await.ok_or_else(|| {
            self.metrics.refused();
            errors::too_many()
        })
    }

    /// The memory account for one request of a caller.
    pub fn account(&self, caller: &Caller, connection: Arc<Connection>) -> Account {
        self.memory.account(&holder(caller), connection)
    }

    /// A permit for a large write to wait before its body is read; `None` when the caller has too many.
    pub fn try_wait_with_body(&self, caller: &Caller) -> Option<Permit> {
        self.waiting_bodies.try_acquire(&holder(caller))
    }

    /// Counts a request that gets no memory, and returns its 429.
    pub fn refuse_for_memory(&self) -> Status {
        self.metrics.refused();
        let mut status = errors::too_many();
        status.message = "this master has no memory left for requests of this user: send fewer large requests at \
                          once, close unread watches, or try again later"
            .into();
        status
    }

    /// Limits the creation of pods and workloads.
    ///
    /// # Errors
    /// As [`Backlog::admit`].
    pub fn limit_creation(&self, target: &Target) -> Result<(), Status> {
        self.backlog.admit(&target.kind.resource(), &target.namespace).inspect_err(|_| self.metrics.refused())
    }

    /// Whether this master has a quorum, for the periodic check of watches.
    pub async fn has_quorum(&self) -> bool {
        self.confirm_recent(Instant::now() + store::DEADLINE).await.is_ok()
    }

    /// Waits until this master's state is at most a second old. Callers share a recent confirmation.
    ///
    /// # Errors
    /// As [`Store::fresh`].
    pub async fn confirm_recent(&self, deadline: Instant) -> Result<(), store::Error> {
        let last = || self.quorum_checked.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if last().is_none_or(|at| now.duration_since(at) >= self.options.bookmark_every / 60) {
            self.store.fresh(deadline).await?;
            *last() = Some(now);
        }
        Ok(())
    }

    /// Limits the rate of join requests.
    ///
    /// # Errors
    /// 429 when there were too many recently.
    pub fn limit_join(&self) -> Result<(), Status> {
        self.joins.admit()
    }
}

/// The name under which a caller is limited. A user who can create one service account in a namespace can create many,
/// so they count as one.
fn holder(caller: &Caller) -> Cow<'_, str> {
    match names::service_account_of_user(&caller.user) {
        Some((namespace, _)) => names::service_accounts_of(namespace).into(),
        None => caller.user.as_str().into(),
    }
}
