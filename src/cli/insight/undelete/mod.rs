//! `barque undelete`: asks a master how to undo a deletion, and creates the objects with the user's own permissions.

mod cluster;
mod restorer;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use base::Backoff;
use base::percent::encode;
use client::Client;
use explain::ObjectRef;
use explain::text::{counted, paragraph, printable};
use explain::undelete::{Loss, PATH, Request, Restoration, Step};
use serde::Serialize;

pub use self::cluster::adapt;
pub use self::restorer::Restorer;
use self::restorer::path_of;
use crate::Error;
use crate::admin::quorum;
use crate::args::Output;
use crate::insight::args::UndeleteArgs;
use crate::insight::request;

/// How long the deletion of claims and volumes is awaited: more than the default grace period of their pods.
const DELETION_DEADLINE: Duration = Duration::from_secs(45);

/// The stable form of `barque undelete -o json`. It has no manifests, which would show Secrets.
#[derive(Serialize)]
struct Report {
    lost: Vec<String>,
    notes: Vec<String>,
    objects: Vec<Restored>,
}

/// The result for one object.
#[derive(Serialize)]
pub struct Restored {
    pub object: ObjectRef,
    /// `planned`, `restored`, `exists` or `failed`.
    pub result: &'static str,
    pub error: Option<String>,
    /// How it differs from what it was.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl Restored {
    fn new(step: &Step, result: &'static str) -> Self {
        Self { object: step.object.clone(), result, error: None, notes: Vec::new() }
    }

    fn failed(step: &Step, error: &str) -> Self {
        Self { error: Some(printable(error)), ..Self::new(step, "failed") }
    }

    /// The object's line, with its error and its notes.
    pub fn render(&self) -> String {
        let details: String = self.error.iter().chain(&self.notes).map(|text| paragraph("          ", text)).collect();
        format!("{}\n{details}", printable(&format!("{:<9} {}", self.result, self.object)))
    }
}

/// Creates a deleted object again, with what was deleted with it.
pub async fn run(args: UndeleteArgs) -> Result<(), Error> {
    let (client, usual) = request::connect(args.cluster.kubeconfig)?;
    let namespace = args.namespace.or(usual);
    let request = Request { object: args.object, namespace, revision: args.revision, volumes: args.volume };
    let mut restoration = ask(&client, &request).await?;
    let is_pending = |restoration: &Restoration| restoration.losses.iter().any(|loss| loss.pending);
    if !args.dry_run && is_pending(&restoration) {
        eprintln!("Waiting until the deletion of its claims and volumes has finished...");
        let (start, mut backoff) =
            (Instant::now(), Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2)));
        while is_pending(&restoration) && start.elapsed() < DELETION_DEADLINE {
            backoff.wait().await;
            restoration = ask(&client, &request).await?;
        }
    }
    let print = |text: String| {
        if args.cluster.output == Output::Text {
            request::show(Output::Text, &(), || text);
        }
    };
    let lost: Vec<String> = restoration.losses.iter().map(|loss| loss.text.clone()).collect();
    if !lost.is_empty() {
        print(format!("Cannot be restored\n{}\n", lost.iter().map(|text| paragraph("  - ", text)).collect::<String>()));
    }
    let is_refused = !args.dry_run && !args.without_data && restoration.loses_data();
    let progress = |restored: &Restored| print(restored.render());
    let objects = if args.dry_run {
        restoration.steps.iter().map(|step| Restored::new(step, "planned")).inspect(progress).collect()
    } else if is_refused {
        Vec::new()
    } else {
        let mut restorer = Restorer::new(&client, &restoration);
        restorer.create_all(progress).await;
        restorer.await_webhooks(progress).await;
        restorer.results
    };
    // Masters up to release 0.4.0 do not say which losses are failures.
    let is_incomplete = restoration.steps.is_empty() || restoration.losses.iter().any(|loss| loss.failure);
    let report = Report { lost, notes: restoration.notes, objects };
    request::show(args.cluster.output, &report, || report.notes.iter().map(|note| paragraph("", note)).collect());
    if is_refused {
        let message = "nothing was restored: remove the causes above, or pass --without-data to accept empty volumes";
        return Err(Error::Insight(message.to_owned()));
    }
    match report.objects.iter().filter(|restored| restored.error.is_some()).count() {
        0 if is_incomplete && !args.dry_run => Err(Error::Insight(
            "failed to restore all that was deleted: see the causes above. If the cluster has a backup store, `barque \
             restore namespace/NAME` creates what is missing"
                .to_owned(),
        )),
        0 => Ok(()),
        failed => Err(Error::Insight(format!(
            "failed to restore {}: remove the cause, and undelete them or their namespace again",
            counted(failed, "object")
        ))),
    }
}

/// How to undo a deletion. Changes nothing.
pub async fn ask(client: &Client, request: &Request) -> Result<Restoration, Error> {
    let mut restoration: Restoration = quorum::guard(client, request::ask(client, PATH, request)).await?;
    if restoration.revision.is_none() {
        if request.revision.is_some() || !request.volumes.is_empty() {
            return Err(Error::Insight(request::TOO_OLD.to_owned()));
        }
        let omitted = omitted_claim(client, &restoration.steps).await?;
        restoration.losses.extend(omitted);
    }
    Box::pin(adapt(client, &mut restoration)).await?;
    Ok(restoration)
}

/// A master of release 0.3.0 omits claims that were deleted separately, which their StatefulSet would replace by empty ones.
async fn omitted_claim(client: &Client, steps: &[Step]) -> Result<Option<Loss>, Error> {
    let restored: HashSet<String> = steps.iter().map(path_of).collect();
    for step in steps {
        let namespace = &step.object.namespace;
        for name in step.generated_claims() {
            let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{}", encode(&name));
            if restored.contains(&path) {
                continue;
            }
            match client.get(&path).await {
                Ok(claim) if claim["metadata"]["deletionTimestamp"].is_null() => {}
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {
                    let text = format!(
                        "PersistentVolumeClaim {namespace}/{name} would be empty: undelete it first, or upgrade all masters."
                    );
                    return Ok(Some(Loss { text: printable(&text), data: true, pending: false, failure: false }));
                }
            }
        }
    }
    Ok(None)
}

/// Carries out a restoration, also one that loses data. `progress` gets each result as soon as it is known.
pub async fn perform(client: &Client, restoration: &Restoration, progress: impl Fn(&Restored)) -> Vec<Restored> {
    let mut restorer = Restorer::new(client, restoration);
    restorer.create_all(progress).await;
    restorer.results
}
