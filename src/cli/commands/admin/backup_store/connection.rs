//! The requests that commands send to masters about the *backup store*: the S3 bucket or shared directory to which the
//! cluster backs up its state and its claims (PersistentVolumeClaims).
//!
//! Masters keep one *record* for each claim, with the list of its backups. A claim that was deleted and created again has a
//! new uid, so one name can have several records.

use std::time::Duration;

use backup_model::api::{ClaimName, ForeignBackups, Request, STORE};
use backup_model::job::Operation;
use backup_model::{Backup, Overview, Record, RepositoryRef};
use client::{Call, Client};
use http::Method;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::args::ClusterArgs;
use super::errors::{refused, request_error};
use super::foreign;
use crate::admin::quorum;
use crate::insight::request;
use crate::{Error, RepositoryRead};

/// This is long because a master may have to wait for the store.
const DEADLINE: Duration = Duration::from_secs(45);
/// How often a command that waits asks for progress.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A command's connection to the masters.
pub struct Connection {
    pub client: Client,
    /// The namespace of the kubeconfig's context.
    context_namespace: Option<String>,
    /// With `barque restore --from`: the backups of another cluster, which requests then use in place of this cluster's.
    pub foreign: Option<ForeignBackups>,
}

impl Connection {
    pub fn open(args: &ClusterArgs) -> Result<Self, Error> {
        let (client, context_namespace) = request::connect(args.kubeconfig.clone())?;
        Ok(Self { client, context_namespace, foreign: None })
    }

    /// Returns the full name of a claim. Without `namespace`, it is in that of the kubeconfig's context.
    pub fn claim_name(&self, namespace: Option<&str>, name: &str) -> ClaimName {
        let namespace = namespace.or(self.context_namespace.as_deref()).unwrap_or("default");
        ClaimName { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Returns the HTTP call for a request. Every request may safely be repeated.
    pub fn call(request: &Request) -> Call {
        Call::new(Method::POST, STORE).json(&json!(request)).repeatable().deadline(DEADLINE)
    }

    /// Sends a request, and decodes the answer. Each variant of [`Request`] documents its answer.
    pub async fn ask<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        self.send(Self::call(&self.for_chosen_store(request))).await
    }

    /// Like [`Self::ask`], but returns `None` if the master is of an older release, which cannot decode the request.
    pub async fn ask_if_supported<T: DeserializeOwned>(&self, request: Request) -> Result<Option<T>, Error> {
        let exchange = async {
            match self.client.json(Self::call(&self.for_chosen_store(request))).await {
                Ok(answer) => Ok(Some(answer)),
                Err(client::Error::Api { code: 400, .. }) => Ok(None),
                Err(error) => Err(request_error(error)),
            }
        };
        // `guard` gives up early if the cluster has no quorum.
        let answer = quorum::guard(&self.client, exchange).await?;
        answer.map(decode_answer).transpose()
    }

    /// Returns the store's settings and a summary of each record; `None` if the cluster has no store.
    pub async fn overview(&self) -> Result<Option<Overview>, Error> {
        self.send(Call::get(STORE).deadline(DEADLINE)).await
    }

    /// Like [`Self::overview`], but fails if the cluster has no store.
    pub async fn store(&self) -> Result<Overview, Error> {
        let overview = self.overview().await?;
        overview.ok_or_else(|| refused("this cluster has no backup store: see `barque backup enable --help`"))
    }

    /// Returns the records of all claims that have had this name. With `--from`, their backups are those of the other
    /// cluster, and their restores those of this one.
    pub async fn records(&self, claim: &ClaimName) -> Result<Vec<Record>, Error> {
        let Some(backups) = &self.foreign else { return self.local_records(claim).await };
        // A cluster needs no store of its own to restore from that of another.
        let has_store = self.overview().await?.is_some();
        let local = if has_store { self.local_records(claim).await? } else { Vec::new() };
        Ok(foreign::merge_records(backups, claim, local))
    }

    /// Returns this cluster's own records for the name of a claim, even with `--from`.
    async fn local_records(&self, claim: &ClaimName) -> Result<Vec<Record>, Error> {
        self.send(Self::call(&Request::Records(Some(claim.clone())))).await
    }

    /// Describes an operation that reads a repository through a master.
    pub fn repository_read(&self, repository: RepositoryRef, operation: Operation) -> RepositoryRead {
        let foreign_store = self.foreign.as_ref().map(|backups| backups.recovery.store.clone());
        RepositoryRead { client: self.client.clone(), foreign_store, repository, operation }
    }

    /// With `--from`, redirects a request that reads backups to the other cluster's store. Other requests, such as
    /// that for the records, stay with this cluster's.
    fn for_chosen_store(&self, request: Request) -> Request {
        match &self.foreign {
            Some(backups) => foreign::wrap_request(backups, request),
            None => request,
        }
    }

    /// Sends a call, and gives up early if the cluster has no quorum.
    async fn send<T: DeserializeOwned>(&self, call: Call) -> Result<T, Error> {
        let exchange = async { self.client.json(call).await.map_err(request_error) };
        decode_answer(quorum::guard(&self.client, exchange).await?)
    }
}

pub fn decode_answer<T: DeserializeOwned>(answer: serde_json::Value) -> Result<T, Error> {
    serde_json::from_value(answer).map_err(|_| refused("failed to decode the master's answer: use its release"))
}

/// Returns the newest backup up to the time `at`, with its record. `records` are those of all claims that have had the
/// name `claim`. Fails with advice if there is no such backup.
pub fn newest_backup<'a>(
    records: &'a [Record],
    claim: &ClaimName,
    at: Option<Timestamp>,
) -> Result<(&'a Record, &'a Backup), Error> {
    let now = base::clock::now();
    // A clock that was ahead may have dated the last backup of a deleted claim in the future. That backup would then
    // win over every backup of the claim that has the name now. So a misdated backup ranks below all others.
    let is_misdated = |record: &Record, backup: &Backup| {
        at.is_none() && record.deleted.is_some() && objects::time::is_ahead(backup.time, now)
    };
    // Each record contributes its newest backup up to `at`.
    let candidates = records.iter().filter_map(|record| Some((record, record.backup_at(at)?)));
    let newest = candidates.max_by_key(|(record, backup)| {
        let is_plausible = !is_misdated(record, backup);
        (is_plausible, backup.time)
    });
    newest.ok_or_else(|| no_backup_error(records, claim))
}

fn no_backup_error(records: &[Record], claim: &ClaimName) -> Error {
    let ClaimName { namespace, name } = claim;
    let oldest = records.iter().flat_map(|record| &record.backups).map(|backup| backup.time).min();
    refused(match oldest {
        Some(oldest) => format!("claim {namespace}/{name} has no backup as old as --at: the oldest is of {oldest:.0}"),
        None => format!("claim {namespace}/{name} has no backup: check its name and -n with `barque backup list`"),
    })
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn future_backup_of_a_deleted_claim_does_not_hide_that_of_the_live_claim() {
        let now = base::clock::now();
        let hour = |hours| now + SignedDuration::from_hours(hours);
        let record = |hours, deleted| Record {
            backups: vec![Backup { time: hour(hours), ..Backup::default() }],
            deleted,
            ..Record::default()
        };
        let claim = ClaimName { namespace: "default".into(), name: "data".into() };
        // All times are in hours from now.
        for (case, of_deleted, of_live, at, expected) in [
            ("a deleted claim's future backup loses", 100, -1, None, -1),
            ("--at can still choose it", 100, -1, Some(100), 100),
            ("a live claim's future backup wins", -2, 100, None, 100),
            ("of past backups the newest wins", -1, -2, None, -1),
        ] {
            let records = [record(of_deleted, Some(now)), record(of_live, None)];
            let (_, backup) = newest_backup(&records, &claim, at.map(hour)).unwrap();
            assert_eq!(backup.time, hour(expected), "{case}");
        }
        assert!(newest_backup(&[record(100, Some(now))], &claim, None).is_ok());
    }
}
