//! `barque restore namespace/NAME`: the manifests that create a namespace as a backup has it, or a copy beside it.

use std::collections::BTreeSet;

use backup_model::restore;
use objects::{Resource, conditions, pod_phase};
use placement::claims;
use serde_json::{Value, json};

use super::manifest::{self, remove};
use super::{Restoration, volumes};
use crate::finding::ObjectRef;

/// Resources whose objects their controller creates again.
const DERIVED: [&str; 5] =
    ["pods", "replicasets.apps", "controllerrevisions.apps", "jobs.batch", "endpointslices.discovery.k8s.io"];

/// The steps for the objects of a namespace. Claims come back unbound. A `copy` has that name, takes no traffic from
/// the original, and runs no jobs.
pub fn from_backup(objects: &[(String, Value)], copy: Option<&str>) -> Restoration {
    let text = |object: &Value, path: &str| object.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
    let selecting =
        objects.iter().filter(|(resource, it)| resource == "services" && it["spec"]["selector"].is_object());
    let selecting: BTreeSet<String> = selecting.map(|(_, service)| text(service, "/metadata/name")).collect();
    let mut out = Restoration::default();
    for (resource, object) in objects {
        let (kind, name) = (text(object, "/kind"), text(object, "/metadata/name"));
        if is_transient(resource, object) || resource == "endpoints" && selecting.contains(&name) {
            continue;
        }
        if let Some(reason) = omission(resource, copy.is_some()) {
            out.notes.push(format!("{kind} {name} is left out: {reason}."));
            continue;
        }
        let mut object = object.clone();
        if resource == volumes::CLAIMS {
            claims::unbind_claim(&mut object);
            claims::end_restore(&mut object);
            remove(&mut object, "/spec", &["dataSource", "dataSourceRef"]);
        }
        out.notes.extend(
            copy.and_then(|copy| adapt(resource, &mut object, copy)).map(|what| format!("{kind} {name} {what}.")),
        );
        let (namespace, name) = (text(&object, "/metadata/namespace"), text(&object, "/metadata/name"));
        let reference = ObjectRef { kind, resource: resource.clone(), namespace, name };
        out.steps.push(manifest::creation(reference, &text(&object, "/metadata/uid"), object));
    }
    out.sort();
    out
}

/// Whether the cluster creates an object again, or it had ended.
fn is_transient(resource: &str, object: &Value) -> bool {
    let (metadata, status) = (&object["metadata"], &object["status"]);
    let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["kind"] == "Pod" || owner["controller"] == true && DERIVED.contains(&resource))
        || !metadata["deletionTimestamp"].is_null() && resource != volumes::CLAIMS
        || match resource {
            "pods" => status["phase"].as_str().is_some_and(pod_phase::is_terminal),
            "jobs.batch" => conditions::is_true(status, "Complete") || conditions::is_true(status, "Failed"),
            "configmaps" => metadata["name"] == "kube-root-ca.crt",
            _ => resource == "leases.coordination.k8s.io" || resource.ends_with(".barque"),
        }
}

fn omission(resource: &str, is_copy: bool) -> Option<&'static str> {
    let parsed = Resource::from(resource);
    let is_route = resource == "ingresses.networking.k8s.io"
        || parsed.group() == "gateway.networking.k8s.io"
        || parsed.plural().starts_with("ingressroute");
    match resource {
        claims::SNAPSHOTS => Some("backups do not have the data of snapshots"),
        "jobs.batch" if is_copy => Some("it would run twice"),
        _ => (is_copy && is_route).then_some("it would take requests from the original"),
    }
}

/// Moves an object into the copy, and says what else has changed.
fn adapt(resource: &str, object: &mut Value, copy: &str) -> Option<&'static str> {
    let field = if resource == "namespaces" { "name" } else { "namespace" };
    let original = std::mem::replace(&mut object["metadata"][field], json!(copy));
    match resource {
        "cronjobs.batch" => restore::suspend(object).then_some("is suspended until `barque restore cronjobs`"),
        "rolebindings.rbac.authorization.k8s.io" => {
            let subjects = object.get_mut("subjects")?.as_array_mut()?.iter_mut();
            subjects.filter(|subject| subject["namespace"] == original).for_each(|it| it["namespace"] = json!(copy));
            None
        }
        "services" => {
            if object["spec"]["clusterIP"] != "None" {
                remove(object, "/spec", &["clusterIP", "clusterIPs"]);
            }
            let spec = object["spec"].as_object_mut()?;
            let is_exposed = matches!(spec.get("type").and_then(Value::as_str), Some("NodePort" | "LoadBalancer"));
            if spec.remove("externalIPs").is_none() && !is_exposed {
                return None;
            }
            let of_exposure = ["type", "externalTrafficPolicy", "healthCheckNodePort", "allocateLoadBalancerNodePorts"];
            spec.retain(|field, _| !of_exposure.contains(&field.as_str()) && !field.starts_with("loadBalancer"));
            spec.get_mut("ports")?.as_array_mut()?.iter_mut().for_each(|port| remove(port, "", &["nodePort"]));
            Some("is reachable only inside the cluster")
        }
        _ => None,
    }
}
