//! `barque backup list pvc/NAME` and `barque backup list state`: all backups of one claim, or of the cluster's state.
//!
//! A *record* lists the backups of one claim (PersistentVolumeClaim) or of the state. The backups are snapshots in a
//! restic repository. A *drill* is a trial restore that verifies a backup.

use backup_model::api::Request;
use backup_model::{Backup, Record, text};
use objects::CompactSort;
use serde_json::{Value, json};

use super::args::{SelectionArgs, SubjectName};
use super::connection::{Connection, newest_backup};
use crate::Error;
use crate::insight::request::show;
use crate::output::aligned;

const COLUMNS: [&str; 6] = ["Time", "Read from", "Size", "Uploaded", "Snapshot", "Note"];

/// Lists the backups, oldest first. Those of deleted claims with the same name are included.
pub async fn backups(subject: &SubjectName, args: &SelectionArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let records: Vec<Record> = match subject {
        SubjectName::State => connection.ask(Request::Records(None)).await?,
        SubjectName::Claim(name) => {
            let claim = connection.claim_name(args.namespace.as_deref(), name);
            let records = connection.records(&claim).await?;
            // This fails with advice if the claim has no backup.
            newest_backup(&records, &claim, None)?;
            records
        }
    };

    let mut entries = Vec::new();
    for record in &records {
        entries.extend(record.backups.iter().map(|backup| Entry { record, backup }));
    }
    entries.compact_sort_by_key(|entry| entry.backup.time);

    let values: Vec<Value> = entries.iter().map(Entry::to_json).collect();
    show(args.output, &values, || aligned(COLUMNS, entries.iter().map(Entry::cells).collect()));
    Ok(())
}

/// A backup, and the record of the claim or the state that it belongs to.
struct Entry<'a> {
    record: &'a Record,
    backup: &'a Backup,
}

impl Entry<'_> {
    fn to_json(&self) -> Value {
        let mut value = json!(self.backup);
        value["repository"] = json!(format!("{}/{}", self.record.subject.path(), self.backup.generation));
        value
    }

    fn cells(&self) -> [String; 6] {
        let backup = self.backup;
        [
            // In whole seconds.
            format!("{:.0}", backup.time),
            text::source(backup),
            text::size(backup.bytes),
            text::size(backup.uploaded),
            // The first eight digits of the snapshot's ID.
            format!("{:.8}", backup.snapshot),
            self.notes().join(", "),
        ]
    }

    fn notes(&self) -> Vec<&'static str> {
        let Self { record, backup } = self;
        let mut notes = Vec::new();
        if record.drill.as_ref().is_some_and(|drill| drill.snapshot == backup.snapshot) {
            notes.push("drilled");
        }
        // When damage is found in a repository, later backups go to a new one, with the next generation number.
        if backup.generation < record.generation {
            notes.push("may be damaged");
        }
        if record.deleted.is_some() {
            notes.push("claim deleted");
        }
        notes
    }
}
