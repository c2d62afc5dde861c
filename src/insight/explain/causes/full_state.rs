//! Objects that are refused because the cluster's state is full, and who fills it.

use objects::Key;
use serde_json::json;
use state::{Consumer, Consumption};

use crate::finding::{Cause, Finding, ObjectRef};
use crate::inspector::Inspector;

/// The command that stops a workload from creating objects, if there is one for its kind.
pub fn stop_command(workload: &ObjectRef) -> Option<String> {
    match workload.kind.as_str() {
        "Deployment" | "ReplicaSet" | "StatefulSet" | "ReplicationController" => {
            Some(format!("{} --replicas=NUMBER", workload.kubectl("scale")))
        }
        "Job" | "CronJob" => Some(workload.patch(&json!({"spec": {"suspend": true}}))),
        _ => None,
    }
}

/// The finding for a refusal by the store; `None` if the message is of another refusal.
pub(super) fn refusal(view: &Inspector<'_>, owner: &ObjectRef, message: &str) -> Option<Finding> {
    let (_, rest) = message.split_once("the cluster is full")?;
    if rest.starts_with(": the masters' disks") {
        let finding = Cause::ClusterFull.problem(format!("{owner} cannot grow: the masters' disks are nearly full."));
        return Some(finding.fix("Free up disk space on the masters.").run("barque status"));
    }
    // A used-up share is that of a controller's objects ("pods of Job x"), or of some "in namespace y".
    let share = rest.strip_prefix(" for ").and_then(|rest| rest.split(':').next());
    let controller = share.and_then(|share| share.split_once(" of ")?.1.split_once(' '));
    let is_concerned = |consumer: &Consumer| {
        let own = consumer.controller.as_ref().map(|own| (&*own.kind, &*own.name));
        share.is_none() || (*consumer.namespace == *owner.namespace && (controller.is_none() || own == controller))
    };
    let finding = Cause::ClusterFull.problem(match share {
        Some(share) => format!("{owner} cannot grow: the {share} have used up their share of the cluster's state."),
        None => format!("{owner} cannot grow: the cluster's state has reached its size limit."),
    });
    let concerned = view.state.consumers().filter(|(consumer, _)| is_concerned(consumer));
    Some(match concerned.max_by_key(|(_, used)| used.bytes) {
        Some((consumer, used)) if view.may_list(consumer.resource.as_str(), &consumer.namespace) => {
            with_consumer(view, finding, consumer, used)
        }
        _ => finding.fix("Ask an administrator to make room: `barque status` names what takes most."),
    })
}

fn with_consumer(view: &Inspector<'_>, finding: Finding, consumer: &Consumer, used: Consumption) -> Finding {
    let Consumer { resource, namespace, .. } = consumer;
    let workload: Option<&Key> = view.state.workload_of(consumer).map(|stored| &stored.key);
    let workload = workload.filter(|key| view.may_read(key)).map(|key| view.name(key));
    let holder = match &workload {
        Some(workload) => workload.to_string(),
        None if namespace.is_empty() => "The cluster".to_owned(),
        None => format!("Namespace {namespace}"),
    };
    let mib = used.bytes.div_ceil(1 << 20);
    let finding = finding.because(format!("{holder} has {} {resource}, which take {mib} MiB.", used.count));
    match workload.as_ref().and_then(stop_command) {
        Some(command) => finding
            .fix(format!(
                "Scale down or suspend {holder}. If its size is intended, add nodes, or memory to the masters."
            ))
            .run(command),
        None => finding.fix(format!(
            "Stop what creates these {resource} and delete the unused ones, or add memory to the masters."
        )),
    }
}
