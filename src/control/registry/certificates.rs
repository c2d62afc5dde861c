//! CertificateSigningRequests and ClusterTrustBundles: sets the requesting user, and checks who may approve, sign and
//! attest for a signer. Other kinds pass.
//!
//! Follows upstream's `pkg/registry/certificates/certificates/strategy.go` and the plugins of
//! `plugin/pkg/admission/certificates`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::{SigningRequest, signers};
use objects::{Cause, Kind, Status};
use rbac::{Attributes, escalation};
use serde_json::{Value, json};

use crate::object::now;
use crate::{Target, Writer};

const GROUP: &str = "certificates.k8s.io";
/// The fields of a request with the requesting user.
const AUTHOR: [&str; 4] = ["username", "uid", "groups", "extra"];

/// Whether this is the kind of certificate signing requests.
fn is_request(kind: &Kind) -> bool {
    kind.group == GROUP && kind.kind == "CertificateSigningRequest"
}

/// Removes the requesting user from a new request; the server sets it in [`prepare_create`].
pub fn remove_author(kind: &Kind, new: &mut Value) {
    if is_request(kind)
        && let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut)
    {
        spec.retain(|key, _| !AUTHOR.contains(&key.as_str()));
    }
}

/// Completes and checks a new object.
///
/// # Errors
/// 422 for a request that does not parse, 403 for one that is not allowed at all, or not for this caller.
pub fn prepare_create(writer: &dyn Writer, target: &Target, new: &mut Value) -> Result<(), Status> {
    if !is_request(&target.kind) {
        return check_attestation(writer, target, None, new);
    }
    let caller = writer.caller();
    new["spec"]["username"] = json!(caller.user);
    new["spec"]["groups"] = json!(caller.groups);
    if let Some(uid) = caller.uid.as_ref().filter(|uid| !uid.is_empty()) {
        new["spec"]["uid"] = json!(uid);
    }
    if !caller.extra.is_empty() {
        new["spec"]["extra"] = json!(caller.extra);
    }
    let name = new["metadata"]["name"].as_str().unwrap_or("");
    // The validation of the kind reports invalid base64 and PEM together with its other errors.
    let Some(Ok(pem)) = new["spec"]["request"].as_str().map(|text| STANDARD.decode(text)) else { return Ok(()) };
    let request = match SigningRequest::parse(&pem) {
        Ok(request) => request,
        Err(_) if !pem.windows(PEM_HEAD.len()).any(|part| part == PEM_HEAD) => return Ok(()),
        Err(error) => {
            // The request may contain anything, so it is not quoted.
            return Err(refused(
                target,
                name,
                "spec.request",
                "FieldValueInvalid",
                format!("Invalid value: \"\": {error}"),
            ));
        }
    };
    let forbidden = |why: String| Err(Status::forbidden(GROUP, &target.kind.plural, name, why));
    let signer = new["spec"]["signerName"].as_str().unwrap_or("");
    if let Err(why) = signers::check_groups(signer, &request) {
        return forbidden(why);
    }
    // As upstream's node restriction has it (`plugin/pkg/admission/noderestriction/admission.go`).
    let of_nodes = [signers::KUBELET_CLIENT, signers::KUBELET_SERVING].contains(&signer);
    match caller.node() {
        Some(_) if of_nodes && request.user() != caller.user => {
            forbidden(format!("can only create a node CSR with CN={}", caller.user))
        }
        _ => Ok(()),
    }
}

const PEM_HEAD: &[u8] = b"-----BEGIN CERTIFICATE REQUEST-----";

/// Completes and checks an update.
///
/// # Errors
/// 403 when the caller may not approve, sign or attest for the signer; 422 for an approval through the subresource
/// `status`.
pub fn prepare_update(writer: &dyn Writer, target: &Target, old: &Value, new: &mut Value) -> Result<(), Status> {
    if !is_request(&target.kind) {
        return check_attestation(writer, target, Some(old), new);
    }
    let name = old["metadata"]["name"].as_str().unwrap_or("");
    let signer = old["spec"]["signerName"].as_str().unwrap_or("");
    let may = |verb: &str| {
        if is_authorized(writer, verb, signer) {
            return Ok(());
        }
        let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
        Err(Status::forbidden(GROUP, &target.kind.plural, name, why))
    };
    match target.subresource.as_deref() {
        Some("approval") => may("approve")?,
        Some("status") => {
            for kind in ["Approved", "Denied"] {
                if count(new, kind) > count(old, kind) {
                    let why = format!("Forbidden: updates may not add a condition of type {kind:?}");
                    return Err(refused(target, name, "status.conditions", "FieldValueForbidden", why));
                }
            }
            if ["certificate", "conditions"].iter().any(|field| old["status"][field] != new["status"][field]) {
                may("sign")?;
            }
        }
        _ => return Ok(()),
    }
    set_condition_times(old, new);
    Ok(())
}

/// The number of conditions of this type.
fn count(request: &Value, kind: &str) -> usize {
    let conditions = request["status"]["conditions"].as_array();
    conditions.into_iter().flatten().filter(|condition| condition["type"] == kind).count()
}

/// Sets missing times of conditions.
fn set_condition_times(old: &Value, new: &mut Value) {
    let before = old["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let conditions = new.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        if !condition["lastUpdateTime"].is_string() {
            condition["lastUpdateTime"] = json!(now());
        }
        if !condition["lastTransitionTime"].is_string() {
            let same = |known: &&Value| known["type"] == condition["type"] && known["status"] == condition["status"];
            let known = before.iter().find(same).map(|known| known["lastTransitionTime"].clone());
            condition["lastTransitionTime"] = known.filter(Value::is_string).unwrap_or_else(|| json!(now()));
        }
    }
}

/// Checks that the caller may attest for the signer of a ClusterTrustBundle.
fn check_attestation(writer: &dyn Writer, target: &Target, old: Option<&Value>, new: &Value) -> Result<(), Status> {
    let signer = new["spec"]["signerName"].as_str().unwrap_or("");
    let is_bundle = target.kind.group == GROUP && target.kind.kind == "ClusterTrustBundle";
    let is_garbage_collection = || old.is_some_and(|old| escalation::changes_only_gc_fields(old, new));
    if !is_bundle || signer.is_empty() || is_garbage_collection() || is_authorized(writer, "attest", signer) {
        return Ok(());
    }
    let name = new["metadata"]["name"].as_str().unwrap_or("");
    let why = format!("user not permitted to attest for signerName {signer:?}");
    Err(Status::forbidden(GROUP, &target.kind.plural, name, why))
}

/// Whether the caller has a permission for a signer, or for all signers of its domain. Only roles can grant it, not the
/// node authorizer.
fn is_authorized(writer: &dyn Writer, verb: &str, signer: &str) -> bool {
    let all = format!("{}/*", signer.split('/').next().unwrap_or(""));
    let Some(index) = writer.roles() else { return true };
    let caller = writer.caller();
    let user = rbac::User { name: &caller.user, groups: &caller.groups };
    [signer, &all].into_iter().any(|name| {
        let target = rbac::Target::Resource { group: GROUP, resource: "signers", subresource: "", namespace: "", name };
        index.authorize(&user, &Attributes { verb, target }).is_allowed()
    })
}

fn refused(target: &Target, name: &str, field: &str, reason: &str, message: String) -> Status {
    let cause = Cause { reason: reason.into(), message, field: field.into() };
    Status::invalid(&target.kind.group, &target.kind.kind, name, vec![cause])
}
