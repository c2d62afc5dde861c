//! The scale subresource of built-in and custom kinds, for the API server and for autoscalers.

use std::sync::Arc;

use objects::managed_fields::Manager;
use objects::selector::Labels;
use objects::{Kind, Status, canonical, lifecycle, patch};
use serde_json::{Value, json};
use state::Stored;

use crate::admission::update_subresource;
use crate::control_plane::ControlPlane;
use crate::custom_resources::crd;
use crate::draft::Draft;
use crate::object::{forget_revision, refuse_invalid};
use crate::update::with_value;
use crate::{Registry, Target, Writer};

/// The message of a Scale in the field table.
pub const MESSAGE: &str = "k8s.io.api.autoscaling.v1.Scale";
/// The `apiVersion` of a Scale.
pub const API_VERSION: &str = "autoscaling/v1";

/// The Scale of a stored object, whose value in the version of `kind` is `object`.
///
/// # Errors
/// When the replicas or the selector are malformed.
pub fn of(kind: &Kind, stored: &Stored, object: &Value) -> Result<Value, Status> {
    let mut metadata =
        json!({"name": &*stored.key.name, "namespace": &*stored.key.namespace, "uid": &*stored.meta().uid});
    metadata["resourceVersion"] = json!(stored.revision.to_string());
    metadata["creationTimestamp"] = object["metadata"]["creationTimestamp"].clone();
    if let Some(custom) = &kind.custom {
        let replicas = custom.scale(object).map_err(Status::internal)?;
        let mut status = json!({"replicas": replicas.found});
        if !replicas.selector.is_empty() {
            status["selector"] = json!(replicas.selector);
        }
        return Ok(json!({
            "kind": "Scale", "apiVersion": API_VERSION, "metadata": metadata,
            "spec": {"replicas": replicas.wanted.unwrap_or(0)}, "status": status,
        }));
    }
    // The selector of a replication controller is a plain map of labels.
    let plain = stored.key.resource.group().is_empty();
    let selector = object["spec"]["selector"].clone();
    let selector = if plain { json!({ "matchLabels": selector }) } else { selector };
    let selector = Labels::from_value(&selector)?.to_text();
    Ok(json!({
        "kind": "Scale", "apiVersion": API_VERSION, "metadata": metadata,
        "spec": {"replicas": object["spec"]["replicas"].as_i64().unwrap_or(0)},
        "status": {"replicas": object["status"]["replicas"].as_i64().unwrap_or(0), "selector": selector},
    }))
}

/// Sets the wanted number of replicas in an object.
///
/// # Errors
/// 400 when a custom resource has no place for it.
pub fn set(kind: &Kind, object: &mut Value, replicas: i64) -> Result<(), Status> {
    match &kind.custom {
        Some(custom) => custom.set_scale(object, replicas).map_err(Status::bad_request)?,
        None => object["spec"]["replicas"] = json!(replicas),
    }
    Ok(())
}

fn target_of(kind: &Arc<Kind>, stored: &Stored) -> Target {
    let (namespace, name) = (stored.key.namespace.to_string(), Some(stored.key.name.to_string()));
    Target { kind: Arc::clone(kind), namespace, name, subresource: Some("scale".into()) }
}

/// The Scale of a stored object, for a controller.
///
/// # Errors
/// As [`of`], and when a custom resource cannot be converted.
pub async fn read(registry: &Registry, kind: &Arc<Kind>, stored: &Arc<Stored>) -> Result<Value, Status> {
    if kind.custom.is_none() {
        return of(kind, stored, &*stored.typed::<Value>().map_err(Status::internal)?);
    }
    let state = registry.store.current();
    let writer = ControlPlane::new(registry, &state);
    let (_, value) = with_value(&writer, &target_of(kind, stored), Arc::clone(stored)).await?;
    of(kind, stored, &value)
}

/// A draft that scales an object as it was read, as a client's update of `/scale` would: policies and webhooks see the
/// Scale, the object is validated, and the autoscaler becomes the manager of the field.
///
/// # Errors
/// The refusal of admission or validation, or the failure of a conversion.
pub async fn draft(
    registry: &Registry,
    kind: &Arc<Kind>,
    stored: &Arc<Stored>,
    replicas: i64,
) -> Result<Draft, Status> {
    let (state, target) = (registry.store.current(), target_of(kind, stored));
    let writer = ControlPlane::like_client(registry, &state);
    let (_, mut old) = with_value(&writer, &target, Arc::clone(stored)).await?;
    let before = of(kind, stored, &old)?;
    let mut after = before.clone();
    after["spec"]["replicas"] = json!(replicas);
    update_subresource(&writer, &target, MESSAGE, &before, &mut after, false).await?;
    forget_revision(&mut old);
    let mut new = old.clone();
    set(kind, &mut new, after["spec"]["replicas"].as_i64().unwrap_or(0))?;
    patch::track_scale(kind, &old, &mut new, Manager::CONTROLLERS.name);
    canonical::canonicalize_changes(kind, &old, &mut new)?;
    lifecycle::prepare_update(kind, &old, &mut new, None)?;
    refuse_invalid(kind, &stored.key.name, crd::validate_update(kind, &old, &new, None).await?.errors)?;
    let object = registry.conversions.stored(kind, &new, writer.deadline()).await?;
    let mut draft = Draft::new();
    draft.replace(stored, Arc::unwrap_or_clone(object));
    Ok(draft)
}
