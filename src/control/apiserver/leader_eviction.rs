//! Evictions by the leader itself, when it drains a node for a reboot.
//!
//! Controllers delete pods without admission webhooks. These evictions take the path of `kubectl drain` instead, because
//! operators of databases guard their pods with webhooks for `pods/eviction`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cel::{AccessCheck, Authorizer, Decision};
use identity::{Caller, names};
use objects::{Key, Status, kind};
use rbac::Index;
use registry::{Registry, Target, Writer};
use rollout_model::annotations::{EVICTION, Eviction, MOVE, OFF};
use serde_json::json;
use state::{Origin, Token};
use tokio::time::Instant;

use crate::subresource::eviction;

/// The user whom admission policies and webhooks see.
const USER: &str = "system:barque:maintenance";
/// As long as a client's request may take, which is also the longest timeout of a webhook.
const DEADLINE: Duration = Duration::from_secs(30);

/// Evicts the pod with this key and uid, or starts its move, within the tenure that `token` names.
///
/// `asked` is the annotation on the Eviction: [`Eviction::Move`] asks for a move although the workload has not opted in.
///
/// # Errors
/// 404 or 409 if the pod is gone; 429 while it moves, or while a disruption budget or a replicated volume refuses; the refusal
/// of a policy or a webhook.
pub async fn evict(
    registry: &Registry,
    token: Token,
    pod: &Key,
    uid: &str,
    asked: Option<Eviction>,
) -> Result<(), Status> {
    let kind = kind::by_plural("", "v1", "pods").ok_or_else(Status::no_such_path)?;
    let target = Target {
        kind: Arc::clone(kind),
        namespace: pod.namespace.to_string(),
        name: Some(pod.name.to_string()),
        subresource: Some("eviction".to_owned()),
    };
    let mut review = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"namespace": &*pod.namespace, "name": &*pod.name},
        "deleteOptions": {"preconditions": {"uid": uid}},
    });
    match asked {
        Some(Eviction::Move) => review["metadata"]["annotations"] = json!({EVICTION: MOVE}),
        Some(Eviction::Off) => review["metadata"]["annotations"] = json!({EVICTION: OFF}),
        None => {}
    }
    let leader = Leader {
        registry,
        token,
        caller: Caller::authenticated(USER, [names::GROUP_MASTERS.to_owned()]),
        deadline: Instant::now() + DEADLINE,
    };
    Box::pin(eviction::admit_and_evict(&leader, &target, review, false)).await
}

/// The leader as the writer of an eviction. Like every master, it may do everything.
struct Leader<'a> {
    registry: &'a Registry,
    token: Token,
    caller: Caller,
    deadline: Instant,
}

impl fmt::Debug for Leader<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "an eviction by {USER}")
    }
}

impl Authorizer for Leader<'_> {
    fn decide(&self, check: &AccessCheck) -> Decision {
        // An expression may ask on behalf of a service account instead of the caller.
        let Some((name, groups)) = check.account() else {
            return Decision { allowed: true, reason: String::new(), error: None };
        };
        let state = self.registry.store.current();
        let account = ::admission::User { name, uid: String::new(), groups, extra: Default::default() };
        ::admission::RbacContext::new(&state, &account).decide(check)
    }
}

impl ::admission::Context for Leader<'_> {
    fn annotate(&self, _: &str, _: String) {}
}

impl Writer for Leader<'_> {
    fn registry(&self) -> &Registry {
        self.registry
    }

    fn caller(&self) -> &Caller {
        &self.caller
    }

    fn origin(&self) -> Origin {
        Origin::Leader(self.token)
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn roles(&self) -> Option<Arc<Index>> {
        None
    }
}
