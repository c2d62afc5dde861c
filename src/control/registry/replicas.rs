//! Equal pods of one transaction, which are admitted once.
//!
//! This applies only in a cluster without webhooks and policies. Quota is charged for each pod.

use objects::Kind;
use serde_json::{Value, json};
use state::{Revision, State};

use crate::Registry;
use crate::create::SUFFIX_LENGTH;

/// Webhooks and policies have to see every pod: they can depend on its name, and webhooks can have side effects.
const EXTENSIONS: [&str; 4] = [
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "validatingadmissionpolicybindings.admissionregistration.k8s.io",
];

/// A pod with a generated name, as it was requested and as it was admitted in the state of one revision.
#[derive(Debug)]
pub(crate) struct Replica {
    pub requested: Value,
    pub admitted: Value,
    pub revision: Revision,
}

impl Replica {
    /// Whether admission would treat all copies of a requested object alike, apart from quotas. A simulation assumes so.
    pub fn is_possible(registry: &Registry, state: &State, kind: &Kind, requested: &Value) -> bool {
        kind.resource().as_str() == "pods"
            && requested["metadata"]["name"].is_null()
            && (registry.is_simulated()
                || EXTENSIONS.iter().all(|resource| state.list(&(*resource).into()).next().is_none()))
    }

    /// Gives the admitted pod a new name and uid.
    pub fn renew(&mut self) {
        let metadata = &mut self.admitted["metadata"];
        let name = metadata["name"].as_str().unwrap_or("");
        let prefix = name.get(..name.len().saturating_sub(SUFFIX_LENGTH)).unwrap_or("");
        metadata["name"] = json!(format!("{prefix}{}", base::random::suffix(SUFFIX_LENGTH)));
        metadata["uid"] = json!(base::random::uid());
    }
}
