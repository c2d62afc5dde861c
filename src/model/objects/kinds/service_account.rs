//! ServiceAccounts.
//!
//! Follows `pkg/apis/core/validation/validation.go`.

use serde_json::Value;

use super::declaration::{Declaration, Subresource};
use crate::columns::{AGE, NAME};
use crate::validation::{Faults, list, names, text};

pub(super) static SERVICE_ACCOUNT: Declaration = Declaration {
    short_names: &["sa"],
    subresources: &[Subresource {
        name: "token",
        group: "authentication.k8s.io",
        version: "v1",
        kind: "TokenRequest",
        verbs: &["create"],
    }],
    validate: Some(validate),
    warn: Some(|warnings, _, account| {
        const ENFORCED: &str = "kubernetes.io/enforce-mountable-secrets";
        if !account["metadata"]["annotations"][ENFORCED].is_null() {
            let words = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
            warnings.push(format!("metadata.annotations[{ENFORCED}]: {words}"));
        }
    }),
    columns: &[NAME, AGE],
    returns_deleted: true,
    ..Declaration::plain("", "v1", "ServiceAccount", "serviceaccounts")
};

fn validate(faults: &mut Faults, value: &Value) {
    for (path, secret) in list("secrets", &value["secrets"]) {
        let name = text(secret, "name");
        if !name.is_empty() {
            faults.named(&format!("{path}.name"), name, names::dns_subdomain(name));
        }
    }
}
