//! The control plane as a writer: the leader's controllers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ::admission::{Context, RbacContext, User};
use cel::{AccessCheck, Authorizer, Decision};
use identity::Caller;
use objects::Kind;
use rbac::Index;
use state::{Origin, State};
use tokio::time::Instant;

use crate::{Registry, Writer};

/// How long one write may take, calls of webhooks included.
const DEADLINE: Duration = Duration::from_secs(30);

/// The user that admission sees for writes of controllers.
pub static USER: LazyLock<User> = LazyLock::new(|| User {
    name: "system:kube-controller-manager".into(),
    uid: String::new(),
    groups: vec!["system:authenticated".into()],
    extra: BTreeMap::new(),
});

/// The same for the rules that ask for a caller.
static CALLER: LazyLock<Caller> = LazyLock::new(|| Caller::authenticated(&USER.name, USER.groups.clone()));

/// Workloads and their volumes, which webhooks see when controllers create them. Webhooks are not called for what the
/// control plane itself needs, as endpoint slices: one whose own endpoints are missing could never be reached again.
const WORKLOADS: [&str; 4] = ["Pod", "ReplicaSet", "Job", "PersistentVolumeClaim"];

/// Whether what controllers write of a kind is validated. Endpoints are not: in a local cluster masters and nodes have
/// loopback addresses, which clients may not name.
pub(crate) fn validates(kind: &Kind) -> bool {
    !matches!(kind.kind.as_str(), "Endpoints" | "EndpointSlice")
}

/// A controller that writes by the state of its decision.
pub(crate) struct ControlPlane<'a> {
    registry: &'a Registry,
    access: RbacContext<'a>,
    deadline: Instant,
    /// Whether webhooks see its writes of any kind.
    is_like_client: bool,
}

impl<'a> ControlPlane<'a> {
    pub fn new(registry: &'a Registry, state: &'a State) -> Self {
        Self {
            registry,
            access: RbacContext::new(state, &USER),
            deadline: Instant::now() + DEADLINE,
            is_like_client: false,
        }
    }

    /// For writes that the cluster does not need to recover, so that all webhooks may see them.
    pub fn like_client(registry: &'a Registry, state: &'a State) -> Self {
        Self { is_like_client: true, ..Self::new(registry, state) }
    }
}

impl fmt::Debug for ControlPlane<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.access.fmt(out)
    }
}

impl Authorizer for ControlPlane<'_> {
    fn decide(&self, check: &AccessCheck) -> Decision {
        self.access.decide(check)
    }
}

impl Context for ControlPlane<'_> {
    fn annotate(&self, _: &str, _: String) {}
}

impl Writer for ControlPlane<'_> {
    fn registry(&self) -> &Registry {
        self.registry
    }

    fn caller(&self) -> &Caller {
        &CALLER
    }

    /// Its transactions go through a fenced store, which names the tenure instead.
    fn origin(&self) -> Origin {
        Origin::Client(USER.name.as_str().into())
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn roles(&self) -> Option<Arc<Index>> {
        None
    }

    fn validates(&self, kind: &Kind) -> bool {
        validates(kind)
    }

    fn calls_webhooks(&self, kind: &Kind) -> bool {
        self.is_like_client || WORKLOADS.contains(&kind.kind.as_str())
    }
}
