//! Fetches and prints the overview of the backup store, for `barque backup` and `barque status`.
//!
//! The overview has one `Summary` for each *subject*, which is a PersistentVolumeClaim or the cluster's state. A
//! summary has the subject's last backup, and its last drill (trial restore).

use std::time::Duration;

use backup_model::api::STORE;
use backup_model::{Overview, Summary};
use base::percent::encode;
use client::{Call, Client};
use explain::text::{paragraph, printable};

use super::errors::refused;
use crate::{Error, refusal};

/// Like [`try_fetch`], for output in which the overview is optional: any error gives `None`. The error is printed,
/// unless it says that the caller lacks the permission.
pub async fn fetch(client: &Client, namespace: Option<&str>, deadline: Duration) -> Option<Overview> {
    match try_fetch(client, namespace, deadline).await {
        Ok(overview) => overview,
        Err(Error::Client(error)) if refusal::lacks_permission(&error) => None,
        Err(error) => {
            eprintln!("barque: {error}");
            None
        }
    }
}

/// Returns the overview, with only the claims of `namespace` if that is given; `None` if the cluster has no store. If the
/// masters refuse the caller, the error is an [`Error::Client`].
pub async fn try_fetch(
    client: &Client,
    namespace: Option<&str>,
    deadline: Duration,
) -> Result<Option<Overview>, Error> {
    let failed = |reason: String| refused(format!("failed to list the backups in the store: {reason}"));
    let answer = match client.json(Call::get(STORE).deadline(deadline)).await {
        Ok(answer) => answer,
        // The master is of a release that has no backup store.
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) if refusal::is_refusal(&error) => return Err(error.into()),
        Err(error) => return Err(failed(error.to_string())),
    };
    let mut overview: Option<Overview> = serde_json::from_value(answer).map_err(|error| failed(error.to_string()))?;
    if let Some(overview) = &mut overview
        && let Some(namespace) = namespace
    {
        overview.subjects.retain(|summary| summary.subject.namespace == namespace);
        overview.images.clear();
    }
    Ok(overview)
}

/// Fails if the namespace that was given with `-n` does not exist.
pub async fn check_namespace(client: &Client, namespace: &str) -> Result<(), Error> {
    match client.get(&format!("/api/v1/namespaces/{}", encode(namespace))).await {
        Ok(_) => Ok(()),
        Err(error) if error.is_not_found() => Err(refused(format!("namespace {namespace} not found: check -n"))),
        // A user who may manage backups need not be allowed to read namespaces.
        Err(error) if error.code() == Some(403) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the [`rows`], followed by notes such as the reasons of failures.
pub fn table(summaries: &[Summary]) -> String {
    let mut text = rows(summaries, base::clock::now());
    for note in summaries.iter().flat_map(Summary::notes) {
        text += &paragraph("! ", &printable(&note));
    }
    text
}

/// Returns the headings, and one line for each summary.
pub fn rows(summaries: &[Summary], now: jiff::Timestamp) -> String {
    crate::output::aligned(Summary::COLUMNS, summaries.iter().map(|summary| summary.cells(now)).collect())
}
