//! The causes that `barque why` knows, in one file for each subject. This file picks the causes by an object's kind.
//!
//! A *finding* is a *problem* if something does not work, and otherwise a *notice*. A *survey* examines all objects of
//! a namespace or of the cluster, and shows only problems. A *named object* is the one that the user asked about.
//! `crate::walk` calls the four functions here in this order:
//!
//! 1. [`diagnose`] for every object. It also names the objects to examine next.
//! 2. [`scrutinize`] for the named object.
//! 3. [`examine_closely`] for the named object, if no problem was found: its clients, and the log of its oldest
//!    ready pod.
//! 4. [`remarks`] for the named object, if nothing was found at all: its neighbors, and settings that often surprise.
//!
//! Working Helm charts often contain the following, so a survey leaves them out, and only a named object reports them:
//!
//! - a port of a Service that does not work, if the Service has another port;
//! - a Service without pods that is headless, has no selector, or selects a role, such as primary, that no pod has now;
//! - a schedule that runs every minute of one hour;
//! - a DaemonSet that matches no node, and a StatefulSet without its headless Service;
//! - faults of roles, bindings, custom resources, the peers of policies and the contents of certificates;
//! - equal rules of Ingresses.
//!
//! `view` is the cluster as far as the *caller*, the user who asks, may read it.

mod admission;
mod admission_scope;
mod autoscaler;
mod backends;
mod budget;
mod candidates;
mod clients;
mod containers;
mod cron_job;
mod cron_schedule;
mod custom;
mod deletion;
mod devices;
mod diagnosis;
mod drain;
mod extension_servers;
mod fields;
pub(crate) mod full_state;
mod holders;
mod ingress;
mod job;
mod job_hosts;
mod limit_range;
mod maintenance;
mod missing_pods;
mod moves;
mod neighbors;
mod network_policy;
mod node;
mod node_conditions;
mod operator;
mod permission_notices;
mod permissions;
mod pitfalls;
mod pod;
mod quota;
mod references;
mod replicas;
mod revisions;
mod roles;
mod rollout;
mod scheduling;
mod service;
mod shutdown;
mod storage;
mod surge;
pub(crate) mod template;
mod units;
mod workload;

pub(crate) use diagnosis::Diagnosis;
pub(crate) use extension_servers::WEBHOOKS;
pub(crate) use ingress::routes;
pub(crate) use node::{is_ready_or_none, is_replaced_pod};
pub use pod::can_start;
pub use references::{Need, needs};
pub(crate) use scheduling::holds_for_siblings;
pub(crate) use service::reach;
pub(crate) use shutdown::is_planned_absence;
use state::Stored;

use self::fields::has_resource;
use crate::finding::{Cause, Finding};
use crate::inspector::{Inspector, Purpose};
use crate::summaries::Workload;

/// Finds what is wrong with an object itself. `purpose` says whether this is a survey.
///
/// A `Diagnosis` has the findings about an object, and the objects to examine `next`. Its method `and` adds findings,
/// and `then` adds objects.
pub(crate) fn diagnose<'a>(view: &Inspector<'a>, stored: &'a Stored, purpose: Purpose) -> Diagnosis<'a> {
    if stored.meta().deleting {
        return deletion::diagnose(view, stored);
    }
    match stored.key.resource.as_str() {
        "pods" => pod::diagnose(view, stored, purpose)
            .and(node_conditions::of_pod(view, stored))
            .and(drain::of_pod(view, stored, purpose)),
        "services" => service::diagnose(view, stored, purpose),
        "ingresses.networking.k8s.io" => ingress::diagnose(view, stored, purpose),
        "nodes" => node::diagnose(view, stored).and(drain::diagnose(view, stored, purpose)),
        "persistentvolumeclaims" => storage::of_claim(view, stored, purpose),
        "persistentvolumes" => storage::of_volume(view, stored),
        "resourcequotas" => quota::diagnose(view, stored),
        // A LimitRange has no faults of its own. The workloads whose pods are refused are examined next.
        "limitranges" => Diagnosis::default().then(quota::refused_workloads(view, &stored.key.namespace)),
        resource if WEBHOOKS.contains(&resource) => extension_servers::of_webhook_configuration(view, stored),
        "horizontalpodautoscalers.autoscaling" => autoscaler::diagnose(view, stored).into(),
        "poddisruptionbudgets.policy" => budget::diagnose(view, stored, purpose),
        "apiservices.apiregistration.k8s.io" => extension_servers::of_api_service(view, stored),
        _ if is_workload(stored) => {
            // Called only so that the report says "Not checked" if the caller may not list the workload's pods.
            view.needs_list("pods", &stored.key.namespace);
            let mut diagnosis = workload::diagnose(view, stored, purpose);
            if purpose == Purpose::Object {
                diagnosis.next.extend(autoscaler::targeting(view, stored));
            }
            diagnosis
        }
        _ => custom::diagnose(view, stored),
    }
}

/// Finds the faults that are reported only for the named object, since many working objects have them without harm.
pub(crate) fn scrutinize<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Diagnosis<'a> {
    if stored.meta().deleting {
        return Diagnosis::default();
    }
    match stored.key.resource.as_str() {
        "nodes" => devices::of_node(stored).into(),
        "daemonsets.apps" => scheduling::of_daemon_set(view, stored).into(),
        "deployments.apps" => revisions::ignored_annotations(view, stored).into(),
        "replicasets.apps" => revisions::kept_logs(view, stored).into(),
        "statefulsets.apps" => service::of_stateful_set(view, stored).into(),
        "persistentvolumeclaims" => storage::unused_volume(view, stored).into(),
        "horizontalpodautoscalers.autoscaling" => {
            Diagnosis::default().then(autoscaler::target_to_examine(view, stored))
        }
        "serviceaccounts" => permissions::of_account(view, &stored.key).into(),
        roles::BINDINGS | roles::CLUSTER_BINDINGS => permissions::of_binding(view, stored).into(),
        roles::ROLES | roles::CLUSTER_ROLES => permissions::of_role(view, stored).into(),
        network_policy::POLICIES => network_policy::diagnose(view, stored),
        _ => Diagnosis::default(),
    }
}

/// Makes the costlier checks for a named object that shows no problem.
pub(crate) fn examine_closely<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Diagnosis<'a> {
    if let Some(finding) = traffic_fault(view, stored) {
        return finding.into();
    }
    let diagnosis = pod::examine_running(view, stored);
    if !is_workload(stored) {
        return diagnosis;
    }
    diagnosis.and(revisions::not_rolled_out(view, stored)).and(autoscaler::overridden_replicas(view, stored))
}

/// Returns the most severe finding about the connections to a Service, or about those that a NetworkPolicy governs.
fn traffic_fault<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Option<Finding> {
    match stored.key.resource.as_str() {
        "services" => clients::diagnose(view, stored),
        network_policy::POLICIES => {
            // The next objects of a policy are the Services of the pods that it selects.
            let services = network_policy::diagnose(view, stored).next;
            // Only the first Service with a finding counts.
            let mut findings =
                Vec::from_iter(services.into_iter().find_map(|service| clients::diagnose(view, service)));
            findings.extend(clients::of_policy(view, stored));
            // A *leak* is a reason why the policy blocks less than it seems to.
            findings.extend(network_policy::leaks(view, stored));
            // A problem sorts before a notice.
            findings.into_iter().min_by_key(|finding| finding.severity)
        }
        _ => None,
    }
}

/// Returns what is worth knowing about a named object without findings.
pub(crate) fn remarks<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Vec<Finding> {
    let mut remarks = remarks_on_pods(view, stored);
    if has_resource(stored, "cronjobs.batch") {
        remarks.extend(cron_job::misread_schedule(view, stored));
    }
    // `Recreated` only says that a controller would replace the pod. That explains no trouble, so the search goes on as
    // if there were no remark.
    if remarks.iter().all(|remark| remark.cause == Cause::Recreated) {
        remarks.extend(neighbors::diagnose(view, stored).or_else(|| pitfalls::diagnose(view, stored)));
    }
    remarks
}

fn remarks_on_pods<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Vec<Finding> {
    let Some(pod) = first_pod(view, stored) else { return Vec::new() };
    let mut remarks = permissions::of_pod(view, pod);
    remarks.extend(network_policy::without_dns(view, pod));
    // An autoscaler whose target does not exist may have been meant for this workload.
    remarks.extend(autoscaler::near_miss(view, stored));
    if has_resource(stored, "pods") {
        remarks.extend(pod::recreation(view, pod));
    }
    remarks
}

/// Returns the object itself if it is a pod, or a pod of a workload, also through a ReplicaSet or Job.
fn first_pod<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Option<&'a Stored> {
    if has_resource(stored, "pods") {
        return Some(stored);
    }
    if !is_workload(stored) {
        return None;
    }
    let children = view.dependents(stored);
    let grandchildren = children.iter().flat_map(|child| view.dependents(child));
    children.iter().copied().chain(grandchildren).find(|dependent| has_resource(dependent, "pods"))
}

fn is_workload(stored: &Stored) -> bool {
    Workload::RESOURCES.contains(&stored.key.resource.as_str())
}
