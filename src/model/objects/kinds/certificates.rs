//! CertificateSigningRequests, ClusterTrustBundles and PodCertificateRequests.
//!
//! Follows `pkg/apis/certificates/validation/validation.go` and
//! `pkg/registry/certificates/{certificates,clustertrustbundle,podcertificaterequest}/strategy.go`.

use std::collections::HashSet;

use base64::Engine as _;
use serde_json::{Value, json};

use super::declaration::{Declaration, Subresource, USER_METADATA};
use super::tolerated;
use crate::columns::{self, AGE, Column, NAME, human_duration};
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, ensure_map, set_or_remove};

pub(super) static CERTIFICATE_SIGNING_REQUEST: Declaration = Declaration {
    short_names: &["csr"],
    status: true,
    subresources: &[Subresource {
        name: "approval",
        group: "",
        version: "v1",
        kind: "CertificateSigningRequest",
        verbs: &["get", "patch", "update"],
    }],
    selectable_fields: &["spec.signerName"],
    validate_name: names::path_segment,
    validate: Some(request),
    validate_update: Some(|faults, old, new| {
        request(faults, new);
        faults.immutable("spec", &old["spec"], &new["spec"]);
        settled(faults, old, new);
    }),
    prepare_create: Some(prepare_create),
    // The spec cannot be changed. A manifest that is applied again does not contain the requestor, which the server has
    // set.
    prepare_update: Some(|old, new| new["spec"] = old["spec"].clone()),
    prepare_status_update: Some(prepare_status_update),
    tolerated: Some(tolerated::cluster::signing_request),
    columns: &[
        NAME,
        AGE,
        Column::text("SignerName", "Who is asked to sign.").showing("spec.signerName"),
        Column::text("Requestor", "Who asks.").showing("spec.username"),
        Column::text("RequestedDuration", "How long the certificate should be good.").made(|object, _| {
            let seconds = object["spec"]["expirationSeconds"].as_i64();
            json!(seconds.map_or_else(|| "<none>".into(), human_duration))
        }),
        Column::text("Condition", "How far the request is.").made(|object, _| json!(condition(object))),
    ],
    ..Declaration::cluster("certificates.k8s.io", "v1", "CertificateSigningRequest", "certificatesigningrequests")
};

pub(super) static CLUSTER_TRUST_BUNDLE: Declaration = Declaration {
    stored_only: true,
    selectable_fields: &["spec.signerName"],
    // The name of a signer's bundle starts with the signer's name, with colons for slashes.
    validate_name: |name| names::dns_subdomain(name.rsplit(':').next().unwrap_or(name)),
    validate: Some(bundle),
    immutable: &["spec.signerName"],
    columns: &[
        NAME,
        Column::text("SignerName", "Whose authorities these are.").showing_or("spec.signerName", "<none>"),
    ],
    requires_resource_version: true,
    ..Declaration::cluster("certificates.k8s.io", "v1", "ClusterTrustBundle", "clustertrustbundles")
};

pub(super) static POD_CERTIFICATE_REQUEST: Declaration = Declaration {
    stored_only: true,
    status: true,
    reset_on_status_update: USER_METADATA,
    selectable_fields: &["spec.signerName", "spec.podName", "spec.nodeName"],
    validate: Some(|faults, value| {
        let spec = &value["spec"];
        signer_name(faults, "spec.signerName", &spec["signerName"]);
        for key in ["podName", "podUID", "serviceAccountName", "serviceAccountUID", "nodeName", "nodeUID"] {
            faults.needs(&format!("spec.{key}"), &spec[key]);
        }
        faults.between("spec.maxExpirationSeconds", &spec["maxExpirationSeconds"], 3600, 7_862_400);
    }),
    immutable: &["spec"],
    columns: &[
        NAME,
        Column::text("PodName", "For which pod.").showing("spec.podName"),
        Column::text("ServiceAccountName", "For which account.").showing("spec.serviceAccountName"),
        Column::text("NodeName", "On which node.").showing("spec.nodeName"),
        Column::text("SignerName", "Who is asked to sign.").showing("spec.signerName"),
        Column::text("State", "Whether the request is pending, or what has become of it.")
            .made(|object, _| json!(outcome(object))),
        Column::text("UnverifiedUserAnnotations", "What the pod's author says to the signer.")
            .made(|object, _| json!(columns::labels(&object["spec"]["unverifiedUserAnnotations"]))),
    ],
    requires_resource_version: true,
    ..Declaration::plain("certificates.k8s.io", "v1", "PodCertificateRequest", "podcertificaterequests")
};

/// Shortest lifetime that can be requested.
const SECONDS_MIN: i64 = 600;

const PEM_HEAD: &str = "-----BEGIN CERTIFICATE REQUEST-----";

const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

fn request(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    let sent = base64::engine::general_purpose::STANDARD.decode(text(spec, "request")).unwrap_or_default();
    let pem = String::from_utf8_lossy(&sent);
    if !pem.contains(PEM_HEAD) {
        // The request may contain anything, so the message does not repeat it.
        faults.invalid("spec.request", &json!(""), "PEM block type must be CERTIFICATE REQUEST");
    }
    if is_empty(&spec["usages"]) {
        faults.required("spec.usages", "");
    }
    let mut seen = HashSet::new();
    for (path, usage) in list("spec.usages", &spec["usages"]) {
        faults.one_of(&path, usage, &USAGES);
        if !seen.insert(usage) {
            faults.duplicate(&path, usage);
        }
    }
    signer_name(faults, "spec.signerName", &spec["signerName"]);
    let seconds = &spec["expirationSeconds"];
    if seconds.as_i64().is_some_and(|seconds| seconds < SECONDS_MIN) {
        faults.invalid(
            "spec.expirationSeconds",
            seconds,
            format!("may not specify a duration less than {SECONDS_MIN} seconds"),
        );
    }
    conditions(faults, &value["status"]["conditions"]);
}

/// Validates the name of a signer. Any qualified name with a domain is tolerated.
pub(super) fn signer_name(faults: &mut Faults, path: &str, name: &Value) {
    let check = |faults: &mut Faults| faults.needs_name(path, name, names::signer_name);
    if names::domain_prefixed_path(values::text(name)).is_empty() {
        faults.tolerate(check);
    } else {
        check(faults);
    }
}

fn conditions(faults: &mut Faults, conditions: &Value) {
    let mut kinds = HashSet::new();
    for (path, condition) in list("status.conditions", conditions) {
        let kind = text(condition, "type");
        faults.needs(&format!("{path}.type"), &condition["type"]);
        match kind {
            "Approved" | "Denied" | "Failed" => {
                faults.supported(&format!("{path}.status"), &condition["status"], &["True"]);
            }
            _ => faults.supported(&format!("{path}.status"), &condition["status"], &["False", "True", "Unknown"]),
        }
        if kinds.contains(&kind) {
            faults.duplicate(&format!("{path}.type"), &condition["type"]);
        }
        if (kind == "Approved" && kinds.contains(&"Denied")) || (kind == "Denied" && kinds.contains(&"Approved")) {
            faults.invalid(
                &format!("{path}.type"),
                &condition["type"],
                "Approved and Denied conditions are mutually exclusive",
            );
        }
        kinds.insert(kind);
    }
}

/// Approval, denial, failure and the issued certificate cannot be undone.
fn settled(faults: &mut Faults, old: &Value, new: &Value) {
    let kinds = |value: &Value| -> Vec<String> {
        let all = values::list(&value["status"]["conditions"]).iter();
        all.map(|condition| text(condition, "type").to_owned()).collect()
    };
    let (before, after) = (kinds(old), kinds(new));
    for kind in ["Approved", "Denied", "Failed"] {
        let has = |kinds: &[String]| kinds.iter().any(|one| one == kind);
        if has(&before) && !has(&after) {
            faults.forbidden("status.conditions", format!("updates may not remove a condition of type {kind:?}"));
        }
    }
    let issued = &old["status"]["certificate"];
    if !is_empty(issued) && *issued != new["status"]["certificate"] {
        faults.forbidden("status.certificate", "updates may not set certificate content once it is set");
    }
}

/// The server sets the requestor, not the client.
fn prepare_create(value: &mut Value) {
    value["status"] = json!({});
    let spec = ensure_map(value, "spec");
    for key in ["username", "uid", "groups", "extra"] {
        spec.remove(key);
    }
}

/// An update of the status keeps approval and denial as they were. The API server refuses one that adds any, because
/// that needs `/approval`.
fn prepare_status_update(old: &Value, new: &mut Value) {
    let is = |kind: &'static str| move |condition: &&Value| text(condition, "type") == kind;
    let conditions = values::list(&old["status"]["conditions"]);
    let mut kept: Vec<Value> = values::list(&new["status"]["conditions"]).to_vec();
    for kind in ["Approved", "Denied"] {
        let before: Vec<&Value> = conditions.iter().filter(is(kind)).collect();
        if before.len() >= kept.iter().filter(is(kind)).count() {
            kept.retain(|condition| !is(kind)(&condition));
            kept.splice(0..0, before.into_iter().cloned());
        }
    }
    let status = ensure_map(new, "status");
    set_or_remove(status, "conditions", if kept.is_empty() { Value::Null } else { Value::Array(kept) });
}

fn bundle(faults: &mut Faults, value: &Value) {
    let (name, spec) = (text(&value["metadata"], "name"), &value["spec"]);
    let signer = text(spec, "signerName");
    if signer.is_empty() {
        if name.contains(':') {
            let detail = "ClusterTrustBundle without signer name must not have \":\" in its name";
            faults.invalid("metadata.name", &json!(name), detail);
        }
    } else {
        signer_name(faults, "spec.signerName", &spec["signerName"]);
        let prefix = format!("{}:", signer.replace('/', ":"));
        if !name.starts_with(&prefix) {
            let detail = format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}");
            faults.invalid("metadata.name", &json!(name), detail);
        }
        // The kind's rule for names has checked only what follows the last colon.
        if let Some(own) = name.strip_prefix(&prefix).filter(|own| own.contains(':')) {
            faults.named("metadata.name", name, names::dns_subdomain(own));
        }
    }
    if !text(spec, "trustBundle").contains("-----BEGIN CERTIFICATE-----") {
        faults.invalid("spec.trustBundle", &json!("<value omitted>"), "at least one trust anchor must be provided");
    }
}

/// The outcome of a pod's request; there is at most one.
fn outcome(object: &Value) -> &str {
    let mut kinds = values::list(&object["status"]["conditions"]).iter().map(|condition| text(condition, "type"));
    kinds.find(|kind| matches!(*kind, "Issued" | "Denied" | "Failed")).unwrap_or("Pending")
}

fn condition(object: &Value) -> String {
    let kinds: Vec<&str> =
        values::list(&object["status"]["conditions"]).iter().map(|condition| text(condition, "type")).collect();
    let decided = ["Denied", "Approved"].into_iter().find(|kind| kinds.contains(kind));
    let mut words = vec![decided.unwrap_or("Pending")];
    if kinds.contains(&"Failed") {
        words.push("Failed");
    }
    if !is_empty(&object["status"]["certificate"]) {
        words.push("Issued");
    }
    words.join(",")
}
