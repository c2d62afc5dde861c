//! Controller references (`ownerReferences`): owners adopt orphans that match their selector and release objects that
//! no longer do.
//!
//! Follows upstream's `controller/controller_ref_manager.go`.

use std::sync::Arc;

use objects::selector::Labels;
use objects::{IndexedMeta, Key, Resource};
use serde::Deserialize;
use serde_json::{Value, json};
use state::{State, Stored, Term};
use store::FencedStore;

use crate::Error;
use crate::pods::is_terminal;
use registry::{Draft, kind_of};

/// Owners of one kind and the resource that they manage by selector: ReplicaSets their pods, Deployments their
/// ReplicaSets.
pub(crate) struct ControllerRefs {
    /// Resource of the owners.
    pub owners: &'static str,
    /// Their kind, as references name it.
    pub kind: &'static str,
    /// Resource of the managed objects.
    pub managed: &'static str,
    /// Whether an owner, given first, may adopt an orphan that its selector matches.
    pub can_adopt: fn(&Stored, &Stored) -> bool,
}

/// An owner, as read at the start of a sync.
pub(crate) struct Owner {
    pub stored: Arc<Stored>,
    pub value: Arc<Value>,
    pub selector: Labels,
}

impl ControllerRefs {
    /// The resource of the owners.
    pub fn resource(&self) -> Resource {
        self.owners.into()
    }

    /// The owner that an object names as its controller.
    pub fn controller_key(&self, object: &Stored) -> Option<Key> {
        let owner = object.meta().controller().filter(|owner| &*owner.kind == self.kind)?;
        Some(Key::new(self.resource(), &object.key.namespace, &owner.name))
    }

    /// The objects that name an owner as their controller.
    pub fn owned<'a>(&self, state: &'a State, owner: &'a Stored) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let uid = &owner.meta().uid;
        let dependents = state.find(&self.managed.into(), &owner.key.namespace, Term::Owner(uid));
        dependents.filter(move |object| object.meta().controller().is_some_and(|known| known.uid == *uid))
    }

    /// Reads an owner; `None` when it is gone.
    pub fn read(&self, state: &State, key: &Key) -> Result<Option<Owner>, Error> {
        let Some(stored) = state.get(key) else {
            return Ok(None);
        };
        let value = stored.typed::<Value>()?;
        let selector = selector(stored, &value["spec"]["selector"])?;
        Ok(Some(Owner { stored: Arc::clone(stored), value, selector }))
    }

    /// Adopts and releases objects, each in a transaction of its own, so that a write conflict over one does not hold
    /// up the others. Returns whether anything was written: then `state` is out of date.
    pub async fn claim(&self, store: &FencedStore, state: &State, owner: &Owner) -> Result<bool, Error> {
        let owned: Vec<Arc<Stored>> = self.owned(state, &owner.stored).cloned().collect();
        self.claim_with(store, state, owner, &owned).await
    }

    /// As [`ControllerRefs::claim`], for a caller that has read the owned objects that may have to be released.
    pub async fn claim_with(
        &self,
        store: &FencedStore,
        state: &State,
        owner: &Owner,
        owned: &[Arc<Stored>],
    ) -> Result<bool, Error> {
        let (uid, deleting) = (&*owner.stored.meta().uid, owner.stored.meta().deleting);
        let orphans = self.orphans(state, owner);
        let mut wrote = false;
        for object in owned.iter().chain(&orphans) {
            let mut draft = Draft::new();
            match claim(object.meta(), uid, deleting, &owner.selector) {
                Claim::Adopt if (self.can_adopt)(&owner.stored, object) => adopt(&mut draft, &owner.stored, object)?,
                Claim::Release => remove_owner_refs(&mut draft, object, &[uid])?,
                Claim::Adopt | Claim::Keep | Claim::Ignore => continue,
            }
            wrote |= !draft.is_empty();
            draft.commit(store).await?;
        }
        Ok(wrote)
    }

    /// The orphans that the selector of an owner may match.
    fn orphans(&self, state: &State, owner: &Owner) -> Vec<Arc<Stored>> {
        let namespace = &owner.stored.key.namespace;
        let Some(first) = state.find(&self.managed.into(), namespace, Term::Orphan).next() else { return Vec::new() };
        let mut terms = State::terms_of(&owner.selector);
        terms.push(vec![Term::Orphan]);
        let found = state.candidates(first.key.clone(), &terms).take_while(|one| one.key.namespace == *namespace);
        found.filter(|one| one.meta().controller().is_none()).cloned().collect()
    }
}

/// The `spec.selector` of an object; `None` if it is invalid.
pub(crate) fn selector_of(stored: &Stored) -> Option<Labels> {
    #[derive(Deserialize)]
    struct Selecting {
        spec: Spec,
    }

    impl views::View for Selecting {}

    #[derive(Deserialize)]
    struct Spec {
        #[serde(default)]
        selector: Value,
    }
    selector(stored, &stored.decode::<Selecting>().ok()?.spec.selector).ok()
}

fn selector(owner: &Stored, selector: &Value) -> Result<Labels, objects::Status> {
    // That of a ReplicationController is a plain map of labels.
    if owner.key.resource.as_str() == "replicationcontrollers" {
        return Labels::from_value(&json!({"matchLabels": selector}));
    }
    Labels::from_value(selector)
}

/// Whether a pod has not terminated: only such pods are adopted.
pub(crate) fn is_unfinished(_: &Stored, pod: &Stored) -> bool {
    !is_terminal(pod)
}

/// What an owner does about an object of its namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// Nothing: it manages the object, and the selector matches.
    Keep,
    /// The object is an orphan, and the selector matches.
    Adopt,
    /// The owner manages the object, and the selector no longer matches.
    Release,
    /// Nothing: the object is not the owner's.
    Ignore,
}

/// Decides whether the owner with this uid manages the object with this metadata.
fn claim(meta: &IndexedMeta, uid: &str, owner_deleting: bool, selector: &Labels) -> Claim {
    let matches = selector.matches(&meta.labels);
    match meta.controller() {
        Some(owner) if &*owner.uid != uid => Claim::Ignore,
        Some(_) if matches => Claim::Keep,
        Some(_) if owner_deleting => Claim::Ignore,
        Some(_) => Claim::Release,
        None if matches && !owner_deleting && !meta.deleting => Claim::Adopt,
        None => Claim::Ignore,
    }
}

/// The reference by which a managed object names `owner` as its controller.
pub(crate) fn controller_ref(owner: &Stored) -> Result<Value, Error> {
    let kind = kind_of(owner)?;
    Ok(json!({
        "apiVersion": kind.api_version(),
        "kind": kind.kind,
        "name": &*owner.key.name,
        "uid": &*owner.meta().uid,
        "controller": true,
        "blockOwnerDeletion": true,
    }))
}

/// Makes `owner` the controller of `stored`.
fn adopt(draft: &mut Draft, owner: &Stored, stored: &Stored) -> Result<(), Error> {
    let reference = controller_ref(owner)?;
    draft.require_exists(owner);
    draft.edit(stored, |value| match value["metadata"]["ownerReferences"].as_array_mut() {
        Some(list) => {
            list.retain(|known| known["uid"] != reference["uid"]);
            list.push(reference);
        }
        None => value["metadata"]["ownerReferences"] = json!([reference]),
    })?;
    Ok(())
}

/// Removes the references to the owners with these uids.
pub(crate) fn remove_owner_refs(draft: &mut Draft, stored: &Stored, uids: &[&str]) -> Result<(), Error> {
    draft.edit(stored, |value| {
        if let Some(list) = value["metadata"]["ownerReferences"].as_array_mut() {
            list.retain(|known| !uids.contains(&known["uid"].as_str().unwrap_or("")));
        }
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_adopted_or_released_according_to_selector_owner_and_deletion_state() {
        let selector = Labels::parse("app=web").unwrap();
        let meta = |owner: Option<&str>, app: &str, deleting: bool| {
            let owners = owner.map(|uid| objects::Owner {
                api_version: "apps/v1".into(),
                kind: "ReplicaSet".into(),
                name: "n".into(),
                uid: uid.into(),
                controller: true,
                block_owner_deletion: true,
            });
            let labels = vec![("app".into(), app.into())];
            IndexedMeta { labels, owners: owners.into_iter().collect(), deleting, ..IndexedMeta::default() }
        };
        for (owner, app, deleting, owner_deleting, expected) in [
            (Some("me"), "web", false, false, Claim::Keep),
            (Some("me"), "web", true, true, Claim::Keep),
            (Some("me"), "db", false, false, Claim::Release),
            (Some("me"), "db", false, true, Claim::Ignore),
            (Some("other"), "web", false, false, Claim::Ignore),
            (None, "web", false, false, Claim::Adopt),
            (None, "web", true, false, Claim::Ignore),
            (None, "web", false, true, Claim::Ignore),
            (None, "db", false, false, Claim::Ignore),
        ] {
            let found = claim(&meta(owner, app, deleting), "me", owner_deleting, &selector);
            assert_eq!(found, expected, "{owner:?} {app} {deleting} {owner_deleting}");
        }
    }
}
