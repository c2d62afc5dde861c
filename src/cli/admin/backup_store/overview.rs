//! The last backup and drill of each claim, for `barque backup` and `barque status`.

use backup_model::api::STORE;
use backup_model::{Overview, Summary};
use client::{Call, Client};
use explain::text::{paragraph, printable};

/// The store, if a master has one and can tell: the masters' own backups are listed also without a quorum.
pub async fn fetch(client: &Client, namespace: Option<&str>, deadline: std::time::Duration) -> Option<Overview> {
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
    let notes = subjects.iter().flat_map(Summary::notes);
    rows(subjects, base::clock::now()) + &notes.map(|note| paragraph("! ", &printable(&note))).collect::<String>()
}

/// The headings, and one line for each subject.
pub fn rows(subjects: &[Summary], now: jiff::Timestamp) -> String {
    crate::output::aligned(Summary::COLUMNS, subjects.iter().map(|one| one.cells(now)).collect())
}
