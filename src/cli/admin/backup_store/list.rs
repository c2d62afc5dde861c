//! The store's part of `barque backup list`.

use backup_model::api::{Request, STORE};
use backup_model::{Backup, Overview, Record, Summary, text};
use client::{Call, Client};
use explain::text::{paragraph, printable};
use objects::CompactSort;
use serde_json::json;

use super::args::{SelectionArgs, SubjectName};
use super::connection::{Connection, newest};
use crate::Error;
use crate::insight::request::show;

/// The store, if a master has one and can tell: the masters' own backups are listed also without a quorum.
pub async fn overview(client: &Client, namespace: Option<&str>, deadline: std::time::Duration) -> Option<Overview> {
    let answer = client.json(Call::get(STORE).deadline(deadline)).await;
    if let Some(error) = answer.as_ref().err().filter(|error| !matches!(error.code(), Some(403 | 404))) {
        eprintln!("barque: failed to list the backups in the store: {error}");
    }
    let mut store: Overview = serde_json::from_value(answer.ok()?).ok()?;
    store.subjects.retain(|one| namespace.is_none_or(|namespace| namespace == one.subject.namespace));
    Some(store)
}

/// One line for each subject, and then their notes.
pub fn table(subjects: &[Summary]) -> String {
    let (now, notes) = (base::clock::now(), subjects.iter().flat_map(Summary::notes));
    let notes: String = notes.map(|note| paragraph("! ", &printable(&note))).collect();
    aligned(Summary::COLUMNS, subjects.iter().map(|one| one.cells(now)).collect()) + &notes
}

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

fn aligned<const N: usize>(columns: [&str; N], mut rows: Vec<[String; N]>) -> String {
    rows.insert(0, columns.map(str::to_uppercase));
    let widths: [usize; N] = std::array::from_fn(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
    let padded =
        |row: &[String; N]| row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}  ")).collect::<String>();
    rows.iter().map(|row| padded(row).trim_end().to_owned() + "\n").collect()
}
