//! What nodes ask for. A node reaches one repository, for as long as it has a run there, and writes only in a backup.

use apiserver::StoreRequest;
use backup_model::api::{Assignment, FILE_BYTES_MAX, is_repository_file};
use backup_model::job::Presigned;
use backup_model::{Run, Subject, Task};
use bucket::Checksum;
use bytes::Bytes;
use http::Method;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use objects::Status;
use placement::claims;
use serde_json::json;

use super::service::{Opened, Service, refused, store_error};

/// What a node needs for its run.
pub(super) async fn assignment(service: &Service, node: &str, run: &str) -> Result<Assignment, Status> {
    let now = base::clock::now();
    let opened = service.open().await?;
    let record = opened.record_of_run(node, run)?;
    let claim = opened.state.get(&record.subject.claim_key()).filter(|claim| record.is_of(&claim.meta().uid));
    let present = claim.map(|claim| Subject::claim(&claim.key, &claim.meta().uid));
    let claim = claim.and_then(|claim| claim.typed::<PersistentVolumeClaim>().ok());
    let (Some(volume), Some(Run { task, started, .. })) =
        (claim.as_deref().and_then(claims::bound_volume), &record.run)
    else {
        return Err(refused("the claim has no volume"));
    };
    let backup = match task {
        Task::Backup => service.check_owner(&opened).await.map(|()| record.parent())?,
        Task::Restore => record.restore.as_ref().map(|restore| &restore.backup),
        Task::Drill | Task::Prune => record.backups.last(),
    };
    let (subject, generation) = record.repository_for(*task);
    Ok(Assignment {
        task: *task,
        started: *started,
        now: Some(now),
        claim: present.unwrap_or_else(|| record.subject.clone()),
        volume: volume.to_owned(),
        requested_bytes: claim.as_deref().map(claims::requested_bytes),
        skips_damaged: record.restore.as_ref().is_some_and(|restore| restore.skips_damaged),
        repository: opened.recovery.key.repository(subject, generation),
        backup: backup.cloned(),
        presigned: opened.settings.conditional_writes.then_some(Presigned { ca: opened.recovery.store.ca }),
    })
}

/// Lists, reads, creates or presigns a file.
pub(super) async fn files(service: &Service, request: &StoreRequest<'_>) -> Result<Bytes, Status> {
    let (opened, query) = (service.open().await?, &request.query);
    let (prefix, method) = (query.get("prefix"), request.method);
    let path = prefix.or(query.get("path")).unwrap_or_default();
    let creates = method == Method::PUT || query.get("method") == Some("PUT");
    let file = authorize(&opened, request, path, creates)?;
    let bucket = opened.bucket()?;
    let answer = match *method {
        Method::GET if prefix.is_some() && ["keys/", "index/", "snapshots/", "data/"].contains(&file) => {
            json!(bucket.page(path, query.get("after")).await.map_err(store_error)?)
        }
        _ if !is_repository_file(file) => return Err(forbidden(path)),
        Method::GET => {
            let number = |name| query.number::<u32>(name).map(|it| it.map(u64::from)).map_err(Status::bad_request);
            let range = number("offset")?.zip(number("length")?);
            let range = range.map(|(offset, length)| offset..offset + length.clamp(1, FILE_BYTES_MAX as u64));
            return bucket.read(path, range).await.map_err(store_error);
        }
        Method::PUT => {
            if file.starts_with("snapshots/") {
                service.check_owner(&opened).await?;
            }
            json!(bucket.create(path, request.body.clone()).await.map_err(store_error)?)
        }
        // A URL outlives its run. A pack is harmless without an index, which a master has to write.
        Method::POST if file.starts_with("data/") => {
            let checksum = query.get("md5").and_then(Checksum::parse);
            if !opened.settings.conditional_writes {
                json!(null)
            } else if creates {
                json!(bucket.presign_create(path, checksum.as_ref()))
            } else {
                json!(bucket.presign_read(path))
            }
        }
        _ => return Err(forbidden(path)),
    };
    Ok(answer.to_string().into())
}

/// Returns the path within its repository. An administrator may read the repositories of all claims.
fn authorize<'a>(opened: &Opened, request: &StoreRequest<'_>, path: &'a str, creates: bool) -> Result<&'a str, Status> {
    let Some(node) = request.node else {
        let is_plain = path.starts_with("claims/") && !path.contains("..") && !creates;
        return path.splitn(6, '/').nth(5).filter(|_| is_plain).ok_or_else(|| forbidden(path));
    };
    let record = opened.record_of_run(node, request.query.get("run").unwrap_or_default())?;
    let task = record.run.as_ref().map(|run| run.task).filter(|task| *task == Task::Backup || !creates);
    let root = task
        .map(|task| record.repository_for(task))
        .map(|(subject, generation)| format!("{}/{generation}/", subject.path()));
    root.and_then(|root| path.strip_prefix(&root)).ok_or_else(|| forbidden(path))
}

fn forbidden(path: &str) -> Status {
    Status::new(403, "Forbidden", format!("this caller cannot do that with {path:?} in the backup store"))
}
