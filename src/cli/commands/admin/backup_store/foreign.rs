//! Lets `barque restore --from` use the backups in another cluster's store, which is called *foreign*.
//!
//! A *record* lists the backups of one *subject*: a PersistentVolumeClaim, or the cluster's state. This cluster never
//! saves the foreign store's records or its encryption key (which is in `recovery`). The command holds both, and
//! `Connection` sends them along with each request that needs them.

use backup_model::api::{ClaimName, ForeignBackups, Request, RestoreRequest};
use backup_model::{Record, Subject};

/// Wraps a request that reads backups, so that the master uses the foreign store. The wrapper carries only the records
/// that this request needs. Other requests are returned unchanged.
pub fn wrap_request(foreign: &ForeignBackups, request: Request) -> Request {
    let records = match &request {
        // The objects of a namespace are in the backup of the cluster's state.
        Request::Namespace(..) => Vec::from_iter(record_of(foreign, &Subject::STATE).cloned()),
        Request::Restore(restore) => Vec::from_iter(source_record(foreign, restore)),
        Request::CheckRestores(planned) => {
            planned.iter().filter_map(|restore| source_record(foreign, &restore.request)).collect()
        }
        // The password of a claim's backups needs the store's key, but no record.
        Request::Password(_) => Vec::new(),
        _ => return request,
    };
    Request::Foreign(Box::new(ForeignBackups { recovery: foreign.recovery.clone(), records }), Box::new(request))
}

/// Combines both clusters' records for the name of a claim. The foreign records supply the backups. This cluster's
/// `local` records supply the restore that is in progress (`restore`), and the last completed one (`restored`).
pub fn merge_records(foreign: &ForeignBackups, claim: &ClaimName, local: Vec<Record>) -> Vec<Record> {
    let mut merged = local;
    for record in &mut merged {
        record.backups.clear();
    }
    for record in &foreign.records {
        if record.subject.namespace != claim.namespace || record.subject.name != claim.name {
            continue;
        }
        // A subject includes the claim's uid. Both clusters have the same subject if this whole cluster was once
        // restored from the foreign store. The two records then become one.
        let local_record = match merged.iter().position(|local| local.subject == record.subject) {
            Some(position) => merged.remove(position),
            None => Record::default(),
        };
        let Record { restore, restored, .. } = local_record;
        merged.push(Record { restore, restored, ..record.clone() });
    }
    merged
}

fn record_of<'a>(foreign: &'a ForeignBackups, subject: &Subject) -> Option<&'a Record> {
    foreign.records.iter().find(|record| record.subject == *subject)
}

/// Returns the record that a restore reads from, reduced to the one backup that it restores.
fn source_record(foreign: &ForeignBackups, restore: &RestoreRequest) -> Option<Record> {
    let mut record = record_of(foreign, &restore.source)?.clone();
    record.backups.retain(|backup| backup.snapshot == restore.snapshot);
    // `expired` lists snapshots that wait for their deletion from the store.
    record.expired.clear();
    Some(record)
}
