//! Admission policies in CEL: ValidatingAdmissionPolicies and MutatingAdmissionPolicies.
//!
//! As upstream's `k8s.io/apiserver/pkg/admission/plugin/policy`. A policy is compiled once for each revision of it; all
//! requests share the result. A policy sees objects in the version that its rules name. Conversion may need a webhook, so
//! the caller drives the steps: [`bound_policies`], then for each one the conversion and [`MutationRound::apply`] or
//! [`Validation::evaluate`].

pub(crate) mod activation;
mod bound;
pub(crate) mod compiler;
pub(crate) mod declarations;
pub(crate) mod matching;
mod mutating;
mod params;
mod type_checking;
mod validating;

use objects::{Cause, Status};
use serde_json::Value;

use crate::request::Request;
use crate::values::text;
use bound::GROUP;

pub use crate::normalize::restore_immutable;
pub use bound::{BoundPolicy, Policy, bound_policies, has_bindings};
pub use mutating::{MutatingPolicy, MutationRound};
pub(crate) use params::may_read_params;
pub use type_checking::expression_warnings;
pub use validating::{ValidatingPolicy, Validation};

/// Refuses a policy whose expressions do not compile.
///
/// # Errors
/// 422 with all errors.
pub(crate) fn validate_expressions(request: &Request<'_>, object: &Value) -> Result<(), Status> {
    let faults: fn(&Value) -> Vec<Cause> = match request.kind.kind.as_str() {
        "ValidatingAdmissionPolicy" => |object| ValidatingPolicy::of(object).1,
        "MutatingAdmissionPolicy" => |object| MutatingPolicy::of(object).1,
        _ => return Ok(()),
    };
    // Errors in an unchanged spec do not prevent other changes of the policy.
    let known = request.old.is_some_and(|old| old["spec"] == object["spec"]);
    if request.kind.group != GROUP || !request.subresource.is_empty() || known {
        return Ok(());
    }
    let faults = faults(object);
    if faults.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(GROUP, &request.kind.kind, text(&object["metadata"]["name"]), faults))
}
