//! The owner files of a store.

use backup_model::Owner;
use bucket::{Bucket, Error, OWNERS};

/// The present owner; `None` for a store that was never used.
pub(super) async fn read(bucket: &dyn Bucket) -> Result<Option<Owner>, Error> {
    let files = bucket.list(OWNERS).await?;
    let numbers = files.iter().filter_map(|(path, _)| path.strip_prefix(OWNERS)?.parse::<u64>().ok());
    let Some(path) = numbers.max().map(|number| format!("{OWNERS}{number}")) else { return Ok(None) };
    let owner = serde_json::from_slice(&bucket.read(&path, None).await?);
    owner.map(Some).map_err(|_| Error::Refused(format!("the store's file {path} is corrupted: delete it")))
}

/// Succeeds the owner with this number, and returns the new owner: another cluster if that was faster.
pub(super) async fn succeed(bucket: &dyn Bucket, number: u64, cluster: &str, key: &str) -> Result<Owner, Error> {
    let own = Owner { number: number + 1, cluster: cluster.to_owned(), key: key.to_owned() };
    let path = format!("{OWNERS}{}", own.number);
    bucket.create(&path, serde_json::json!(own).to_string().into()).await?;
    let listed = read(bucket).await?.filter(|owner| owner.number >= own.number);
    listed.ok_or_else(|| Error::Unavailable(format!("the store does not list {path}, which it has just accepted")))
}
