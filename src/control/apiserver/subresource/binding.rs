//! `/binding`: assigns a pod to a node, once.

use ::admission::QuotaCharges;
use objects::{Status, canonical, lifecycle};
use serde_json::{Value, json};

use crate::context::RequestContext;
use crate::http::body;
use crate::http::reply::{self, Response};
use crate::verbs::write_options;
use registry::Target;
use registry::{Attempts, Written, admission};

const MESSAGE: &str = "k8s.io.api.core.v1.Binding";

/// Answers a Binding.
///
/// # Errors
/// 404 when there is no such pod, 409 when it is bound, gated or being deleted, 400 and 422 for invalid bindings.
pub async fn bind(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let options = write_options::parse(context, "CreateOptions")?;
    let mut binding = body::of_kind(&context.headers, bytes, MESSAGE, "v1", "Binding")?;
    let target = &of_pod(target, &binding)?;
    let name = target.name.as_deref().unwrap_or("");
    context.audit.set_name(name);
    admission::create_subresource(context, target, MESSAGE, &mut binding, options.dry_run).await?;
    let (kind, node) =
        (binding["target"]["kind"].as_str().unwrap_or(""), binding["target"]["name"].as_str().unwrap_or(""));
    if node.is_empty() || !matches!(kind, "" | "Node") {
        let cause = if node.is_empty() {
            objects::validation::required("target.name", "")
        } else {
            objects::validation::invalid("target.kind", &json!(kind), "must be \"Node\"")
        };
        return Err(Status::invalid("", "Binding", name, vec![cause]));
    }
    let conflict = |why: String| Err(Status::conflict("", "pods/binding", name, why));
    let mut attempts = Attempts::new(context, target);
    while attempts.begin().await {
        let (old, mut old_value) = registry::read(context, target).await?;
        let uid = binding["metadata"]["uid"].as_str().unwrap_or("");
        if !uid.is_empty() && *uid != *old.meta().uid {
            return conflict(format!(
                "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                old.meta().uid
            ));
        }
        let version = binding["metadata"]["resourceVersion"].as_str().unwrap_or("");
        if !version.is_empty() && version != old.revision.0.to_string() {
            return conflict(format!(
                "Precondition failed: ResourceVersion in precondition: {version}, ResourceVersion in object meta: {}",
                old.revision.0
            ));
        }
        if old.meta().deleting {
            return conflict(format!("pod {name} is being deleted, cannot be assigned to a host"));
        }
        let bound = old.meta().field("spec.nodeName");
        if !bound.is_empty() {
            return conflict(format!("pod {name} is already assigned to node \"{bound}\""));
        }
        if old_value["spec"]["schedulingGates"].get(0).is_some() {
            return conflict(format!("pod {name} has non-empty .spec.schedulingGates"));
        }
        registry::forget_revision(&mut old_value);
        let mut new = bound_to(&old_value, node, &binding["metadata"]);
        canonical::canonicalize(&target.kind, &mut new)?;
        lifecycle::prepare_update(&target.kind, &old_value, &mut new, Some("binding"))?;
        match registry::store_change(context, target, options.dry_run, &old, &old_value, &new, QuotaCharges::default())
            .await?
        {
            Written::Done(_) => return Ok(reply::success(201, &target.kind, name, &old.meta().uid)),
            Written::Conflict => {}
        }
    }
    Err(registry::contended(target))
}

/// The pod of a binding. In the deprecated collection of bindings only the body names it.
fn of_pod(target: &Target, binding: &Value) -> Result<Target, Status> {
    let given = binding["metadata"]["name"].as_str().unwrap_or("");
    match target.name.as_deref() {
        Some(name) if !given.is_empty() && given != name => {
            Err(Status::bad_request("name in URL does not match name in Binding object"))
        }
        None if given.is_empty() => Err(Status::bad_request("metadata.name must be the name of the pod to bind")),
        name => Ok(Target { name: Some(name.unwrap_or(given).to_owned()), ..target.clone() }),
    }
}

/// The pod with its node, and with the labels and annotations of the binding, for example the topology of the node.
fn bound_to(old: &Value, node: &str, metadata: &Value) -> Value {
    let mut new = old.clone();
    new["spec"]["nodeName"] = json!(node);
    for part in ["annotations", "labels"] {
        for (key, value) in metadata[part].as_object().into_iter().flatten() {
            new["metadata"][part][key.as_str()] = value.clone();
        }
    }
    let scheduled =
        json!({"type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": registry::now()});
    let mut conditions = new["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.retain(|condition| condition["type"] != "PodScheduled");
    conditions.push(scheduled);
    new["status"]["conditions"] = Value::Array(conditions);
    if let Some(status) = new["status"].as_object_mut() {
        status.remove("nominatedNodeName");
    }
    new
}
