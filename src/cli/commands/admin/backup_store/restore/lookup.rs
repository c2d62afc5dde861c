//! Reads the API objects and the backup records that `barque restore` needs for its plan.
//!
//! A `Record` is the cluster's list of the backups of one claim (PersistentVolumeClaim), with the restore that is in
//! progress. Its `Subject` identifies that claim by namespace, name and uid. A `View` is a type that an API object can
//! be decoded into.

use backup_model::api::ClaimName;
use backup_model::{Record, Subject};
use base::percent::encode;
use client::Client;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use placement::claims;
use serde_json::Value;
use views::View;

use crate::Error;
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;

pub const NAMESPACES: &str = "/api/v1/namespaces";
pub const NODES: &str = "/api/v1/nodes";
pub const VOLUMES: &str = "/api/v1/persistentvolumes";
/// The resource name of claims.
pub const CLAIMS: &str = "persistentvolumeclaims";

pub fn claims_path(namespace: &str) -> String {
    format!("{NAMESPACES}/{}/{CLAIMS}", encode(namespace))
}

/// Returns the name of the claim that a record of backups belongs to.
pub fn claim_name_of(subject: &Subject) -> ClaimName {
    ClaimName { namespace: subject.namespace.clone(), name: subject.name.clone() }
}

/// Gets an object from the collection at an API path; `None` if it does not exist.
pub async fn find<T: View>(client: &Client, collection: &str, name: &str) -> Result<Option<T>, Error> {
    match client.get(&format!("{collection}/{}", encode(name))).await {
        Ok(object) => Ok(Some(decode(&object)?)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub async fn find_claim(connection: &Connection, name: &ClaimName) -> Result<Option<PersistentVolumeClaim>, Error> {
    find(&connection.client, &claims_path(&name.namespace), &name.name).await
}

pub async fn find_bound_volume(
    connection: &Connection,
    claim: &PersistentVolumeClaim,
) -> Result<Option<PersistentVolume>, Error> {
    match claims::bound_volume(claim) {
        Some(name) => find(&connection.client, VOLUMES, name).await,
        None => Ok(None),
    }
}

pub fn decode<T: View>(object: &Value) -> Result<T, Error> {
    views::from_value(object).map_err(|error| refused(format!("failed to decode an object: {error}")))
}

/// Returns the objects of a list response.
pub fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the record with the backups and the restore of an existing claim; an empty record if it has none.
pub async fn record_of(
    connection: &Connection,
    name: &ClaimName,
    claim: &PersistentVolumeClaim,
) -> Result<Record, Error> {
    let records = connection.records(name).await?;
    let uid = claim.metadata.uid.as_deref().unwrap_or_default();
    Ok(Record::of_claim(&records, uid).cloned().unwrap_or_default())
}

/// Returns the name of the volume whose data a restore of this claim replaces; `None` if there is none.
pub async fn volume_to_replace(connection: &Connection, name: &ClaimName) -> Result<Option<String>, Error> {
    let Some(claim) = find_claim(connection, name).await? else { return Ok(None) };
    match record_of(connection, name, &claim).await?.restore {
        // A restore in progress may have unbound the claim already, and remembers its volume as `former`.
        Some(restore) if !restore.is_return() => Ok(restore.former.map(|former| former.volume)),
        // There is no restore, or only a *return*: `barque restore --volume` binds the claim to an earlier volume
        // again. In both cases the bound volume has the newest data.
        _ => Ok(claims::bound_volume(&claim).map(str::to_owned)),
    }
}
