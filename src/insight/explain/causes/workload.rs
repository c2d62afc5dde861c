//! Workloads that lack pods, are paused or suspended, or have given up.

use jiff::Timestamp;
use objects::pod_phase;
use serde::Deserialize;
use serde_json::{Value, json};
use state::{Stored, Term};

use super::diagnosis::{Diagnosis, PATIENCE_SECONDS};
use super::{admission, cron_job, full_state, job, job_hosts, quota, shutdown};
use crate::checks::{Check, Outcome};
use crate::finding::{Cause, Finding, ObjectRef};
use crate::inspector::{Inspector, Purpose};
use crate::summaries::{self, PodHealth, Workload};
use crate::text::counted;

/// The events of a controller's attempts to create a dependent.
const CREATIONS: [&str; 2] = ["FailedCreate", "SuccessfulCreate"];
/// The Job controller's longest back-off.
const BACKOFF_SECONDS_MAX: i64 = 600;

pub(super) fn diagnose<'a>(view: &Inspector<'a>, stored: &'a Stored, purpose: Purpose) -> Diagnosis<'a> {
    let (workload, name) = (summaries::of::<Workload>(stored), view.name(&stored.key));
    let mut dependents = view.dependents(stored);
    dependents.retain(|one| matches!(one.key.resource.as_str(), "pods" | "replicasets.apps" | "jobs.batch"));
    // Such pods have been replaced, but they count against a Job's limit of failures.
    dependents.retain(|one| name.kind == "Job" || !shutdown::has_ended(one));
    let own: Diagnosis<'a> = match stored.key.resource.as_str() {
        "deployments.apps" => deployment(view, &workload, &name),
        "cronjobs.batch" => {
            let finding = workload.spec.suspend.then(|| suspended(&name)).or_else(|| refused_job(view, stored, &name));
            let finding = finding.or_else(|| overdue_without_room(view, stored, &dependents));
            let finding = finding.or_else(|| cron_job::diagnose(view, stored, &dependents, purpose));
            dependents = cron_job::telling(&dependents, purpose);
            finding.into()
        }
        "jobs.batch" => match workload.ending() {
            Some(ending) if ending.r#type == "Complete" => return Diagnosis::default(),
            Some(ending) => {
                let finding = job::failed(&name, &workload, ending, !dependents.is_empty());
                // Pods that were killed for the deadline are no cause.
                dependents.retain(|_| finding.cause != Cause::Deadline);
                if dependents.is_empty() && purpose == Purpose::Object {
                    let finding = job::with_last_warning(view, stored, finding);
                    return job_hosts::with_missing_host(view, stored, finding).into();
                }
                finding.into()
            }
            None if workload.spec.parallelism == Some(0) => Cause::Suspended
                .notice(format!("{name} starts no pods: its parallelism is 0."))
                .fix("Raise it.")
                .repair(name.patch(&json!({"spec": {"parallelism": 1}})))
                .into(),
            None if workload.spec.suspend => suspended(&name).into(),
            None => missing_pods(view, stored, &workload, &dependents)
                .or(|| job_without_room(view, stored, &workload, &dependents)),
        },
        "statefulsets.apps" => Diagnosis::from(lower_ordinal(&workload, &name, &dependents))
            .or(|| name_taken(view, stored, &workload, dependents.len()).unwrap_or_default())
            .or(|| missing_pods(view, stored, &workload, &dependents)),
        _ => missing_pods(view, stored, &workload, &dependents),
    };
    let is_off = workload.spec.replicas == Some(0) && !view.has_listed_workload(stored);
    let off = is_off.then(|| {
        let finding = Cause::ScaledToZero.notice(format!("{name} is scaled to zero."));
        finding.repair(format!("{} --replicas=1", name.kubectl("scale")))
    });
    let hidden = view.count(Term::Owner(&stored.meta().uid)) > 0 && !view.may_list("pods", &name.namespace);
    let lacking = workload.readiness().filter(|(ready, wanted)| hidden && ready < wanted).map(|(ready, wanted)| {
        let finding = Cause::Unknown.problem(format!("{name} is not ready; the cause is unknown."));
        finding.because(format!("{ready} of {} are ready, and you may not list pods.", counted(wanted, "pod")))
    });
    let delay = workload.spec.min_ready_seconds;
    let is_maturing = delay > PATIENCE_SECONDS && workload.status.available_replicas < workload.status.ready_replicas;
    let maturing = (is_maturing && !view.has_listed_workload(stored)).then(|| {
        Cause::Starting
            .notice(format!("{name} counts a ready pod as available only after its minReadySeconds of {delay}."))
    });
    own.and(maturing).and(off).and(lacking).then(dependents)
}

fn suspended(name: &ObjectRef) -> Finding {
    let command = name.patch(&json!({"spec": {"suspend": false}}));
    Cause::Suspended.notice(format!("{name} is suspended.")).fix("Resume it.").repair(command)
}

/// A CronJob has no condition for a refusal.
fn refused_job(view: &Inspector<'_>, stored: &Stored, name: &ObjectRef) -> Option<Finding> {
    let event = view.event(&stored.key, &CREATIONS).filter(|event| event.reason == "FailedCreate")?;
    if let Some(finding) = full_state::refusal(view, name, &event.message) {
        return Some(finding);
    }
    let reason = admission::reason(event.message.trim_start_matches("Error creating job: "));
    let finding = Cause::PodRefused.problem(format!("The Jobs of {name} are refused: {reason}"));
    let finding = finding.because_of(quota::counted_in(view, &name.namespace, reason));
    Some(finding.fix("Correct the Job template, or the quota or policy that refuses it.").run(name.kubectl("edit")))
}

/// A CronJob that has missed a run in a full cluster. The store has the same reserve for its Job as for a pod.
fn overdue_without_room(view: &Inspector<'_>, stored: &Stored, jobs: &[&Stored]) -> Option<Finding> {
    if !cron_job::is_overdue(view, stored, jobs) {
        return None;
    }
    full_state::refusal(view, &view.name(&stored.key), &tried_refusal(view, stored)?)
}

/// A Job that has some pods, and gets no more because the cluster is full.
fn job_without_room(view: &Inspector<'_>, stored: &Stored, job: &Workload, pods: &[&Stored]) -> Option<Finding> {
    let remaining = match job.spec.completions {
        Some(completions) => completions.saturating_sub(job.status.succeeded),
        // Without completions, no pod is started after the first success.
        None if job.status.succeeded > 0 => 0,
        None => usize::MAX,
    };
    let wanted = job.spec.parallelism.unwrap_or(1).min(remaining);
    if count_active(pods) >= wanted || !view.may_list("pods", &stored.key.namespace) {
        return None;
    }
    let owner = view.name(&view.top_owner(stored).key);
    let message = match view.event(&stored.key, &CREATIONS) {
        Some(event) if event.reason == "FailedCreate" => event.message,
        _ => tried_refusal(view, stored)?,
    };
    full_state::refusal(view, &owner, &message)
}

fn count_active(pods: &[&Stored]) -> usize {
    pods.iter().filter(|pod| !pod_phase::is_terminal(pod.meta().field("status.phase"))).count()
}

fn deployment<'a>(view: &Inspector<'a>, workload: &Workload, name: &ObjectRef) -> Diagnosis<'a> {
    let (status, wanted) = (&workload.status, workload.spec.replicas.unwrap_or(1));
    if workload.spec.paused {
        let finding = Cause::Paused
            .problem(format!("{name} is paused, so changes are not rolled out."))
            .because(format!("{} of {} have its current template.", status.updated_replicas, counted(wanted, "pod")));
        let is_waiting = status.updated_replicas < wanted;
        return finding.fix("Resume it.").repair(name.kubectl("rollout resume")).only_if(is_waiting).into();
    }
    // A caller who may list ReplicaSets finds the same refusal there.
    let refusal = status.conditions.with("ReplicaFailure", "True");
    if let Some(refusal) = refusal.filter(|_| !view.may_list("replicasets.apps", &name.namespace)) {
        return admission::refusal(view, name, &refusal.message);
    }
    let stalled = status.conditions.with("Progressing", "False").map(|progress| {
        if let Some(finding) = full_state::refusal(view, name, &progress.message) {
            return finding;
        }
        if progress.reason == "ReplicaSetCreateError" {
            return Cause::PodRefused
                .problem(format!("The ReplicaSet of {name} is refused: {}", admission::reason(&progress.message)))
                .because_of(quota::counted_in(view, &name.namespace, &progress.message))
                .fix("Correct the Deployment, or the quota or policy that refuses its ReplicaSet.")
                .run(name.kubectl("edit"));
        }
        Cause::Deadline
            .problem(format!("The rollout of {name} is past its progress deadline."))
            .because(&progress.message)
            .fix("Remove the cause, or return to the previous revision.")
            .run(name.kubectl("rollout undo"))
    });
    stalled.into()
}

/// An ordered StatefulSet creates no pod while an earlier one is not ready.
fn lower_ordinal(workload: &Workload, name: &ObjectRef, pods: &[&Stored]) -> Option<Finding> {
    let missing = workload.spec.replicas?.checked_sub(pods.len()).filter(|missing| *missing > 0)?;
    let blocker = pods.iter().find(|pod| pod.meta().deleting || !PodHealth::of(pod).is_ready);
    let blocker = &blocker.filter(|_| workload.spec.pod_management_policy != "Parallel")?.key.name;
    let finding = Cause::LowerOrdinal
        .notice(format!(
            "{name} waits for pod {blocker} to be ready before it creates {}.",
            counted(missing, "more pod")
        ))
        .fix("Make that pod ready. If the pods need each other to start, use podManagementPolicy: Parallel.");
    Some(finding)
}

/// A foreign pod that has the name of a StatefulSet's next pod.
fn name_taken<'a>(view: &Inspector<'a>, stored: &Stored, workload: &Workload, pods: usize) -> Option<Diagnosis<'a>> {
    let name = view.name(&stored.key);
    if pods >= workload.spec.replicas? || !view.may_list("pods", &name.namespace) {
        return None;
    }
    let first = workload.spec.ordinals.start;
    let holder = (first..=first + pods)
        .filter_map(|ordinal| view.get("pods", &name.namespace, &format!("{}-{ordinal}", name.name)).found())
        .find(|pod| pod.meta().controller().is_none_or(|owner| owner.uid != stored.meta().uid))?;
    let start = format!("{name} cannot create pod {}", holder.key.name);
    if holder.meta().deleting {
        let finding = Cause::PodRefused.notice(format!("{start}: an earlier pod of that name is still terminating."));
        return Some(Diagnosis::from(finding.fix("Wait until that pod is gone.")).then([holder]));
    }
    // A new StatefulSet may be about to adopt the pod.
    let is_stuck = view.seconds_since(workload.metadata.creation_timestamp) > PATIENCE_SECONDS;
    let finding = Cause::PodRefused
        .problem(format!("{start}: a pod of that name exists, and does not belong to it."))
        .fix("Delete that pod, or rename the StatefulSet. It adopts only pods that match its selector and have no controller.");
    Some(finding.only_if(is_stuck).into())
}

/// Why a controller has fewer pods than it wants: by a dry run, else by its condition or event.
fn missing_pods<'a>(view: &Inspector<'a>, stored: &'a Stored, workload: &Workload, pods: &[&Stored]) -> Diagnosis<'a> {
    let active = count_active(pods);
    let is_job = stored.key.resource.as_str() == "jobs.batch";
    // A Job has fewer pods near its end.
    let wanted = if is_job { 1 } else { workload.readiness().map_or(0, |(_, wanted)| wanted) };
    if active >= wanted || !view.may_list("pods", &stored.key.namespace) {
        return Diagnosis::default();
    }
    let owner = view.name(&view.top_owner(stored).key);
    let condition = workload.status.conditions.with("ReplicaFailure", "True").map(|one| one.message.clone());
    let recorded = match view.event(&stored.key, &CREATIONS) {
        Some(event) if event.reason == "FailedCreate" => Some(event.message),
        _ => condition,
    };
    if let Some(message) = recorded.or_else(|| tried_refusal(view, stored)) {
        return admission::refusal(view, &owner, message.trim_start_matches("Error creating: "));
    }
    if is_job && pods.is_empty() && may_back_off(view, stored, workload) {
        let message = format!("{owner} replaces a failed or deleted pod after a back-off of up to 10 minutes.");
        return Cause::Starting.notice(message).into();
    }
    let is_stuck = pods.is_empty() && view.seconds_since(workload.metadata.creation_timestamp) > PATIENCE_SECONDS;
    // Right after scaling up, the status does not count the new pods yet either; so only a Job can be called stuck.
    if is_stuck && is_job {
        return Cause::Unknown
            .problem(format!("{owner} has no pod; the cause is unknown."))
            .run(owner.kubectl("describe"))
            .into();
    }
    Cause::Starting.notice(format!("{owner} is creating pods.")).into()
}

/// Whether a Job may be in a back-off. A failure that its policy ignores causes one too, but is not in its status.
fn may_back_off(view: &Inspector<'_>, stored: &Stored, job: &Workload) -> bool {
    let ignores_failures = job.spec.pod_failure_policy.rules.iter().any(|rule| rule.action == "Ignore");
    let may_have_failed = job.status.failed > 0 || (ignores_failures && job.status.start_time.is_some());
    // The end of a pod changes the counts of ready or terminating pods, even if its failure is ignored.
    may_have_failed && view.seconds_since(last_status_change(stored)) <= BACKOFF_SECONDS_MAX + PATIENCE_SECONDS
}

/// When an object's status last changed, if its managed fields record that.
fn last_status_change(stored: &Stored) -> Option<Timestamp> {
    let object = stored.to_value().ok()?;
    let entries = object["metadata"]["managedFields"].as_array()?;
    let of_status = entries.iter().filter(|entry| entry["subresource"] == "status");
    of_status.filter_map(|entry| entry["time"].as_str()?.parse::<Timestamp>().ok()).max()
}

/// The message with which a dry run of the workload's pod is refused. It needs no Event, which a full cluster may drop.
fn tried_refusal(view: &Inspector<'_>, stored: &Stored) -> Option<String> {
    match view.check("whether a pod would be admitted", trial(view, stored)?)? {
        Outcome::Refusal(refusal) => refusal,
        _ => None,
    }
}

/// A dry run of a pod from the workload's template. The workload controls the pod, so that the store applies the same
/// share and reserve as to its real pods.
fn trial(view: &Inspector<'_>, stored: &Stored) -> Option<Check> {
    #[derive(Deserialize)]
    struct Object {
        spec: Spec,
    }

    impl views::View for Object {}

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        #[serde(default)]
        template: Value,
        #[serde(default)]
        job_template: Value,
        #[serde(default)]
        volume_claim_templates: Vec<Value>,
    }
    let Spec { template, job_template, volume_claim_templates } = stored.decode::<Object>().ok()?.spec;
    let mut pod = if job_template.is_null() { template } else { job_template["spec"]["template"].clone() };
    let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    for name in volume_claim_templates.iter().map(|claim| &claim["metadata"]["name"]) {
        volumes.retain(|volume| volume["name"] != *name);
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    let metadata = &pod["metadata"];
    let name = format!("{}-", stored.key.name);
    let kind = view.kind(&stored.key.resource)?;
    let owner = json!({"apiVersion": kind.api_version(), "kind": kind.kind, "name": &*stored.key.name,
        "uid": &*stored.meta().uid, "controller": true});
    let metadata = json!({"generateName": name, "labels": metadata["labels"], "annotations": metadata["annotations"],
        "ownerReferences": [owner]});
    pod.get_mut("spec")?.as_object_mut()?.insert("volumes".to_owned(), volumes.into());
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod["spec"]});
    Some(Check::Admission { namespace: stored.key.namespace.to_string(), pod })
}
