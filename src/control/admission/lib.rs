//! Admission: what plug-ins, policies and quotas change in a request's object, and why they refuse it.
//!
//! These are upstream's default admission plug-ins, each in a file of its own, in upstream's order and with upstream's
//! texts. Pure: they read a [`State`](state::State) and decide. The writer (the API server for its clients, controllers
//! for themselves) calls [`mutate`] on the new object, validates it, calls [`validate`], and last [`charge`], which
//! charges it to the quotas of its namespace in the same transaction. Creates, updates, patches, applies, subresources
//! and dry runs all do the same. [`policies`] and [`webhooks`] follow the plug-ins in both phases; the writer dispatches
//! them, because they may need the object in another version.

mod classes;
mod context;
mod limit_ranger;
mod network_policy;
mod normalize;
mod pod_security;
pub mod policies;
mod priority;
pub mod quota;
mod request;
mod service_accounts;
pub mod storage_protection;
#[cfg(test)]
mod tests;
mod values;
pub mod webhooks;

use objects::{Kind, Status, validation};
use serde_json::Value;

pub use context::{Context, RbacContext, rbac_attributes};
pub use policies::expression_warnings;
pub use quota::QuotaCharges;
pub use request::{Operation, Request, User, VersionedRequest};

/// Whether a write of this kind should read the newest state first, since an older one could allow what is forbidden
/// now.
pub fn needs_fresh_state(kind: &Kind) -> bool {
    pod_security::has_pods(kind) || (kind.group.is_empty() && kind.kind == "PersistentVolumeClaim")
}

/// Runs the mutating plug-ins. Idempotent.
///
/// # Errors
/// 403 with upstream's text: for classes that do not exist, and for values that contradict a class.
pub fn mutate(request: &Request<'_>, object: &mut Value) -> Result<(), Status> {
    limit_ranger::mutate(request, object);
    priority::mutate(request, object)?;
    classes::storage(request, object);
    storage_protection::mutate(request, object);
    classes::runtime(request, object)?;
    classes::ingress(request, object);
    Ok(())
}

/// Runs the validating plug-ins on a valid object. Returns the warnings.
///
/// # Errors
/// 403 with upstream's text; 422 for invalid labels of a namespace.
pub fn validate(request: &Request<'_>, object: &Value) -> Result<Vec<String>, Status> {
    let mut warnings = Vec::new();
    limit_ranger::validate(request, object)?;
    service_accounts::validate(request, object)?;
    pod_security::validate(request, object, &mut warnings)?;
    priority::validate(request, object)?;
    classes::validate(request, object)?;
    policies::validate_expressions(request, object)?;
    policies::may_read_params(request, object)?;
    webhooks::validate_expressions(request, object)?;
    if request.subresource.is_empty() || request.subresource == "ephemeralcontainers" {
        warnings.extend(validation::warnings(request.kind, request.old, object));
        warnings.extend(request.kind.stored_only_warning());
        warnings.extend(network_policy::warning(request));
        warnings.extend(classes::ingress_warning(request, object));
    }
    Ok(warnings)
}

/// Charges an object to the quotas of its namespace. The writer's transaction must include `charges`.
///
/// # Errors
/// 403 with upstream's text when a quota is exceeded, or limits a resource that the object does not specify.
pub fn charge(request: &Request<'_>, object: &Value, charges: &mut QuotaCharges) -> Result<(), Status> {
    quota::charge(request, object, charges)
}
