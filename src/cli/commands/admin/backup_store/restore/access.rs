//! Keeps the restore of a namespace from returning access that was removed after the backup.
//!
//! A backup has the namespace's tokens and *grants* (Roles and RoleBindings) as they were then. An administrator may
//! have deleted one on purpose since. So a grant is restored only if it is known to have existed after the backup, or
//! with `--with-access`. Join tokens and bootstrap tokens that no longer exist are never restored.
//!
//! For example, Alice's RoleBinding was deleted on Monday, and the whole namespace on Tuesday. A restore from Sunday's
//! backup compares it with the namespace as it was at its deletion, and leaves her RoleBinding out.
//!
//! A `Restoration` is the planned list of *steps*, each of which creates one object. `Existing` knows which of those
//! objects are in the cluster already.

use base::percent::encode;
use explain::undelete::{CurrentAccess, Restoration, Step};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::Value;

use super::alternatives;
use super::existing::Existing;
use super::lookup::{NAMESPACES, find, items};
use super::plan::NamespaceNames;
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::Connection;

/// Removes the tokens and the grants from a restoration that must not come back, and returns the lines that say so. The
/// grants that remain are named in the restoration's notes.
pub async fn withhold(
    connection: &Connection,
    names: NamespaceNames<'_>,
    existing: &Existing,
    restoration: &mut Restoration,
    args: &RestoreArgs,
) -> Result<Vec<String>, Error> {
    // The methods of `restoration` take a closure that says whether the object of a step already exists.
    let mut lines = restoration.withhold_tokens(&|step| existing.has(step));
    if !args.with_access {
        lines.extend(withhold_grants(connection, names, existing, restoration).await?);
    }
    restoration.note_grants(&|step| existing.has(step));
    Ok(lines)
}

async fn withhold_grants(
    connection: &Connection,
    names: NamespaceNames<'_>,
    existing: &Existing,
    restoration: &mut Restoration,
) -> Result<Vec<String>, Error> {
    let creates_grants = restoration.steps.iter().any(|step| step.grants_access() && !existing.has(step));
    if !creates_grants {
        return Ok(Vec::new());
    }
    let current = current_access(connection, names, existing).await?;
    let mut lines = restoration.withhold_grants(&current, &|step| existing.has(step));
    if !lines.is_empty() {
        lines.push("That access may have been removed on purpose. To restore it too, add --with-access.".to_owned());
    }
    Ok(lines)
}

/// Reads the newest known grants, from the first of these places that exists:
///
/// 1. the `target` namespace, into which the backup is restored;
/// 2. the `source` namespace, of which the backup was made (with `--as`, that is another one);
/// 3. the `source` namespace at the time of its deletion, as `barque undelete` would bring it back.
async fn current_access(
    connection: &Connection,
    names: NamespaceNames<'_>,
    existing: &Existing,
) -> Result<CurrentAccess, Error> {
    let NamespaceNames { source, target } = names;
    if existing.has_namespace() {
        // The service accounts that exist now. Somebody may have a token for them.
        let accounts = existing.names(&format!("{NAMESPACES}/{target}/serviceaccounts")).cloned().collect();
        return Ok(CurrentAccess { objects: roles_and_bindings(connection, target).await?, accounts });
    }
    // The backup is another cluster's (`--from`). A namespace that has the same name here is unrelated to it.
    if connection.foreign.is_some() {
        return Ok(CurrentAccess::default());
    }
    let original: Option<Namespace> = find(&connection.client, NAMESPACES, source).await?;
    let objects = if original.is_some() {
        roles_and_bindings(connection, source).await?
    } else {
        // The plan is only read, for the grants in it. Without a plan, no grants are known.
        let deleted = alternatives::plan_undelete(connection, format!("namespace/{source}"), None).await;
        let steps = deleted.unwrap_or_default().steps;
        steps.into_iter().filter(Step::grants_access).map(|step| step.manifest).collect()
    };
    Ok(CurrentAccess { objects, ..CurrentAccess::default() })
}

async fn roles_and_bindings(connection: &Connection, namespace: &str) -> Result<Vec<Value>, Error> {
    let mut objects = Vec::new();
    for resource in ["roles", "rolebindings"] {
        let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/{resource}", encode(namespace));
        let list = connection.client.list(&path).await?;
        objects.extend_from_slice(items(&list));
    }
    Ok(objects)
}
