//! Index of the roles and bindings in this master's copy of the state.
//!
//! Every lookup first applies the changes since the last one. So a role holds for the next request as soon as this
//! master has answered its write, and a request costs four look-ups in the history, never a scan of the state.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use objects::Resource;
use rbac::{Index, RbacKind};
use state::{Event, EventKind, Revision, State, Stored};
use store::Store;
use tracing::warn;

/// The index of the four kinds.
pub struct Roles {
    resources: [Resource; 4],
    index: RwLock<Arc<Index>>,
    /// The revision of the index. Set under the lock; only ever grows.
    at: AtomicU64,
}

impl Default for Roles {
    fn default() -> Self {
        Self { resources: RbacKind::ALL.map(RbacKind::resource), index: RwLock::default(), at: AtomicU64::new(0) }
    }
}

impl Roles {
    /// The index as of this master's newest state, or a newer one.
    pub fn index(&self, store: &Store) -> Arc<Index> {
        let state = store.shared();
        {
            let index = self.index.read().unwrap_or_else(PoisonError::into_inner);
            let at = Revision(self.at.load(Ordering::Acquire));
            if at >= state.revision() || self.changes(&state, at).is_some_and(|changes| changes.is_empty()) {
                // The index does not change while this lock is held, so it is also the index of this state.
                self.at.fetch_max(state.revision().0, Ordering::AcqRel);
                return Arc::clone(&index);
            }
        }
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        let at = Revision(self.at.load(Ordering::Acquire));
        if at < state.revision() {
            match self.changes(&state, at) {
                Some(changes) => {
                    let index = Arc::make_mut(&mut index);
                    changes.iter().for_each(|event| follow(index, event));
                }
                // History does not reach back that far: this master has installed a snapshot, or the last lookup was
                // long ago.
                None => *index = Arc::new(self.read(&state)),
            }
            self.at.store(state.revision().0, Ordering::Release);
        }
        Arc::clone(&index)
    }

    /// The changes of the four kinds after a revision, in order for each object; `None` when they are compacted.
    fn changes<'a>(&self, state: &'a State, after: Revision) -> Option<Vec<&'a Arc<Event>>> {
        let mut changes = Vec::new();
        for resource in &self.resources {
            changes.extend(state.events_after(resource, after)?);
        }
        Some(changes)
    }

    fn read(&self, state: &State) -> Index {
        let mut index = Index::default();
        for stored in self.resources.iter().flat_map(|resource| state.list(resource)) {
            insert(&mut index, stored);
        }
        index
    }
}

fn follow(index: &mut Index, event: &Event) {
    match event.kind {
        EventKind::Created | EventKind::Updated => insert(index, &event.current),
        EventKind::Deleted => index.remove(event.key()),
    }
}

/// An object that cannot be read grants nothing, and neither does its previous version.
fn insert(index: &mut Index, stored: &Stored) {
    let inserted = match stored.to_value() {
        Ok(value) => index.insert(&stored.key, &value).map_err(|error| error.to_string()),
        Err(error) => {
            index.remove(&stored.key);
            Err(error.to_string())
        }
    };
    if let Err(reason) = inserted {
        warn!(key = %stored.key, reason, "failed to decode role or binding, ignoring it");
    }
}

#[cfg(test)]
mod tests {
    use objects::{Key, Object, kind};
    use rbac::{Attributes, Target, User};
    use serde_json::{Value, json};
    use state::{Change, Command};
    use store::testing::DirectProposer;

    use super::*;

    fn put(direct: &DirectProposer, kind: RbacKind, name: &str, mut value: Value) {
        value["metadata"] = json!({"name": name, "uid": name});
        let served = kind::by_kind("rbac.authorization.k8s.io/v1", kind.name()).unwrap();
        let object = Arc::new(Object::new(served, &value).unwrap());
        direct.write(vec![Change::Put { key: Key::new(kind.resource(), "", name), object }]);
    }

    fn may(index: &Index, verb: &str) -> bool {
        let pods = Target::Resource { group: "", resource: "pods", subresource: "", namespace: "", name: "" };
        index.authorize(&User { name: "u", groups: &[] }, &Attributes { verb, target: pods }).is_allowed()
    }

    fn role(verb: &str) -> Value {
        json!({"rules": [{"verbs": [verb], "apiGroups": [""], "resources": ["pods"]}]})
    }

    #[test]
    fn rbac_index_reflects_role_and_binding_changes_immediately() {
        let (store, direct) = DirectProposer::start();
        let roles = Roles::default();
        assert!(!may(&roles.index(&store), "get"));
        put(&direct, RbacKind::ClusterRole, "r", role("get"));
        let before = roles.index(&store);
        let binding =
            json!({"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": "u"}]});
        put(&direct, RbacKind::ClusterRoleBinding, "b", binding);
        assert!(may(&roles.index(&store), "get"));
        assert!(!may(&before, "get"), "what was handed out does not change any more");
        put(&direct, RbacKind::ClusterRole, "r", role("list"));
        let index = roles.index(&store);
        assert!(!may(&index, "get") && may(&index, "list"));
        direct.write(vec![Change::Delete { key: Key::new(RbacKind::ClusterRoleBinding.resource(), "", "b") }]);
        assert!(!may(&roles.index(&store), "list"));
    }

    #[test]
    fn role_change_is_seen_after_history_compaction() {
        let (store, direct) = DirectProposer::start();
        let roles = Roles::default();
        let binding =
            json!({"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": "u"}]});
        put(&direct, RbacKind::ClusterRoleBinding, "b", binding);
        put(&direct, RbacKind::ClusterRole, "gone", role("get"));
        assert!(!may(&roles.index(&store), "get"));
        put(&direct, RbacKind::ClusterRole, "r", role("get"));
        direct.write(vec![Change::Delete { key: Key::new(RbacKind::ClusterRole.resource(), "", "gone") }]);
        let newest = store.current().revision();
        direct.apply(&Command::Compact { until: newest });
        assert_eq!(store.current().compacted(), newest);
        assert!(may(&roles.index(&store), "get"));
    }

    #[test]
    fn unparsable_role_grants_nothing() {
        let (store, direct) = DirectProposer::start();
        let roles = Roles::default();
        let binding =
            json!({"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": "u"}]});
        put(&direct, RbacKind::ClusterRoleBinding, "b", binding);
        put(&direct, RbacKind::ClusterRole, "r", role("get"));
        assert!(may(&roles.index(&store), "get"));
        put(&direct, RbacKind::ClusterRole, "r", json!({"rules": "all"}));
        assert!(!may(&roles.index(&store), "get"));
    }
}
