//! The backups in the store of another cluster, which a restore with `--from` uses in place of this cluster's.

use backup_model::api::{ClaimName, ForeignBackups, Request, RestoreRequest};
use backup_model::{Record, Subject};

/// Directs a request about backups to the other store. It carries only the records that it needs.
pub fn direct(foreign: &ForeignBackups, request: Request) -> Request {
    let records = match &request {
        Request::Namespace(..) => record_of(foreign, &Subject::STATE).cloned().into_iter().collect(),
        Request::Restore(restore) => source_of(foreign, restore).into_iter().collect(),
        Request::CheckRestores(all) => all.iter().filter_map(|one| source_of(foreign, &one.request)).collect(),
        Request::Password(_) => Vec::new(),
        _ => return request,
    };
    Request::Foreign(Box::new(ForeignBackups { recovery: foreign.recovery.clone(), records }), Box::new(request))
}

/// The records of a claim's name. Those of this cluster say what is being restored, and the others have the backups.
pub fn merge_records(foreign: &ForeignBackups, claim: &ClaimName, mut own: Vec<Record>) -> Vec<Record> {
    own.iter_mut().for_each(|record| record.backups.clear());
    let is_named = |subject: &Subject| subject.namespace == claim.namespace && subject.name == claim.name;
    for other in foreign.records.iter().filter(|record| is_named(&record.subject)) {
        // A cluster that was restored from that store has claims with the same uids.
        let position = own.iter().position(|record| record.subject == other.subject);
        let Record { restore, restored, .. } = position.map(|position| own.remove(position)).unwrap_or_default();
        own.push(Record { restore, restored, ..other.clone() });
    }
    own
}

fn record_of<'a>(foreign: &'a ForeignBackups, subject: &Subject) -> Option<&'a Record> {
    foreign.records.iter().find(|record| record.subject == *subject)
}

/// The record that a restore reads, with only that backup.
fn source_of(foreign: &ForeignBackups, restore: &RestoreRequest) -> Option<Record> {
    let mut record = record_of(foreign, &restore.source)?.clone();
    record.backups.retain(|backup| backup.snapshot == restore.snapshot);
    record.expired.clear();
    Some(record)
}
