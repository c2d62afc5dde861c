//! `barque undelete`: asks a master how to undo a deletion, and creates the objects with the user's own permissions.
//!
//! The master's answer is a [`Restoration`]: a list of manifests, and of what cannot come back. `cluster.rs` fits it to the
//! present cluster, and `restorer.rs` carries it out. `barque restore` and the dashboard use both too.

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

/// How long the command waits for the deletion of claims and volumes. That is more than the default grace period of their pods.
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
    pub result: Outcome,
    pub error: Option<String>,
    /// Sentences about how the object differs from what it was.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The object would be created, but this is a dry run.
    Planned,
    Restored,
    /// An object of this name exists, and was left as it is.
    Exists,
    Failed,
}

impl Outcome {
    fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Restored => "restored",
            Self::Exists => "exists",
            Self::Failed => "failed",
        }
    }
}

impl Restored {
    fn new(step: &Step, result: Outcome) -> Self {
        Self { object: step.object.clone(), result, error: None, notes: Vec::new() }
    }

    fn failed(step: &Step, error: &str) -> Self {
        Self { error: Some(printable(error)), ..Self::new(step, Outcome::Failed) }
    }

    /// Formats a line for the object, followed by its error and its notes.
    pub fn render(&self) -> String {
        let line = printable(&format!("{:<9} {}", self.result.as_str(), self.object));
        let details: String = self.error.iter().chain(&self.notes).map(|text| paragraph("          ", text)).collect();
        format!("{line}\n{details}")
    }
}

/// Creates a deleted object again, with the objects that were deleted with it.
pub async fn run(args: UndeleteArgs) -> Result<(), Error> {
    let output = args.cluster.output;
    let (client, default_namespace) = request::connect(args.cluster.kubeconfig)?;
    let namespace = args.namespace.or(default_namespace);
    let request = Request { object: args.object, namespace, revision: args.revision, volumes: args.volume };
    let mut restoration = ask(&client, &request).await?;
    if !args.dry_run && awaits_deletion(&restoration) {
        restoration = ask_until_deleted(&client, &request).await?;
    }

    let lost: Vec<String> = restoration.losses.iter().map(|loss| loss.text.clone()).collect();
    if !lost.is_empty() {
        let list: String = lost.iter().map(|text| paragraph("  - ", text)).collect();
        print_if_text(output, format!("Cannot be restored\n{list}\n"));
    }

    let is_refused = !args.dry_run && !args.without_data && restoration.loses_data();
    let print_progress = |restored: &Restored| print_if_text(output, restored.render());
    let objects = if args.dry_run {
        restoration.steps.iter().map(|step| Restored::new(step, Outcome::Planned)).inspect(print_progress).collect()
    } else if is_refused {
        Vec::new()
    } else {
        let mut restorer = Restorer::new(&client, &restoration);
        restorer.create_all(print_progress).await;
        restorer.await_webhooks(print_progress).await;
        restorer.results
    };

    let report = Report { lost, notes: restoration.notes.clone(), objects };
    request::show(output, &report, || report.notes.iter().map(|note| paragraph("", note)).collect());
    if args.dry_run {
        return Ok(());
    }
    if is_refused {
        let message = "nothing was restored: remove the causes above, or pass --without-data to accept empty volumes";
        return Err(Error::Insight(message.to_owned()));
    }
    require_complete(&restoration, &report.objects)
}

/// Prints progress, which `-o json` leaves to the final report.
fn print_if_text(output: Output, text: String) {
    if output == Output::Text {
        request::show(Output::Text, &(), || text);
    }
}

/// Whether a claim's data can come back only after a deletion that is still in progress.
fn awaits_deletion(restoration: &Restoration) -> bool {
    restoration.losses.iter().any(|loss| loss.pending)
}

/// Asks again until no deletion is in progress, or [`DELETION_DEADLINE`] has passed. Returns the last answer.
async fn ask_until_deleted(client: &Client, request: &Request) -> Result<Restoration, Error> {
    eprintln!("Waiting until the deletion of its claims and volumes has finished...");
    let start = Instant::now();
    let mut backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
    loop {
        backoff.wait().await;
        let restoration = ask(client, request).await?;
        if !awaits_deletion(&restoration) || start.elapsed() >= DELETION_DEADLINE {
            return Ok(restoration);
        }
    }
}

/// Fails if an object could not be created, or if the plan lacked one that should have come back.
fn require_complete(restoration: &Restoration, results: &[Restored]) -> Result<(), Error> {
    let failed = results.iter().filter(|restored| restored.error.is_some()).count();
    if failed > 0 {
        return Err(Error::Insight(format!(
            "failed to restore {}: remove the cause, and undelete them or their namespace again",
            counted(failed, "object")
        )));
    }
    // Masters up to release 0.4.0 do not say which losses are failures. Then only an empty plan shows one.
    if restoration.steps.is_empty() || restoration.losses.iter().any(|loss| loss.failure) {
        return Err(Error::Insight(
            "failed to restore all that was deleted: see the causes above. If the cluster has a backup store, `barque \
             restore namespace/NAME` creates what is missing"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Returns the plan for undoing a deletion, fitted to the present cluster. Changes nothing.
pub async fn ask(client: &Client, request: &Request) -> Result<Restoration, Error> {
    let mut restoration: Restoration = quorum::guard(client, request::ask(client, PATH, request)).await?;
    let is_from_release_0_3 = restoration.revision.is_none();
    if is_from_release_0_3 {
        // Such a master has ignored these flags.
        if request.revision.is_some() || !request.volumes.is_empty() {
            return Err(Error::Insight(request::TOO_OLD.to_owned()));
        }
        let omitted = first_omitted_claim(client, &restoration.steps).await?;
        restoration.losses.extend(omitted);
    }
    Box::pin(adapt(client, &mut restoration)).await?;
    Ok(restoration)
}

/// Returns a loss if a restored StatefulSet needs a claim that neither exists nor comes back, and would create an empty one. A
/// master of release 0.3.0 omits claims that were deleted separately.
async fn first_omitted_claim(client: &Client, steps: &[Step]) -> Result<Option<Loss>, Error> {
    let restored_paths: HashSet<String> = steps.iter().map(path_of).collect();
    for step in steps {
        let namespace = &step.object.namespace;
        for name in step.generated_claims() {
            let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{}", encode(&name));
            if restored_paths.contains(&path) || exists_and_stays(client, &path).await? {
                continue;
            }
            let text = format!(
                "PersistentVolumeClaim {namespace}/{name} would be empty: undelete it first, or upgrade all masters."
            );
            return Ok(Some(Loss { text: printable(&text), data: true, pending: false, failure: false }));
        }
    }
    Ok(None)
}

/// Whether the object at a path exists, and is not being deleted.
async fn exists_and_stays(client: &Client, path: &str) -> Result<bool, client::Error> {
    match client.get(path).await {
        Ok(object) => Ok(object["metadata"]["deletionTimestamp"].is_null()),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Carries out a plan, even one that loses data. `progress` gets each result as soon as it is known.
pub async fn perform(client: &Client, restoration: &Restoration, progress: impl Fn(&Restored)) -> Vec<Restored> {
    let mut restorer = Restorer::new(client, restoration);
    restorer.create_all(progress).await;
    restorer.results
}
