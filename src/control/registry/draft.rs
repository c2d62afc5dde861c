//! A transaction in preparation: several objects that the control plane creates, changes and deletes together or not at
//! all. A loop that adds to a draft stops at [`Draft::is_full`], or calls [`Draft::allow_split`].
//!
//! Created objects pass admission, policies and validation as those of clients; webhooks are called for those of workloads
//! (`control_plane.rs`), and nothing is allocated for Services. Changed objects are validated. Policies and webhooks do not see
//! changes by the control plane: one that refuses them could keep a status from ever being right.

use std::borrow::Cow;
use std::sync::Arc;

use jiff::Timestamp;
use objects::lifecycle::{self, DeleteOptions, Deletion};
use objects::managed_fields::{self, ManagedFields, Manager};
use objects::{Key, Kind, Object, canonical, kind, time};
use serde_json::Value;
use state::{Change, Committed, Precondition, State, Stored};
use store::FencedStore;

use crate::admission::Write;
use crate::batch::Batch;
use crate::control_plane::{ControlPlane, validates};
use crate::custom_resources::crd;
use crate::object::refuse_invalid;
use crate::pod_replicas::AdmittedPod;
use crate::{Error, Registry, Target, create, managers, service_account};

/// A transaction in preparation.
#[derive(Debug, Default)]
pub struct Draft {
    batch: Batch,
    /// The pod that was created last, if an equal one need not be admitted again.
    replica: Option<AdmittedPod>,
}

impl Draft {
    /// An empty one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.batch.changes().next().is_none()
    }

    /// Whether the transaction is large enough to be committed. Until then, two more objects of any size fit.
    pub fn is_full(&self) -> bool {
        self.batch.is_full()
    }

    /// Marks a point at which a [full](Draft::is_full) transaction ends and another begins. The changes before it must be
    /// correct without those after it, which may fail.
    pub fn allow_split(&mut self) {
        self.batch.allow_split();
    }

    /// Adds a precondition. In a split draft it holds for each transaction, unless the draft's own changes have outdated it.
    pub fn require(&mut self, precondition: Precondition) {
        self.batch.require(precondition);
    }

    /// Requires that an object has not changed since it was read.
    pub fn require_unchanged(&mut self, stored: &Stored) {
        self.require(Precondition::Unchanged { key: stored.key.clone(), revision: stored.revision });
    }

    /// Requires that an object exists, with the uid that was read.
    pub fn require_exists(&mut self, stored: &Stored) {
        self.require(Precondition::Exists { key: stored.key.clone(), uid: Some(stored.meta().uid.clone()) });
    }

    /// Creates an object, completed, admitted and validated as a client's would be, and returns its key. `state` is the
    /// state that the decision was made by. A refusal does not affect what was created before.
    ///
    /// # Errors
    /// [`Error::Refused`] when the object is invalid, or admission, a webhook or a quota refuses it; [`Error::Store`]
    /// when it is too large.
    pub async fn create(
        &mut self,
        registry: &Registry,
        state: &State,
        kind: &Arc<Kind>,
        value: Value,
    ) -> Result<Key, Error> {
        self.create_from(registry, state, kind, Cow::Owned(value)).await
    }

    /// As [`Draft::create`]. A borrowed value is cloned only if it has to be admitted, so not for further replicas of a pod.
    ///
    /// # Errors
    /// As [`Draft::create`].
    pub async fn create_from(
        &mut self,
        registry: &Registry,
        state: &State,
        kind: &Arc<Kind>,
        value: Cow<'_, Value>,
    ) -> Result<Key, Error> {
        let namespace = value["metadata"]["namespace"].as_str().unwrap_or("").to_owned();
        let target = Target { kind: Arc::clone(kind), namespace, name: None, subresource: None };
        let writer = ControlPlane::new(registry, state);
        let write = Write { writer: &writer, target: &target, state, old: None, subresource: None, dry_run: false };
        let is_equal = |last: &AdmittedPod| last.revision == state.revision() && last.requested == *value;
        if let Some(mut replica) = self.replica.take().filter(is_equal) {
            let object = replica.next_copy(kind)?;
            let created = self.add_admitted(&write, &replica.admitted, object);
            self.replica = Some(replica);
            return created;
        }
        let mut value = value.into_owned();
        let requested = AdmittedPod::can_be_reused(registry, state, kind, &value).then(|| value.clone());
        canonical::canonicalize(kind, &mut value)?;
        let manager = managers::of_creation(kind, value["metadata"]["name"].as_str().unwrap_or(""));
        create::set_managed_fields(kind, manager.name, &mut value)?;
        service_account::add(state, &target, &mut value)?;
        let admitted = create::prepare(&write, value).await?;
        let first = Object::new(kind, &admitted)?;
        let created = self.add_admitted(&write, &admitted, first.clone());
        self.replica =
            requested.map(|requested| AdmittedPod { requested, admitted, first, revision: state.revision() });
        created
    }

    /// Charges an admitted object to quotas, and creates it.
    fn add_admitted(&mut self, write: &Write<'_>, value: &Value, mut object: Object) -> Result<Key, Error> {
        let Target { kind, namespace, .. } = write.target;
        if store::check_system_object(&object, None).is_err() {
            object = object.without_managed_fields().unwrap_or(object);
            store::check_system_object(&object, None)?;
        }
        write.charge(value, self.batch.charges())?;
        let key = Key::new(kind.resource(), namespace, value["metadata"]["name"].as_str().unwrap_or(""));
        if !namespace.is_empty() {
            self.require(Precondition::Active(Key::new("namespaces", "", namespace)));
        }
        self.record(key.clone(), object);
        Ok(key)
    }

    /// The uid of an object that this draft creates; empty for any other.
    pub fn uid_of(&self, key: &Key) -> &str {
        let created = self.batch.changes().find_map(|change| match change {
            Change::Put { key: known, object } if known == key => Some(&*object.meta.uid),
            _ => None,
        });
        created.unwrap_or("")
    }

    /// Changes the spec, status and metadata of an object as it was read; returns whether it differs afterwards.
    ///
    /// A change of the spec increases the generation. An object that is being deleted is deleted with its last
    /// finalizer. `mutate` neither sees nor changes managed fields; the changed fields get the owner that they have upstream.
    ///
    /// # Errors
    /// [`Error::Refused`] when the change makes the object invalid.
    pub fn edit(&mut self, stored: &Stored, mutate: impl FnOnce(&mut Value)) -> Result<bool, Error> {
        self.edit_with(None, stored, mutate)
    }

    /// As [`Draft::edit`], for another field manager than the usual one of the kind.
    ///
    /// # Errors
    /// As [`Draft::edit`].
    pub fn edit_as(
        &mut self,
        manager: Manager<'_>,
        stored: &Stored,
        mutate: impl FnOnce(&mut Value),
    ) -> Result<bool, Error> {
        self.edit_with(Some(manager), stored, mutate)
    }

    /// As [`Self::edit`] without validation, for fields that no client may change.
    ///
    /// # Errors
    /// When the object cannot be decoded or encoded.
    pub fn edit_immutable(&mut self, stored: &Stored, mutate: impl FnOnce(&mut Value)) -> Result<(), Error> {
        let (kind, old) = (kind_of(stored)?, value_of(stored)?);
        let mut value = old.clone();
        mutate(&mut value);
        managed_fields::track(&kind, Some(&old), &mut value, Manager::CONTROLLERS, &crate::now());
        self.replace(stored, Object::new(&kind, &value)?);
        Ok(())
    }

    fn edit_with(
        &mut self,
        manager: Option<Manager<'_>>,
        stored: &Stored,
        mutate: impl FnOnce(&mut Value),
    ) -> Result<bool, Error> {
        let (kind, old, mut managed) = canonical_form(stored)?;
        let mut new = old.clone();
        mutate(&mut new);
        managed_fields::remove(&mut new);
        if new == old {
            return Ok(false);
        }
        // An empty list is as good as none, and no reason for another generation.
        canonical::canonicalize_changes(&kind, &old, &mut new)?;
        // Where there is a status subresource, the next step overwrites the status anyway.
        let status = new.get_mut("status").map(|status| if kind.has_status { status.take() } else { status.clone() });
        let subresource = (kind.kind == "Namespace").then_some("finalize");
        lifecycle::prepare_update(&kind, &old, &mut new, subresource)?;
        if let (Some(status), Some(map)) = (status, new.as_object_mut()) {
            map.insert("status".into(), status);
        }
        canonical::canonicalize_changes(&kind, &old, &mut new)?;
        if !lifecycle::differs(&old, &new) {
            return Ok(false);
        }
        if validates(&kind) {
            refuse_invalid(&kind, &stored.key.name, crd::validate_edit(&kind, &old, &new))?;
        }
        let managers = manager.map_or_else(|| managers::of_edit(&kind, &stored.key.name), managers::with_status);
        managed.record_edit(&kind, &old, &new, managers, &crate::now());
        managed.put(&mut new);
        self.replace_or_delete(&kind, stored, &new)?;
        Ok(true)
    }

    /// Deletes an object as it was read, as a client's DELETE would; returns whether that changes anything.
    ///
    /// # Errors
    /// [`Error::Refused`] when its preconditions do not hold.
    pub fn delete(&mut self, stored: &Stored, how: &DeleteOptions, now: Timestamp) -> Result<bool, Error> {
        self.delete_after(stored, how, now, |_| {})
    }

    /// As [`Draft::delete`], with a change of the object in the write that begins its deletion.
    ///
    /// # Errors
    /// As [`Draft::delete`].
    pub fn delete_after(
        &mut self,
        stored: &Stored,
        how: &DeleteOptions,
        now: Timestamp,
        mutate: impl FnOnce(&mut Value),
    ) -> Result<bool, Error> {
        self.delete_as(Manager::CONTROLLERS, stored, how, now, mutate)
    }

    /// As [`Draft::delete_after`]. The manager owns the change, but not what the deletion itself writes.
    pub(crate) fn delete_as(
        &mut self,
        manager: Manager<'_>,
        stored: &Stored,
        how: &DeleteOptions,
        now: Timestamp,
        mutate: impl FnOnce(&mut Value),
    ) -> Result<bool, Error> {
        let (kind, old, mut managed) = canonical_form(stored)?;
        let mut last = old.clone();
        mutate(&mut last);
        if last != old {
            canonical::canonicalize_changes(&kind, &old, &mut last)?;
            managed.record_edit(&kind, &old, &last, managers::with_status(manager), &time::format(now));
        }
        crd::prepare_delete(&kind, &mut last, now);
        match lifecycle::prepare_delete(&kind, &last, how, &time::format(now))? {
            Deletion::Remove => {
                self.forget(stored);
                Ok(true)
            }
            Deletion::Update(new) => self.put(&kind, stored, &old, new, managed),
            Deletion::Unchanged => Ok(false),
        }
    }

    /// Creates an object as it is: a record that no client writes.
    pub fn record(&mut self, key: Key, object: Object) {
        self.batch.push(Change::Put { key, object: Arc::new(object) }, None);
    }

    /// Removes an object as it was read, without finalizers and grace period.
    pub fn forget(&mut self, stored: &Stored) {
        self.batch.push(Change::Delete { key: stored.key.clone() }, Some(stored.revision));
    }

    /// Replaces an object as it was read; returns whether it differs.
    fn put(
        &mut self,
        kind: &Kind,
        stored: &Stored,
        old: &Value,
        mut new: Value,
        managed: ManagedFields,
    ) -> Result<bool, Error> {
        canonical::canonicalize_changes(kind, old, &mut new)?;
        if !lifecycle::differs(old, &new) {
            return Ok(false);
        }
        managed.put(&mut new);
        self.replace_or_delete(kind, stored, &new)?;
        Ok(true)
    }

    /// Replaces an object as it was read, or deletes it when its last finalizer is gone.
    fn replace_or_delete(&mut self, kind: &Kind, stored: &Stored, new: &Value) -> Result<(), Error> {
        if lifecycle::should_delete_after_update(kind, new) {
            self.forget(stored);
        } else {
            self.replace(stored, Object::new(kind, new)?);
        }
        Ok(())
    }

    /// Replaces an object as it was read by another as it is, as [`Draft::record`] creates one.
    pub fn replace(&mut self, stored: &Stored, mut object: Object) {
        // If this does not help, the commit fails.
        if store::check_system_object(&object, Some(&stored.object)).is_err()
            && let Some(smaller) = object.without_managed_fields()
        {
            object = smaller;
        }
        self.batch.push(Change::Put { key: stored.key.clone(), object: Arc::new(object) }, Some(stored.revision));
    }

    /// Commits the changes, if there are any, within the tenure of `store`.
    ///
    /// # Errors
    /// [`Error::Store`] when a precondition does not hold, the write is too large, or the tenure is over.
    pub async fn commit(self, store: &FencedStore) -> Result<Committed, Error> {
        self.batch.commit(store).await
    }
}

/// The kind of a stored object, and its value in canonical form, which may differ from that of the release that stored
/// it. The managed fields are taken out of the value, so that they are neither copied nor compared.
fn canonical_form(stored: &Stored) -> Result<(Arc<Kind>, Value, ManagedFields), Error> {
    let (kind, mut value) = (kind_of(stored)?, value_of(stored)?);
    let managed = ManagedFields::take(&mut value);
    canonical::canonicalize(&kind, &mut value)?;
    Ok((kind, value, managed))
}

/// A stored object as a new value.
///
/// # Errors
/// [`Error::Object`] when its bytes are damaged.
pub fn value_of(stored: &Stored) -> Result<Value, Error> {
    objects::json::parse(&stored.content()?.bytes())
        .map_err(|error| objects::Error::Malformed(error.to_string()).into())
}

/// The kind of a stored object; that of a custom resource is derived from the object itself.
///
/// # Errors
/// [`Error::Unserved`] for an object that names no kind.
pub fn kind_of(stored: &Stored) -> Result<Arc<Kind>, Error> {
    if let Some(kind) = kind::by_resource(&stored.key.resource) {
        return Ok(Arc::clone(kind));
    }
    let value = value_of(stored)?;
    let unserved = || Error::Unserved(stored.key.resource.as_str().to_owned());
    let (group, version) = value["apiVersion"].as_str().and_then(|text| text.split_once('/')).ok_or_else(unserved)?;
    let (name, resource) = (value["kind"].as_str().ok_or_else(unserved)?, &stored.key.resource);
    let mut kind = Kind::undeclared(group, version, name, resource.plural(), !stored.key.namespace.is_empty());
    kind.counts_generation = true;
    Ok(Arc::new(kind))
}
