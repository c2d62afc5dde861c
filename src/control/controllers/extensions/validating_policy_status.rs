//! Status of ValidatingAdmissionPolicies: type checking of their expressions against the schemas of the matched
//! resources.
//!
//! As upstream's `pkg/controller/validatingadmissionpolicystatus`: once for each generation of a policy.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{Event, EventKind, State};

use crate::framework::runner::{Controller, Requeue};
use crate::{Context, Error};

/// The controller.
pub(crate) struct ValidatingPolicyStatus {
    context: Context,
}

fn policies() -> Resource {
    Resource::new("admissionregistration.k8s.io", "validatingadmissionpolicies")
}

impl ValidatingPolicyStatus {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let policy = value_of(stored)?;
        let generation = stored.meta().generation;
        if policy["status"]["observedGeneration"].as_i64().unwrap_or(0) >= generation {
            return Ok(Requeue::Never);
        }
        let warnings = admission::expression_warnings(&state, &policy);
        let type_checking = if warnings.is_empty() { json!({}) } else { json!({ "expressionWarnings": warnings }) };
        let mut draft = Draft::new();
        draft.edit(stored, |value: &mut Value| {
            value["status"]["observedGeneration"] = json!(generation);
            value["status"]["typeChecking"] = type_checking;
        })?;
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for ValidatingPolicyStatus {
    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![policies()]
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        if event.kind == EventKind::Deleted { Vec::new() } else { vec![event.key().clone()] }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
