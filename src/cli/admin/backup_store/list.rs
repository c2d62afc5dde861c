//! `barque backup list` for one claim or the state.

use backup_model::api::Request;
use backup_model::{Backup, Record, text};
use objects::CompactSort;
use serde_json::json;

use super::args::{SelectionArgs, SubjectName};
use super::connection::{Connection, newest};
use crate::Error;
use crate::insight::request::show;
use crate::output::aligned;

/// Lists all backups of the state or of a claim's name.
pub async fn backups(subject: &SubjectName, args: &SelectionArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let records: Vec<Record> = match subject {
        SubjectName::State => connection.ask(Request::Records(None)).await?,
        SubjectName::Claim(name) => {
            let claim = connection.claim(args.namespace.as_deref(), name);
            let records = connection.records(&claim).await?;
            newest(&records, &claim, None)?;
            records
        }
    };
    let mut all: Vec<_> = records.iter().flat_map(|record| record.backups.iter().map(move |it| (record, it))).collect();
    all.compact_sort_by_key(|(_, backup)| backup.time);
    let value = |(record, backup): &(&Record, &Backup)| {
        let mut value = json!(backup);
        value["repository"] = json!(format!("{}/{}", record.subject.path(), backup.generation));
        value
    };
    let row = |(record, backup): &(&Record, &Backup)| {
        let notes = [
            record.drill.as_ref().is_some_and(|drill| drill.snapshot == backup.snapshot).then_some("drilled"),
            (backup.generation < record.generation).then_some("may be damaged"),
            record.deleted.map(|_| "claim deleted"),
        ];
        let (size, uploaded, id) =
            (text::size(backup.bytes), text::size(backup.uploaded), format!("{:.8}", backup.snapshot));
        [
            format!("{:.0}", backup.time),
            text::source(backup),
            size,
            uploaded,
            id,
            notes.into_iter().flatten().collect::<Vec<_>>().join(", "),
        ]
    };
    let columns = ["Time", "Read from", "Size", "Uploaded", "Snapshot", "Note"];
    show(args.output, &all.iter().map(value).collect::<Vec<_>>(), || aligned(columns, all.iter().map(row).collect()));
    Ok(())
}
