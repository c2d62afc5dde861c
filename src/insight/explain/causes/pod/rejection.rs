//! Pods that their node has refused, and who holds what they need.

use k8s_openapi::api::core::v1::Pod;
use placement::{HostPort, port_conflict};
use state::{Stored, Term};

use crate::causes::containers::Subject;
use crate::causes::{candidates, holders};
use crate::finding::{Cause, Finding};

/// Whether a pod holds resources of its node. A pending one without a start time may still be rejected.
fn is_admitted(pod: &Stored) -> bool {
    if pod.meta().field("status.phase") == "Pending" {
        return pod.decode::<Pod>().ok().and_then(|pod| pod.status?.start_time).is_some();
    }
    candidates::is_active(pod)
}

/// `reason` and `message` are those of the pod's status.
pub(super) fn diagnose(subject: &Subject<'_, '_>, reason: &str, message: &str) -> Finding {
    let Subject { view, stored, pod, owner } = subject;
    let finding = Cause::PodRefused.problem(format!("A node refused or stopped a pod of {owner}: {reason}."));
    let finding = finding.because(message).run(view.name(&stored.key).kubectl("describe"));
    let neighbors = || {
        let node = Some(stored.meta().field("spec.nodeName")).filter(|_| view.may_search_for(&stored.key));
        let all = node.into_iter().flat_map(|node| view.find(Term::node(node)));
        all.filter(|one| one.key.resource == stored.key.resource && is_admitted(one)).collect::<Vec<_>>()
    };
    let finding = match (reason, reason.strip_prefix("OutOf")) {
        (_, Some(resource)) => finding.because_of(holders::largest(view, &neighbors(), resource)),
        ("NodePorts", _) => finding.adding(neighbors().into_iter().find_map(|other| {
            let held = HostPort::of(&other.decode::<Pod>().ok()?);
            let port = port_conflict(&HostPort::of(pod), &held)?.port;
            Some(format!("host port {port} is used by {}", view.name(&other.key)))
        })),
        ("NodeAffinity", _) => {
            let labels = pod.spec.iter().flat_map(|spec| spec.node_selector.iter().flatten());
            finding.because_of(labels.map(|(key, value)| format!("Its node selector requires {key}={value}.")))
        }
        _ => return finding,
    };
    finding.fix("If the pod sets nodeName, remove that, so that the scheduler finds a node on which it fits.")
}
