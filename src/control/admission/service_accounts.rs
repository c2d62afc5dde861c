//! Service accounts that restrict the Secrets of their pods, by the annotation
//! `kubernetes.io/enforce-mountable-secrets`.
//!
//! As upstream's `plugin/pkg/admission/serviceaccount/admission.go`, which ignores projected volumes; here they count.

use std::collections::HashSet;

use objects::references::{self, Place, Reference};
use objects::{Key, Status};
use serde_json::Value;

use crate::request::{Operation, Request};
use crate::values::{list, text};

const ENFORCED: &str = "kubernetes.io/enforce-mountable-secrets";

/// Checks new pods, and new ephemeral containers.
pub fn validate(request: &Request<'_>, pod: &Value) -> Result<(), Status> {
    let debugs =
        request.is("", "Pod") && request.operation == Operation::Update && request.subresource == "ephemeralcontainers";
    if !(debugs || request.creates("", "Pod")) {
        return Ok(());
    }
    let name = text(&pod["spec"]["serviceAccountName"]);
    // Whether the account must exist is checked elsewhere.
    let Some(account) = request.state.get(&Key::new("serviceaccounts", request.namespace, name)) else { return Ok(()) };
    let account = account.typed::<Value>().map_err(Status::internal)?;
    // The values that Go's `strconv.ParseBool` accepts.
    if !["1", "t", "T", "true", "True", "TRUE"].contains(&text(&account["metadata"]["annotations"][ENFORCED])) {
        return Ok(());
    }
    // References that the pod already has stay allowed.
    let known: HashSet<Reference<'_>> = request.old.iter().flat_map(|old| references::of_pod(&old["spec"])).collect();
    let [for_pulls, for_mounts] = ["imagePullSecrets", "secrets"]
        .map(|by| list(&account[by]).filter_map(|one| one["name"].as_str()).collect::<HashSet<_>>());
    let is_allowed = |one: &Reference<'_>| {
        let allowed = if matches!(one.place, Place::Pull(_)) { &for_pulls } else { &for_mounts };
        allowed.contains(one.name)
    };
    let mut secrets = references::of_pod(&pod["spec"]).filter(|one| one.resource == "secrets");
    let Some(Reference { name: secret, place, .. }) = secrets.find(|one| !is_allowed(one) && !known.contains(one))
    else {
        return Ok(());
    };
    let (what, kind) = match place {
        Place::Pull(_) => (format!("{place}.name={secret:?}"), "imagePullSecret"),
        Place::Volume => (format!("{place} with secret.secretName={secret:?}"), "secret"),
        Place::Environment { .. } => (format!("{place} referencing secret.secretName={secret:?}"), "secret"),
    };
    let why = format!("{what} is not allowed because service account {name} does not reference that {kind}");
    Err(request.forbidden(pod, why))
}
