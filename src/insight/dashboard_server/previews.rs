//! What a drain or an undelete would do, as `barque plan --drain` and `barque undelete --dry-run` say it.

use std::collections::BTreeMap;

use dashboard::{Action, Operation, Preview};
use explain::ObjectRef;
use explain::text::{counted, names};
use explain::undelete::Restoration;
use plan_model::{DrainedWorkload, Effect, Plan};

use crate::user::User;
use crate::{Error, actions};

/// Changes nothing. After an error the action is not offered.
pub async fn of(user: &User, action: &Action) -> Result<Preview, Error> {
    match action.operation {
        Operation::Drain => {
            let request = plan_model::Request::Drain { node: action.target.name.clone() };
            // A node may have to be emptied even while no master can simulate that.
            let unplanned = |error: Error| Preview {
                summary: format!("Failed to plan the drain: {error}"),
                consent: Some("Drain without a plan"),
                ..Preview::default()
            };
            let plan = user.commands.plan(&user.client, &request).await;
            Ok(plan.map_or_else(unplanned, of_drain))
        }
        Operation::Undelete => Ok(undelete(actions::restoration(user, action).await?)),
        _ => Err(Error::Request("only drain and undelete have a preview".to_owned())),
    }
}

/// The plan of a drain, with a row for each workload. The user has to agree if a workload will be down.
fn of_drain(plan: Plan<String>) -> Preview {
    let drain = plan.drain.clone();
    let preview = of_plan(plan, "Drain despite these problems");
    // Masters up to release 0.4.0 only say which pods start and stop.
    let Some(drain) = drain else { return Preview { warnings: vec![plan_model::NO_MOVES.to_owned()], ..preview } };

    let row = |one: &DrainedWorkload| [one.workload.to_string(), one.heading(&drain.node), one.reason.clone()];
    let has_outage = drain.workloads.iter().any(|one| matches!(one.effect, Effect::Down | Effect::Fails));
    Preview {
        titles: ["Workload", "Effect", "Reason"],
        rows: drain.workloads.iter().map(row).collect(),
        warnings: drain.warnings,
        consent: preview.consent.or(has_outage.then_some("Drain despite the outage")),
        ..preview
    }
}

/// The verdict of a plan, and the pods that it moves. The user has to agree to `consent` if the plan has problems.
pub fn of_plan(plan: Plan<String>, consent: &'static str) -> Preview {
    let mut moves = BTreeMap::<Option<&ObjectRef>, (usize, Vec<String>)>::new();
    for change in &plan.nodes {
        for group in &change.pods {
            let (stops, starts) = moves.entry(group.owner.as_ref()).or_default();
            *stops += group.stop;
            starts.extend((group.start > 0).then(|| format!("{} on {}", group.start, change.node)));
        }
    }
    let rows = moves.into_iter().map(|(owner, (stops, starts))| {
        let owner = owner.map_or_else(|| "Pods that you may not read".to_owned(), ObjectRef::to_string);
        [owner, counted(stops, "pod"), if starts.is_empty() { "none".to_owned() } else { names(&starts) }]
    });
    let shortfalls = plan.shortfalls.iter().map(|one| match one.workload.kind.as_str() {
        "Pod" => format!("{} would not be replaced.", one.workload),
        _ => format!("{} would have {} of {} ready.", one.workload, one.ready, counted(one.wanted, "pod")),
    });
    // The summary would repeat the first of these.
    let is_explained =
        !(plan.ok || plan.obstacles.is_empty() && plan.shortfalls.is_empty() && plan.findings.is_empty());
    Preview {
        titles: ["Workload", "Stops", "Starts"],
        rows: rows.collect(),
        problems: plan.obstacles.into_iter().chain(shortfalls).collect(),
        summary: if is_explained { "The plan has problems.".to_owned() } else { plan.summary },
        findings: plan.findings.into_iter().chain(plan.warnings).collect(),
        notes: plan.dependencies.into_iter().map(|dependency| dependency.summary).chain(plan.notes).collect(),
        consent: (!plan.ok).then_some(consent),
        ..Preview::default()
    }
}

/// Has only names: the manifests contain the values of Secrets.
fn undelete(restoration: Restoration) -> Preview {
    let exceptions = if restoration.losses.is_empty() { "" } else { " These cannot be:" };
    Preview {
        summary: format!("{} will be restored.{exceptions}", counted(restoration.steps.len(), "object")),
        problems: restoration.losses.into_iter().map(|loss| loss.text).collect(),
        titles: ["Kind", "Namespace", "Name"],
        rows: restoration
            .steps
            .into_iter()
            .map(|step| [step.object.kind, step.object.namespace, step.object.name])
            .collect(),
        notes: restoration.notes,
        ..Preview::default()
    }
}
