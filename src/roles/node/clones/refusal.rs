//! The end of an agent whose node runs on another machine.

use std::time::Duration;

use client::{Call, Client};
use futures::future::join_all;
use http::Method;
use objects::node_claims::{Location, REFUSED_CLONE};
use runtime::Runtime;
use serde_json::json;
use tracing::warn;

use super::records::{Start, refusal_path};
use crate::join::Record;
use crate::{Error, Settings};

const REPORT_DEADLINE: Duration = Duration::from_secs(3);
/// The grace period of containers. Short, because each of them runs twice.
const GRACE: Duration = Duration::from_secs(2);

/// Fails if the data directory shows that this machine is a clone. Needs no master.
///
/// # Errors
/// [`Error::Cloned`].
pub(crate) fn check_not_refused(settings: &Settings, node: &str) -> Result<(), Error> {
    let path = refusal_path(&settings.dir);
    if path.exists() {
        return Err(refused(settings, node, configuration::read(&path)?));
    }
    if let Some(last) = Start::last(&settings.dir)
        && Start::current(settings).is_renamed_copy_of(&last, node)
    {
        return Err(cloned(settings, node, last.location, format!("set `name` to {node}")));
    }
    if settings.is_name_configured && settings.name != node {
        warn!(node, configured = settings.name, "ignoring the configured name: a node keeps the name of its join");
    }
    Ok(())
}

/// Saves that the `original` has refused this machine, so that it does not take the node when the original is next down.
pub(super) fn record(settings: &Settings, node: &str, original: Location) -> Error {
    if let Err(error) = configuration::write(&refusal_path(&settings.dir), &original) {
        warn!(%error, "failed to save that this machine is a clone");
    }
    refused(settings, node, original)
}

fn refused(settings: &Settings, node: &str, original: Location) -> Error {
    cloned(settings, node, original, format!("delete {}", refusal_path(&settings.dir).display()))
}

fn cloned(settings: &Settings, node: &str, original: Location, takeover: String) -> Error {
    Error::Cloned { name: node.to_owned(), original: Box::new(original), dir: settings.dir.clone(), takeover }
}

/// Stops the pods and the router on a clone, and reports it for `barque status`. Deletes no data.
pub(crate) async fn withdraw(
    settings: &Settings,
    record: &Record,
    original: &Location,
    runtime: &dyn Runtime,
    client: &Client,
) {
    let own = Start::current(settings).location;
    // Containers and router are named after the node. A copy in another directory of the machine sees the original's.
    let may_share_the_machine = own.hardware == original.hardware && own.dir != original.dir;
    if (runtime.is_simulated() || !may_share_the_machine)
        && let Err(error) = stop_pods(runtime).await
    {
        warn!(%error, "failed to stop the pods of this clone: run `barque leave`");
    }
    if !runtime.is_simulated()
        && !may_share_the_machine
        && let Err(error) = agent::remove_router(&record.cluster, &record.name).await
    {
        warn!(%error, "failed to remove the router of this clone: run `barque leave`");
    }
    let patch = json!({"metadata": {"annotations": {REFUSED_CLONE: own.address}}});
    let call = Call::new(Method::PATCH, format!("/api/v1/nodes/{}", record.name))
        .body("application/merge-patch+json", patch.to_string())
        .deadline(REPORT_DEADLINE)
        .repeatable();
    if let Err(error) = client.json(call).await {
        warn!(%error, "failed to report this clone to the cluster");
    }
}

async fn stop_pods(runtime: &dyn Runtime) -> Result<(), runtime::Error> {
    // The second pass finds the containers whose start was in progress.
    for _ in 0..2 {
        let listing = runtime.list().await?;
        let stops = listing.containers.iter().map(|container| runtime.stop_container(&container.id, GRACE));
        join_all(stops).await.into_iter().collect::<Result<(), _>>()?;
        let stops = listing.sandboxes.iter().map(|sandbox| runtime.stop_sandbox(&sandbox.id, GRACE));
        join_all(stops).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}
