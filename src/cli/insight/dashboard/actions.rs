//! Performs the dashboard's actions, by the calls that kubectl makes.

use std::time::Duration;

use base::percent::encode;
use client::{Client, PatchKind};
use dashboard::{Action, Operation, Target};
use explain::undelete::{Request, Restoration};
use serde_json::json;

use crate::Error;
use crate::admin::drain;
use crate::insight::undelete;
use crate::progress::Progress;

/// How long a drain retries evictions that budgets refuse. It then reports the pods that are left.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The path of the target's collection, or of another one of its group and namespace.
fn collection(Target { group, version, namespace, .. }: &Target, plural: &str) -> String {
    let root = if group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", encode(group)) };
    let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{}", encode(namespace)) };
    format!("{root}/{}{scope}/{}", encode(version), encode(plural))
}

/// What an undelete would restore. It is refused if data would be lost: only the command can accept that.
pub async fn restoration(client: &Client, Action { target, revision, .. }: &Action) -> Result<Restoration, Error> {
    let request = Request {
        // The dot keeps a core kind apart from a custom one of the same name.
        object: format!("{}.{}/{}", target.plural, target.group, target.name),
        namespace: Some(target.namespace.clone()).filter(|namespace| !namespace.is_empty()),
        revision: *revision,
        ..Request::default()
    };
    let restoration = undelete::ask(client, &request).await?;
    let refusal = if restoration.losses.iter().any(|loss| loss.pending) {
        "Its claims or volumes are still being deleted. Try again in a moment."
    } else if restoration.loses_data() {
        "It would come back without its data. Use “barque undelete” to choose a volume, or to accept that."
    } else if restoration.steps.is_empty() {
        "Nothing can be restored."
    } else {
        return Ok(restoration);
    };
    let losses: String = restoration.losses.iter().map(|loss| format!("\n\n{}", loss.text)).collect();
    Err(Error::Insight(format!("{refusal}{losses}")))
}

async fn restore(client: &Client, action: &Action) -> Result<(), Error> {
    let restoration = restoration(client, action).await?;
    let results = undelete::perform(client, &restoration, |_| ()).await;
    let failures: String =
        results.iter().filter_map(|one| Some(format!("\n{}: {}", one.object, one.error.as_ref()?))).collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(Error::Insight(format!("failed to restore these; remove the cause, and run “barque undelete”:{failures}")))
}

pub async fn perform(client: &Client, action: &Action) -> Result<(), Error> {
    let Action { operation, target, replicas, .. } = action;
    if target.name.is_empty() || matches!(operation, Operation::Rollback) && target.namespace.is_empty() {
        return Err(Error::Usage("the action names no object".to_owned()));
    }
    let mut path = format!("{}/{}", collection(target, &target.plural), encode(&target.name));
    let (kind, patch) = match operation {
        Operation::Delete => {
            let options = json!({"preconditions": {"uid": target.uid}, "propagationPolicy": "Background"});
            return Ok(client.delete(&path, Some(&options)).await.map(drop)?);
        }
        Operation::Undelete => return Box::pin(restore(client, action)).await,
        Operation::Drain => {
            return drain::run(client, &encode(&target.name), DRAIN_TIMEOUT, false, &mut Progress::new()).await;
        }
        Operation::Scale => {
            let replicas = replicas.ok_or_else(|| Error::Usage("the number of replicas is missing".to_owned()))?;
            path += "/scale";
            (PatchKind::Merge, json!({"spec": {"replicas": replicas}}))
        }
        Operation::Restart => {
            let annotations = json!({"kubectl.kubernetes.io/restartedAt": objects::time::format(base::clock::now())});
            (PatchKind::Merge, json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}))
        }
        Operation::Rollback => {
            let plural = if target.plural == "deployments" { "replicasets" } else { "controllerrevisions" };
            let workload = client.get(&path).await?;
            let labels = workload["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
            let labels: Vec<String> =
                labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or(""))).collect();
            let list = format!("{}?labelSelector={}", collection(target, plural), encode(&labels.join(",")));
            let list = client.list(&list).await?;
            let revisions = list["items"].as_array().map_or(&[][..], Vec::as_slice);
            let patch = dashboard::rollback_patch(&target.uid, &workload["metadata"]["annotations"], revisions);
            let patch = patch.ok_or_else(|| Error::Usage("it has no earlier revision".to_owned()))?;
            (if patch.is_array() { PatchKind::Json } else { PatchKind::Strategic }, patch)
        }
        Operation::Cordon => (PatchKind::Merge, json!({"spec": {"unschedulable": true}})),
        Operation::Uncordon => (PatchKind::Merge, json!({"spec": {"unschedulable": null}})),
    };
    Ok(client.patch(&format!("{path}?fieldManager=barque-dashboard"), kind, &patch).await.map(drop)?)
}
