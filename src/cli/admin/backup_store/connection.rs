//! Requests to masters about the store.

use std::time::Duration;

use backup_model::api::{ClaimName, ForeignBackups, Request, STORE};
use backup_model::{Backup, Overview, Record};
use bucket::Relay;
use client::{Call, Client};
use explain::text::printable;
use http::Method;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::args::ClusterArgs;
use super::foreign;
use crate::Error;
use crate::admin::quorum;
use crate::insight::request;

/// A master may have to wait for the store.
const DEADLINE: Duration = Duration::from_secs(45);
/// How often a command that waits asks for progress.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Connection {
    pub client: Client,
    /// That of the kubeconfig's context.
    namespace: Option<String>,
    /// The backups of another cluster, which are offered in place of this cluster's.
    pub foreign: Option<ForeignBackups>,
}

impl Connection {
    pub fn open(args: &ClusterArgs) -> Result<Self, Error> {
        request::connect(args.kubeconfig.clone()).map(|(client, namespace)| Self { client, namespace, foreign: None })
    }

    pub fn claim(&self, namespace: Option<&str>, name: &str) -> ClaimName {
        let namespace = namespace.or(self.namespace.as_deref()).unwrap_or("default");
        ClaimName { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Every request may be repeated.
    pub fn call(request: &Request) -> Call {
        Call::new(Method::POST, STORE).json(&json!(request)).repeatable().deadline(DEADLINE)
    }

    pub async fn ask<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        self.send(Self::call(&self.directed(request))).await
    }

    /// `None` if the master is of an older release, which cannot decode the request.
    pub async fn ask_if_known<T: DeserializeOwned>(&self, request: Request) -> Result<Option<T>, Error> {
        let answer = async {
            match self.client.json(Self::call(&self.directed(request))).await {
                Err(client::Error::Api { code: 400, .. }) => Ok(None),
                answer => answer.map(Some).map_err(explain),
            }
        };
        quorum::guard(&self.client, answer).await?.map(decode).transpose()
    }

    /// `None` without a store.
    pub async fn overview(&self) -> Result<Option<Overview>, Error> {
        self.send(Call::get(STORE).deadline(DEADLINE)).await
    }

    pub async fn store(&self) -> Result<Overview, Error> {
        self.overview()
            .await?
            .ok_or_else(|| refused("this cluster has no backup store: see `barque backup enable --help`"))
    }

    pub async fn records(&self, claim: &ClaimName) -> Result<Vec<Record>, Error> {
        let request = Request::Records(Some(claim.clone()));
        let Some(backups) = &self.foreign else { return self.ask(request).await };
        let own = if self.overview().await?.is_some() { self.ask(request).await? } else { Vec::new() };
        Ok(foreign::merge_records(backups, claim, own))
    }

    /// The files of the claims' repositories.
    pub fn files(&self) -> Relay {
        match &self.foreign {
            Some(backups) => Relay::to_foreign_store(self.client.clone(), &backups.recovery.store),
            None => Relay::new(self.client.clone(), "", None),
        }
    }

    fn directed(&self, request: Request) -> Request {
        match &self.foreign {
            Some(backups) => foreign::direct(backups, request),
            None => request,
        }
    }

    async fn send<T: DeserializeOwned>(&self, call: Call) -> Result<T, Error> {
        let answer = quorum::guard(&self.client, async { self.client.json(call).await.map_err(explain) }).await?;
        decode(answer)
    }
}

fn decode<T: DeserializeOwned>(answer: serde_json::Value) -> Result<T, Error> {
    serde_json::from_value(answer).map_err(|_| refused("failed to decode the master's answer: use its release"))
}

pub fn explain(error: client::Error) -> Error {
    match error {
        client::Error::Api { code: 404, .. } => refused(request::TOO_OLD),
        client::Error::Api { code: 400 | 409 | 424, message, .. } => refused(message),
        other => other.into(),
    }
}

pub fn refused(message: impl AsRef<str>) -> Error {
    Error::Backup(printable(message.as_ref()))
}

/// The newest backup as of `at` among the records of a claim's name.
pub fn newest<'a>(
    records: &'a [Record],
    claim: &ClaimName,
    at: Option<Timestamp>,
) -> Result<(&'a Record, &'a Backup), Error> {
    let found = records.iter().filter_map(|record| Some((record, record.backup_at(at)?)));
    let now = base::clock::now();
    // A deleted claim gets no further backup, so one from a clock that was ahead would hide those of its successors.
    let is_misdated = |record: &Record, backup: &Backup| {
        at.is_none() && record.deleted.is_some() && objects::time::is_ahead(backup.time, now)
    };
    found.max_by_key(|(record, backup)| (!is_misdated(record, backup), backup.time)).ok_or_else(|| {
        let ClaimName { namespace, name } = claim;
        refused(match records.iter().flat_map(|record| &record.backups).map(|backup| backup.time).min() {
            Some(oldest) => {
                format!("claim {namespace}/{name} has no backup as old as --at: the oldest is of {oldest:.0}")
            }
            None => format!("claim {namespace}/{name} has no backup: check its name and -n with `barque backup list`"),
        })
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
        for (of_deleted, of_live, at, expected) in
            [(100, -1, None, -1), (100, -1, Some(100), 100), (-2, 100, None, 100), (-1, -2, None, -1)]
        {
            let records = [record(of_deleted, Some(now)), record(of_live, None)];
            let (_, backup) = newest(&records, &claim, at.map(hour)).unwrap();
            assert_eq!(backup.time, hour(expected), "{of_deleted} {of_live} {at:?}");
        }
        assert!(newest(&[record(100, Some(now))], &claim, None).is_ok());
    }
}
