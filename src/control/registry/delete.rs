//! Deletions: admitted, prepared by the rules of the kind, and committed as a deletion or as an update that marks the
//! object.

use std::sync::Arc;

use objects::lifecycle::{self, DeleteOptions, Deletion};
use objects::{Status, canonical};
use serde_json::Value;
use state::{Change, Precondition, Refusal, Stored};
use store::Error;

use crate::attempts::{Attempts, contended};
use crate::custom_resources::crd;
use crate::object::{forget_revision, now};
use crate::transaction::{SideChanges, commit};
use crate::update::read;
use crate::{Target, Writer, admission, allocation, errors};

/// The result of a deletion.
pub enum Deleted {
    /// The object was deleted; this was its last form.
    Gone(Arc<Stored>),
    /// The object exists until its finalizers or its grace period end.
    Terminating(Arc<Stored>),
}

/// Deletes one object.
///
/// # Errors
/// 404 when there is none, 409 when a precondition does not hold, 403 from admission, and errors of the store.
pub async fn delete(writer: &dyn Writer, target: &Target, options: &DeleteOptions) -> Result<Deleted, Status> {
    delete_with(writer, target, options, |_, _| Ok(SideChanges::default())).await
}

/// Deletes one object. `prepare` gets the object as it was read, may change it once more, and returns side changes for
/// the same transaction.
///
/// # Errors
/// As [`delete`], and those of `prepare`.
pub async fn delete_with<F>(
    writer: &dyn Writer,
    target: &Target,
    options: &DeleteOptions,
    prepare: F,
) -> Result<Deleted, Status>
where
    F: Fn(&Stored, &mut Value) -> Result<SideChanges, Status> + Send + Sync,
{
    let (kind, conversions) = (target.kind.stored(), &writer.registry().conversions);
    let mut attempts = Attempts::new(writer, target);
    while attempts.begin().await {
        let (old, mut old_value) = read(writer, target).await?;
        if let Some(wanted) = &options.preconditions.resource_version
            && *wanted != old.revision.to_string()
        {
            let why = format!(
                "Precondition failed: ResourceVersion in precondition: {wanted}, ResourceVersion in object meta: {}",
                old.revision
            );
            return Err(Status::conflict(&kind.group, &kind.plural, &old.key.name, why));
        }
        forget_revision(&mut old_value);
        admission::delete(writer, target, &old, &old_value, options).await?;
        crd::prepare_delete(kind, &mut old_value, base::clock::now());
        let key = old.key.clone();
        let mut side = prepare(&old, &mut old_value)?;
        let (change, object) = match lifecycle::prepare_delete(kind, &old_value, options, &now())? {
            Deletion::Unchanged => {
                return Ok(Deleted::Terminating(conversions.read_one(&target.kind, old, writer.deadline()).await?));
            }
            Deletion::Remove => {
                side.extend(allocation::for_delete(&writer.registry().store, target, &old_value));
                (Change::Delete { key: key.clone() }, None)
            }
            Deletion::Update(mut new) => {
                canonical::canonicalize(kind, &mut new)?;
                let object = conversions.stored(&target.kind, &new, writer.deadline()).await?;
                (Change::Put { key: key.clone(), object: Arc::clone(&object) }, Some(object))
            }
        };
        let SideChanges { mut preconditions, mut changes } = side;
        preconditions.push(Precondition::Unchanged { key: key.clone(), revision: old.revision });
        changes.push(change);
        let revision = match commit(writer, preconditions, changes, options.dry_run).await {
            Ok(revision) => revision.unwrap_or(old.revision),
            Err(Error::Refused(refusal)) if allocation::is_conflict(&refusal, &key) => continue,
            Err(Error::Refused(Refusal::Changed { .. } | Refusal::NotFound(_))) => continue,
            Err(error) => return Err(errors::status(error, &key)),
        };
        return Ok(match object {
            None => Deleted::Gone(match lifecycle::as_removed(kind, old_value, &now()) {
                Some(last) => {
                    let object = conversions.stored(&target.kind, &last, writer.deadline()).await?;
                    Arc::new(Stored::new(key, object, old.created, revision))
                }
                None => old,
            }),
            Some(object) => {
                let stored = Arc::new(Stored::new(key, object, old.created, revision));
                Deleted::Terminating(conversions.written(&target.kind, stored, writer.deadline()).await?)
            }
        });
    }
    Err(contended(target))
}
