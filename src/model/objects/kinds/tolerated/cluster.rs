//! Tolerated errors of Namespaces, Nodes, RuntimeClasses and CertificateSigningRequests.

use base64::Engine as _;
use serde_json::{Value, json};

use crate::kinds::resource_names;
use crate::validation::{Faults, is_empty, text};

pub(crate) fn namespace(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let phase = if new["metadata"]["deletionTimestamp"].is_null() { "Active" } else { "Terminating" };
    faults.one_of("status.phase", &new["status"]["phase"], &[phase]);
}

pub(crate) fn node(faults: &mut Faults, old: Option<&Value>, new: &Value) {
    for key in ["capacity", "allocatable"] {
        for (name, amount) in new["status"][key].as_object().into_iter().flatten() {
            resource_names::amount(faults, &format!("status.{key}[{name}]"), name, amount);
        }
    }
    if let Some(old) = old {
        faults.immutable("spec.externalID", &old["spec"]["externalID"], &new["spec"]["externalID"]);
    }
}

pub(crate) fn runtime_class(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    for (name, _) in new["overhead"]["podFixed"].as_object().into_iter().flatten() {
        resource_names::in_container(faults, &format!("overhead.podFixed[{name}]"), name);
    }
    faults.unique("scheduling.tolerations", &new["scheduling"]["tolerations"], |toleration| toleration);
}

pub(crate) fn signing_request(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let signer = &new["spec"]["signerName"];
    if signer == "kubernetes.io/legacy-unknown" {
        faults.invalid("spec.signerName", signer, "the legacy signer is not allowed in this API version");
    }
    let status = &new["status"];
    let pem = base64::engine::general_purpose::STANDARD.decode(text(status, "certificate")).unwrap_or_default();
    if !is_empty(&status["certificate"]) && !String::from_utf8_lossy(&pem).contains("-----BEGIN CERTIFICATE-----") {
        faults.invalid("status.certificate", &json!("<value omitted>"), "must contain a CERTIFICATE PEM block");
    }
}
