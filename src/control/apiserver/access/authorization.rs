//! Authorization: whether a caller may do what a request asks for.
//!
//! Three authorizers, one after the other: administrators and masters may do everything; a node's agent may do what its
//! node needs; roles and bindings (`rbac`) decide the rest. The first that allows a request decides; what none allows
//! is refused, in upstream's words (`apiserver/pkg/endpoints/handlers/responsewriters/errors.go`).

use std::sync::Arc;

use identity::{Caller, names};
use network_model::dns_config;
use objects::{Key, Resource, Status};
use rbac::{Index, Target, User};
use state::Stored;
use store::Store;
use tokio::time::Instant;

use super::attributes::{Attributes, Decision};
use super::node_access;
use super::roles::Roles;
use crate::errors;

/// Paths that every caller may read, known or not, whatever roles say: the health of a cluster without roles has to be
/// visible.
const OPEN: [&str; 5] = ["/healthz", "/livez", "/readyz", "/version", "/version/"];
/// The only one of Barque's own paths that agents read.
const STATUS: &str = "/barque/v1/status";

/// The decision of the node authorizer.
#[derive(Debug, Clone, PartialEq, Eq)]
enum NodeDecision {
    /// Allowed.
    Allow,
    /// Not allowed, for this reason (may be empty); roles may still allow it.
    None(String),
    /// Allowed if the state relates the object to the node; see `node_access`.
    IfRelated,
}

/// Whether a caller may do everything.
pub fn is_superuser(caller: &Caller) -> bool {
    caller.is_in(names::GROUP_ADMINISTRATORS) || caller.is_in(names::GROUP_MASTERS)
}

/// A caller as `rbac` knows users.
pub fn rbac_user(caller: &Caller) -> User<'_> {
    User { name: &caller.user, groups: &caller.groups }
}

/// Authorizes requests by the state of this master.
pub struct Authorizer {
    store: Store,
    roles: Roles,
}

impl Authorizer {
    /// Decides by the roles and objects in `store`.
    pub fn new(store: Store) -> Self {
        Self { store, roles: Roles::default() }
    }

    /// The roles and bindings as of this master's newest state.
    pub fn roles(&self) -> Arc<Index> {
        self.roles.index(&self.store)
    }

    /// Decides by the state of this master; about the objects of a node by a state that holds every acknowledged write.
    ///
    /// # Errors
    /// 503 when such a state is needed and cannot be had by the deadline.
    pub async fn decide(
        &self,
        deadline: Instant,
        caller: &Caller,
        wanted: &Attributes<'_>,
    ) -> Result<Decision, Status> {
        if let Some(node) = caller.node()
            && node_decision(node, wanted) == NodeDecision::IfRelated
            && let Some(key) = key_of(wanted)
        {
            // The most frequent write needs no round trip to the leader: admission checks the pod that it replaces.
            let is_own = |pod: &Arc<Stored>| pod.meta().field("spec.nodeName") == node;
            if is_pod_status_write(wanted) && self.store.shared().get(&key).is_some_and(is_own) {
                return Ok(Decision::Allow(String::new()));
            }
            let state = self.store.fresh(deadline).await.map_err(|error| errors::status(error, &key))?;
            return Ok(self.judge(caller, wanted, |node, key| node_access::related(&state, node, key)));
        }
        Ok(self.decide_now(caller, wanted))
    }

    /// Decides by the current state of this master, without waiting for a fresher one.
    pub fn decide_now(&self, caller: &Caller, wanted: &Attributes<'_>) -> Decision {
        self.judge(caller, wanted, |node, key| node_access::related(&self.store.shared(), node, key))
    }

    /// `related` says whether an object belongs to a node.
    fn judge(&self, caller: &Caller, wanted: &Attributes<'_>, related: impl Fn(&str, &Key) -> bool) -> Decision {
        if is_superuser(caller) || is_open(wanted) {
            return Decision::Allow(String::new());
        }
        let mut reasons = Vec::new();
        if let Some(node) = caller.node() {
            match node_decision(node, wanted) {
                NodeDecision::Allow => return Decision::Allow(String::new()),
                NodeDecision::IfRelated if key_of(wanted).is_some_and(|key| related(node, &key)) => {
                    return Decision::Allow(String::new());
                }
                NodeDecision::IfRelated => {
                    reasons.push(format!("no relationship found between node '{node}' and this object"));
                }
                NodeDecision::None(why) => reasons.push(why),
            }
        }
        let decision = self.roles().authorize(&rbac_user(caller), &wanted.for_roles());
        if let rbac::Decision::Allow { reason } = decision {
            return Decision::Allow(reason);
        }
        reasons.push(decision.reason());
        reasons.retain(|reason| !reason.is_empty());
        Decision::Deny(reasons.join("\n"))
    }

    /// Refuses what [`Self::decide`] does not allow.
    ///
    /// # Errors
    /// 403; and as [`Self::decide`].
    pub async fn authorize(&self, deadline: Instant, caller: &Caller, wanted: &Attributes<'_>) -> Result<(), Status> {
        enforce(caller, wanted, &self.decide(deadline, caller, wanted).await?)
    }
}

/// Whether [`Authorizer::decide`] always waits for a state with every acknowledged write for this request.
pub fn waits_for_latest(caller: &Caller, wanted: &Attributes<'_>) -> bool {
    let is_related = |node: &str| node_decision(node, wanted) == NodeDecision::IfRelated;
    caller.node().is_some_and(is_related) && key_of(wanted).is_some() && !is_pod_status_write(wanted)
}

fn is_pod_status_write(wanted: &Attributes<'_>) -> bool {
    matches!(wanted.target, Target::Resource { group: "", resource: "pods", subresource: "status", .. })
        && matches!(wanted.verb, "update" | "patch")
}

fn key_of(wanted: &Attributes<'_>) -> Option<Key> {
    let Target::Resource { group, resource, namespace, name, .. } = wanted.target else { return None };
    Some(Key::new(Resource::new(group, resource), namespace, name))
}

/// Refuses what a decision does not allow.
///
/// # Errors
/// 403.
pub fn enforce(caller: &Caller, wanted: &Attributes<'_>, decision: &Decision) -> Result<(), Status> {
    match decision {
        Decision::Allow(_) => Ok(()),
        Decision::Deny(why) => Err(forbidden(caller, wanted, why)),
    }
}

fn is_open(wanted: &Attributes<'_>) -> bool {
    matches!(wanted.target, Target::Path(path) if OPEN.contains(&path) && matches!(wanted.verb, "get" | "head"))
}

fn node_decision(node: &str, wanted: &Attributes<'_>) -> NodeDecision {
    let none = |why: &str| NodeDecision::None(format!("node '{node}' {why}"));
    let (group, resource, subresource, namespace, name) = match wanted.target {
        Target::Path(STATUS) if wanted.verb == "get" => return NodeDecision::Allow,
        Target::Path(_) => return NodeDecision::None(String::new()),
        Target::Resource { group, resource, subresource, namespace, name } => {
            (group, resource, subresource, namespace, name)
        }
    };
    let own = name == node;
    match (group, resource, subresource, wanted.verb) {
        // What a node needs to route traffic and to answer DNS, as upstream's `system:node-proxier`.
        ("", "nodes" | "services", "", "get" | "list" | "watch") => NodeDecision::Allow,
        ("discovery.k8s.io", "endpointslices", "", "get" | "list" | "watch") => NodeDecision::Allow,
        ("network.barque", "floatingaddresses", "", "get" | "list" | "watch") => NodeDecision::Allow,
        ("", "configmaps", "", "get" | "list" | "watch")
            if namespace == dns_config::NAMESPACE && name == dns_config::LAST_VALID =>
        {
            NodeDecision::Allow
        }
        // Admission checks which Node or Lease is created: the name is in the body.
        ("", "nodes", "", "create") => NodeDecision::Allow,
        ("", "nodes", "", "update" | "patch") if own => NodeDecision::Allow,
        // For `barque leave`. Upstream does not allow it; admission checks that the node gains nothing by it.
        ("", "nodes", "", "delete") if own => NodeDecision::Allow,
        ("", "nodes", "status", "get" | "update" | "patch") if own => NodeDecision::Allow,
        ("", "nodes", ..) => none("can only change its own Node"),
        ("coordination.k8s.io", "leases", "", verb) if namespace == "kube-node-lease" => match verb {
            "create" => NodeDecision::Allow,
            "get" | "update" | "patch" | "delete" if own => NodeDecision::Allow,
            _ => none("can only access its own Lease"),
        },
        ("", "pods", "", "list" | "watch") => {
            if wanted.selected_node == Some(node) {
                NodeDecision::Allow
            } else {
                none("can only list and watch pods with a spec.nodeName field selector for its own node")
            }
        }
        ("", "pods", "", "get" | "delete") | ("", "pods", "status", "get" | "update" | "patch") => {
            NodeDecision::IfRelated
        }
        ("", "pods", "eviction", "create") => NodeDecision::IfRelated,
        ("", "secrets" | "configmaps" | "serviceaccounts" | "persistentvolumeclaims", "", "get") => {
            NodeDecision::IfRelated
        }
        // It says when the file system of a driver's volume has grown.
        ("", "persistentvolumeclaims", "status", "patch") => NodeDecision::IfRelated,
        // A node looks for its own local volumes that are being deleted. Admission checks what it changes in them.
        ("", "persistentvolumes", "", "get" | "list" | "watch") => NodeDecision::Allow,
        ("", "persistentvolumes", "", "update" | "patch") => NodeDecision::IfRelated,
        // The same for snapshots of them.
        ("snapshot.storage.k8s.io", "volumesnapshotcontents", "", "list" | "watch") => NodeDecision::Allow,
        ("snapshot.storage.k8s.io", "volumesnapshotcontents", "" | "status", "get" | "update" | "patch") => {
            NodeDecision::IfRelated
        }
        ("node.k8s.io", "runtimeclasses", "", "get" | "list" | "watch") => NodeDecision::Allow,
        ("storage.k8s.io", "csidrivers", "", "get" | "list" | "watch") => NodeDecision::Allow,
        ("storage.k8s.io", "volumeattachments", "", "get") => NodeDecision::IfRelated,
        // Admission checks which CSINode is created: the name is in the body.
        ("storage.k8s.io", "csinodes", "", verb) => match verb {
            "create" => NodeDecision::Allow,
            "get" | "update" | "patch" | "delete" if own => NodeDecision::Allow,
            _ => none("can only access CSINode with the same name as the requesting node"),
        },
        // The handler checks for which pod and audience: that is in the body.
        ("", "serviceaccounts", "token", "create") => NodeDecision::IfRelated,
        ("", "secrets" | "configmaps" | "serviceaccounts", ..) => {
            none("can only read individual resources of this type")
        }
        // For scrapers that send a bearer token to the node's own port.
        ("authentication.k8s.io", "tokenreviews", "", "create")
        | ("authorization.k8s.io", "subjectaccessreviews", "", "create") => NodeDecision::Allow,
        ("", "events", "", "create" | "update" | "patch") => NodeDecision::Allow,
        // Admission checks for whom: that is in the body.
        ("certificates.k8s.io", "certificatesigningrequests", "", "create" | "get" | "list" | "watch") => {
            NodeDecision::Allow
        }
        _ => NodeDecision::None(String::new()),
    }
}

/// 403, in upstream's words.
fn forbidden(caller: &Caller, wanted: &Attributes<'_>, why: &str) -> Status {
    let who = format!("User {:?} cannot {}", caller.user, wanted.verb);
    let because = if why.is_empty() { String::new() } else { format!(": {why}") };
    match wanted.target {
        Target::Path(path) => Status::new(403, "Forbidden", format!("forbidden: {who} path {path:?}{because}")),
        Target::Resource { group, resource, subresource, namespace, name } => {
            let full = if subresource.is_empty() { resource.to_owned() } else { format!("{resource}/{subresource}") };
            let place = if namespace.is_empty() {
                "at the cluster scope".to_owned()
            } else {
                format!("in the namespace {namespace:?}")
            };
            let text = format!("{who} resource {full:?} in API group {group:?} {place}{because}");
            Status::forbidden(group, resource, name, text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes<'a>(verb: &'a str, full: &'a str, namespace: &'a str, name: &'a str) -> Attributes<'a> {
        let (resource, subresource) = full.split_once('/').unwrap_or((full, ""));
        let group = match resource {
            "leases" => "coordination.k8s.io",
            "certificatesigningrequests" => "certificates.k8s.io",
            "endpointslices" => "discovery.k8s.io",
            "tokenreviews" => "authentication.k8s.io",
            "subjectaccessreviews" => "authorization.k8s.io",
            "runtimeclasses" => "node.k8s.io",
            "csidrivers" | "csinodes" | "volumeattachments" => "storage.k8s.io",
            "floatingaddresses" | "addresspools" => "network.barque",
            "volumesnapshotcontents" | "volumesnapshots" => "snapshot.storage.k8s.io",
            _ => "",
        };
        Attributes::new(verb, Target::Resource { group, resource, subresource, namespace, name })
    }

    #[test]
    fn node_reads_network_objects_and_writes_only_its_own() {
        let rows = [
            ("get", "nodes", "", "n1", "allow"),
            ("patch", "nodes/status", "", "n1", "allow"),
            ("get", "nodes", "", "n2", "allow"),
            ("get", "nodes/status", "", "n2", "none"),
            ("patch", "nodes", "", "n2", "none"),
            ("patch", "nodes/status", "", "n2", "none"),
            ("delete", "nodes", "", "n1", "allow"),
            ("delete", "nodes", "", "n2", "none"),
            ("deletecollection", "nodes", "", "", "none"),
            ("create", "pods/eviction", "d", "p", "related"),
            ("list", "nodes", "", "", "allow"),
            ("watch", "nodes", "", "", "allow"),
            ("get", "nodes/proxy", "", "n1", "none"),
            ("watch", "services", "", "", "allow"),
            ("get", "services", "d", "s", "allow"),
            ("update", "services", "d", "s", "none"),
            ("patch", "services/status", "d", "s", "none"),
            ("get", "services/proxy", "d", "s", "none"),
            ("list", "endpointslices", "", "", "allow"),
            ("create", "endpointslices", "d", "", "none"),
            ("deletecollection", "endpointslices", "d", "", "none"),
            ("list", "endpoints", "", "", "none"),
            ("watch", "floatingaddresses", "", "", "allow"),
            ("patch", "floatingaddresses", "", "10.0.0.1", "none"),
            ("create", "addresspools", "", "", "none"),
            ("create", "leases", "kube-node-lease", "", "allow"),
            ("update", "leases", "kube-node-lease", "n1", "allow"),
            ("update", "leases", "kube-node-lease", "n2", "none"),
            ("update", "leases", "default", "n1", "none"),
            ("list", "pods", "", "", "none"),
            ("get", "pods", "d", "p", "related"),
            ("create", "pods", "d", "", "none"),
            ("update", "pods", "d", "p", "none"),
            ("patch", "pods/status", "d", "p", "related"),
            ("create", "pods/binding", "d", "p", "none"),
            ("create", "pods/exec", "d", "p", "none"),
            ("get", "secrets", "d", "s", "related"),
            ("list", "secrets", "d", "", "none"),
            ("watch", "secrets", "d", "", "none"),
            ("list", "secrets", "d", "s", "none"),
            ("update", "configmaps", "d", "c", "none"),
            ("list", "configmaps", "kube-system", "cluster-dns-last-valid", "allow"),
            ("watch", "configmaps", "kube-system", "cluster-dns-last-valid", "allow"),
            ("update", "configmaps", "kube-system", "cluster-dns-last-valid", "none"),
            ("delete", "configmaps", "kube-system", "cluster-dns-last-valid", "none"),
            ("watch", "configmaps", "kube-system", "cluster-dns", "none"),
            ("list", "configmaps", "kube-system", "", "none"),
            ("list", "configmaps", "", "cluster-dns-last-valid", "none"),
            ("list", "configmaps", "d", "cluster-dns-last-valid", "none"),
            ("list", "secrets", "kube-system", "cluster-dns-last-valid", "none"),
            ("create", "serviceaccounts/token", "d", "s", "related"),
            ("create", "serviceaccounts", "d", "", "none"),
            ("update", "serviceaccounts/token", "d", "s", "none"),
            ("create", "tokenreviews", "", "", "allow"),
            ("create", "subjectaccessreviews", "", "", "allow"),
            ("create", "events", "d", "", "allow"),
            ("delete", "events", "d", "e", "none"),
            ("get", "namespaces", "d", "d", "none"),
            ("impersonate", "users", "", "admin", "none"),
            ("create", "certificatesigningrequests", "", "", "allow"),
            ("watch", "certificatesigningrequests", "", "c", "allow"),
            ("update", "certificatesigningrequests/approval", "", "c", "none"),
            ("delete", "certificatesigningrequests", "", "c", "none"),
            ("watch", "persistentvolumes", "", "", "allow"),
            ("patch", "persistentvolumes", "", "v", "related"),
            ("patch", "persistentvolumeclaims/status", "d", "c", "related"),
            ("patch", "persistentvolumeclaims", "d", "c", "none"),
            ("delete", "persistentvolumes", "", "v", "none"),
            ("watch", "volumesnapshotcontents", "", "", "allow"),
            ("patch", "volumesnapshotcontents/status", "", "c", "related"),
            ("delete", "volumesnapshotcontents", "", "c", "none"),
            ("get", "volumesnapshots", "d", "s", "none"),
            ("get", "runtimeclasses", "", "c", "allow"),
            ("patch", "runtimeclasses", "", "c", "none"),
            ("get", "csidrivers", "", "d", "allow"),
            ("patch", "csidrivers", "", "d", "none"),
            ("create", "csinodes", "", "", "allow"),
            ("patch", "csinodes", "", "n1", "allow"),
            ("patch", "csinodes", "", "n2", "none"),
            ("get", "volumeattachments", "", "a", "related"),
            ("list", "volumeattachments", "", "", "none"),
        ];
        for (verb, full, namespace, name, wanted) in rows {
            let found = match node_decision("n1", &attributes(verb, full, namespace, name)) {
                NodeDecision::Allow => "allow",
                NodeDecision::None(_) => "none",
                NodeDecision::IfRelated => "related",
            };
            assert_eq!(found, wanted, "{verb} {full} {namespace}/{name}");
        }
        let mut selected = attributes("watch", "pods", "", "");
        selected.selected_node = Some("n1");
        assert_eq!(node_decision("n1", &selected), NodeDecision::Allow);
        selected.selected_node = Some("n2");
        assert_ne!(node_decision("n1", &selected), NodeDecision::Allow);
        assert_eq!(node_decision("n1", &Attributes::path("get", STATUS)), NodeDecision::Allow);
        assert_ne!(node_decision("n1", &Attributes::path("get", "/metrics")), NodeDecision::Allow);
    }

    #[test]
    fn only_node_gets_of_pod_related_objects_skip_the_handlers_read_barrier() {
        let node = Caller::authenticated(names::node_user("n1"), [names::GROUP_NODES.to_owned()]);
        let secret = attributes("get", "secrets", "d", "s");
        assert!(waits_for_latest(&node, &secret));
        assert!(!waits_for_latest(&Caller::authenticated("u", Vec::new()), &secret));
        assert!(!waits_for_latest(&node, &attributes("patch", "pods/status", "d", "p")));
        // A role may allow these, and a field selector may give them a name.
        for resource in ["pods", "secrets", "configmaps", "serviceaccounts", "persistentvolumeclaims", "nodes"] {
            for (verb, name) in [("list", ""), ("list", "a"), ("watch", ""), ("watch", "a")] {
                for selected_node in [None, Some("n1")] {
                    let wanted = Attributes { selected_node, ..attributes(verb, resource, "d", name) };
                    assert!(!waits_for_latest(&node, &wanted), "{wanted:?}");
                }
            }
        }
    }

    #[test]
    fn health_and_version_are_open_to_read() {
        assert!(is_open(&Attributes::path("get", "/version")));
        for wanted in [
            Attributes::path("post", "/version"),
            Attributes::path("get", "/metrics"),
            Attributes::path("get", "/healthz/etcd"),
            attributes("get", "/version", "", ""),
        ] {
            assert!(!is_open(&wanted), "{wanted:?}");
        }
    }

    #[test]
    fn forbidden_messages_match_upstream() {
        let user = Caller::authenticated("u", Vec::new());
        for (wanted, why, message) in [
            (
                attributes("list", "pods", "n", ""),
                "",
                r#"pods is forbidden: User "u" cannot list resource "pods" in API group "" in the namespace "n""#,
            ),
            (
                attributes("get", "pods/log", "n", "p"),
                "",
                r#"pods "p" is forbidden: User "u" cannot get resource "pods/log" in API group "" in the namespace "n""#,
            ),
            (
                attributes("update", "leases", "", "l"),
                "RBAC: why",
                "leases.coordination.k8s.io \"l\" is forbidden: User \"u\" cannot update resource \"leases\" in API group \
                 \"coordination.k8s.io\" at the cluster scope: RBAC: why",
            ),
            (Attributes::path("get", "/metrics"), "", r#"forbidden: User "u" cannot get path "/metrics""#),
        ] {
            let status = forbidden(&user, &wanted, why);
            assert_eq!((status.message.as_str(), status.code, status.reason.as_str()), (message, 403, "Forbidden"));
        }
    }
}
