//! ServiceAccounts.
//!
//! Follows `pkg/registry/core/serviceaccount/strategy.go`.

use serde_json::Value;

use super::declaration::{Declaration, Subresource};
use crate::columns::{AGE, NAME};
use crate::values::objects;

pub(super) static SERVICE_ACCOUNT: Declaration = Declaration {
    short_names: &["sa"],
    subresources: &[Subresource {
        name: "token",
        group: "authentication.k8s.io",
        version: "v1",
        kind: "TokenRequest",
        verbs: &["create"],
    }],
    prepare_create: Some(keep_secret_names),
    prepare_update: Some(|_, new| keep_secret_names(new)),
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

/// Reduces the references to Secrets to their names.
fn keep_secret_names(account: &mut Value) {
    for secret in objects(account.get_mut("secrets")) {
        secret.retain(|key, _| key == "name");
    }
}
