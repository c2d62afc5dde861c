//! Helm's hooks. They are created one at a time, and Helm waits for each Job and pod, which succeeds here if it can start.

use explain::ObjectRef;
use explain::summaries::{self, Workload};
use objects::{Key, Kind, Status, conditions};
use plan_model::Action;
use registry::Draft;
use serde_json::json;
use state::{Stored, Term};

use super::manifests::{CRD, Manifest};
use super::release::HOOK;
use super::writer::{Outcome, Writer, unknown_kind};

const BEFORE_CREATION: &str = "before-hook-creation";

fn lists(text: &str, word: &str) -> bool {
    text.split(',').any(|one| one.trim().eq_ignore_ascii_case(word))
}

/// Helm never deletes a CRD.
fn has_delete_policy(hook: &Manifest, policy: &str) -> bool {
    !hook.is(CRD) && lists(hook.annotation("helm.sh/hook-delete-policy").unwrap_or(BEFORE_CREATION), policy)
}

/// The hooks of a phase by weight and name. `helm template` has sorted them by kind.
fn of_phase<'a>(hooks: &'a [Manifest], phase: &str) -> Vec<&'a Manifest> {
    let mut due: Vec<&Manifest> =
        hooks.iter().filter(|one| one.annotation(HOOK).is_some_and(|all| lists(all, phase))).collect();
    let weight = |hook: &Manifest| hook.annotation("helm.sh/hook-weight").and_then(|it| it.parse::<i64>().ok());
    due.sort_by_key(|&hook| (weight(hook).unwrap_or(0), hook.text("/metadata/name")));
    due
}

/// Runs the hooks of a phase, such as `pre-install`, until one fails.
pub(super) async fn run(writer: &mut Writer<'_, '_>, hooks: &[Manifest], phase: &str) -> Result<(), Status> {
    let (due, mut temporary) = (of_phase(hooks, phase), Vec::new());
    for &hook in &due {
        if writer.has_failed() {
            return Ok(());
        }
        let kind = hook.kind(&writer.world.custom_kinds());
        let mut name = hook.name(kind.as_deref(), &writer.namespace);
        let outcome = match &kind {
            Some(kind) => Box::pin(create(writer, kind, &mut name, hook)).await,
            None if writer.stand_ins.note_kind(writer.world, writer.plan, &name) => {
                Ok((Action::Create, Vec::new(), Vec::new()))
            }
            None => Err(unknown_kind(hook, "")),
        };
        let runs = outcome.is_ok() && matches!(&*name.resource, "jobs.batch" | "pods");
        writer.record(hook, name.clone(), outcome).await?;
        let known = writer.plan.dependencies.len();
        if runs && !Box::pin(complete(writer, &name.key())).await? {
            writer.plan.obstacles.push(format!("Helm gives up at {name}, a {phase} hook that cannot complete."));
            return Ok(());
        }
        if phase.starts_with("post-")
            && writer.plan.dependencies[known..].iter().any(|one| one.creator.as_ref() == Some(&name))
        {
            writer
                .plan
                .notes
                .push(format!("Do not use --wait: with it, Helm runs {name} only once all pods are ready."));
        }
        temporary.extend(kind.filter(|_| has_delete_policy(hook, "hook-succeeded")).map(|kind| (kind, name)));
    }
    if due.is_empty() || writer.has_failed() {
        return Ok(());
    }
    for (kind, name) in temporary.iter().rev() {
        if let Err(status) = writer.delete(kind, name).await {
            writer.plan.obstacles.push(format!("Helm cannot delete its hook {name}: {}", status.message));
        }
    }
    writer.settle().await
}

async fn create(writer: &mut Writer<'_, '_>, kind: &Kind, name: &mut ObjectRef, hook: &Manifest) -> Outcome {
    if has_delete_policy(hook, BEFORE_CREATION) {
        if hook.text("/metadata/name").is_empty() {
            return Err(Status::bad_request(format!("{BEFORE_CREATION} cannot use generateName: give it a name")));
        }
        writer.delete(kind, name).await?;
        // A pod or a claim is not gone at once.
        if writer.world.state().get(&name.key()).is_some() {
            writer.settle().await?;
        }
    }
    // Without server-side apply, Helm only tries to create a hook.
    let live = if writer.is_server_side { writer.get(kind, name).await? } else { None };
    let exists = live.is_some();
    writer.write(kind, name, live, hook.value.clone()).await.map_err(|mut status| {
        if exists || status.code == 409 {
            status.message.insert_str(0, &format!("the hook exists, as its delete policy lacks {BEFORE_CREATION}: "));
        }
        status
    })
}

/// Lets the pods of a hook run and succeed. Returns whether it is then complete.
async fn complete(writer: &mut Writer<'_, '_>, key: &Key) -> Result<bool, Status> {
    loop {
        writer.settle().await?;
        let state = writer.world.state();
        // A Job's time to live can be zero.
        let Some(hook) = state.get(key).filter(|hook| !is_complete(hook)) else { return Ok(true) };
        let pods = state.find_all(Term::Owner(&hook.meta().uid)).chain([hook]);
        let running: Vec<_> = pods.filter(|pod| pod.meta().field("status.phase") == "Running").collect();
        let Some(first) = running.first().filter(|_| !writer.world.is_over()) else { return Ok(false) };
        writer.stand_ins.remember_hook(&state, first);
        for pod in running {
            let mut draft = Draft::new();
            let edited = draft.edit_pod_status(pod, |status| {
                status["phase"] = json!("Succeeded");
                conditions::set(status, json!({"type": "Ready", "status": "False"}), base::clock::now());
            });
            edited.map_err(Status::internal)?;
            writer.world.commit(draft).await?;
        }
    }
}

fn is_complete(hook: &Stored) -> bool {
    match hook.key.resource.as_str() {
        "pods" => hook.meta().field("status.phase") == "Succeeded",
        _ => summaries::of::<Workload>(hook).ending().is_some_and(|ending| ending.r#type == "Complete"),
    }
}
