//! The file that names the newest backup of the state.
//!
//! Every other backup is in the catalog of a later one. Without this file, only a listing would lead to the newest, and
//! a listing may be incomplete. The file may be stale or absent: release 0.4.0 does not write it.

use backup_model::Backup;
use bucket::{Bucket, Error};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The file is outside the repositories, so restic and prunes do not see it.
const PATH: &str = "state/newest";

#[derive(Serialize, Deserialize)]
struct Content {
    generation: u32,
    time: Timestamp,
    snapshot: String,
}

/// Names a backup that is complete in the store.
pub(super) async fn write(bucket: &dyn Bucket, backup: &Backup) -> Result<(), Error> {
    let content = Content { generation: backup.generation, time: backup.time, snapshot: backup.snapshot.clone() };
    bucket.replace(PATH, serde_json::json!(content).to_string().into()).await
}

/// The backup that the file names, if it is newer than all that are `listed`. The store may have lost that backup, and
/// a restore then has to say so.
pub(super) async fn unlisted(bucket: &dyn Bucket, listed: &[Backup]) -> Result<Option<Backup>, Error> {
    let bytes = match bucket.read(PATH, None).await {
        Ok(bytes) => bytes,
        Err(Error::NotFound(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    // A corrupted file must not prevent the restore of intact backups.
    let Ok(Content { generation, time, snapshot }) = serde_json::from_slice(&bytes) else { return Ok(None) };
    let is_older = |one: &Backup| one.snapshot != snapshot && (one.generation, one.time) < (generation, time);
    if !listed.iter().all(is_older) {
        return Ok(None);
    }
    Ok(Some(Backup { generation, time, snapshot, ..Backup::default() }))
}

#[cfg(test)]
mod tests {
    use backup_model::{Destination, Location};

    use super::*;

    fn backup(second: i64) -> Backup {
        let time = Timestamp::from_second(second).unwrap();
        Backup { generation: 1, time, snapshot: second.to_string(), ..Backup::default() }
    }

    #[tokio::test]
    async fn file_adds_a_backup_only_if_that_is_newer_than_the_listed_ones() {
        let root = tempfile::tempdir().unwrap();
        let location = Location::Directory { path: root.path().to_owned() };
        let store = bucket::open(&Destination { location, credentials: None, ca: None }).unwrap();
        store.create("owners/1", "".into()).await.unwrap();
        assert_eq!(unlisted(&*store, &[]).await, Ok(None));

        write(&*store, &backup(1)).await.unwrap();
        write(&*store, &backup(2)).await.unwrap();
        assert_eq!(unlisted(&*store, &[backup(1)]).await, Ok(Some(backup(2))));
        assert_eq!(unlisted(&*store, &[backup(1), backup(2)]).await, Ok(None));
        assert_eq!(unlisted(&*store, &[backup(3)]).await, Ok(None));

        store.replace(PATH, "{".into()).await.unwrap();
        assert_eq!(unlisted(&*store, &[]).await, Ok(None));
    }
}
