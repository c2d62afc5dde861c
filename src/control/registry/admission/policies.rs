//! Dispatch of admission policies. `::admission::policies` matches and evaluates them; this file gives each one its
//! objects and parameters in the versions that it names.

use std::sync::PoisonError;

use ::admission::VersionedRequest;
use ::admission::policies::{
    BoundPolicy, MutatingPolicy, MutationRound, Policy, ValidatingPolicy, Validation, bound_policies, has_bindings,
    restore_immutable,
};
use objects::{Status, kind};
use serde_json::Value;

use super::dispatcher::Dispatcher;

/// The new and the old object in one version, or why they cannot be converted.
type Converted = Result<(Value, Value), Status>;

impl Dispatcher<'_> {
    /// Applies one round of mutating policies, and returns whether they changed the object.
    ///
    /// # Errors
    /// 403 for the failure of a required policy; 500 for an invalid result.
    pub(super) async fn mutate_by_policies(
        &self,
        object: &mut Value,
        round: &mut MutationRound,
    ) -> Result<bool, Status> {
        if !object.is_object() || !has_bindings::<MutatingPolicy>(&self.request) {
            return Ok(false);
        }
        // Boxed, to keep the futures of writes small in clusters without policies.
        Box::pin(self.apply_policies(object, round)).await
    }

    async fn apply_policies(&self, object: &mut Value, round: &mut MutationRound) -> Result<bool, Status> {
        let (forms, mut changed) = (self.forms(), false);
        let versioned = VersionedRequest { request: &self.request, forms: &forms };
        let internal = |status: Status| Status::internal(status.message);
        for mut policy in bound_policies::<MutatingPolicy>(&versioned, object) {
            if !round.includes(&policy) {
                continue;
            }
            let converted = self.shown(&forms[policy.form], object).await;
            self.prepare(&mut policy, &converted).await;
            let (mut new, old) = converted.unwrap_or_default();
            if !round.apply(&versioned, &policy, &mut new, &old)? {
                continue;
            }
            if self.message.is_none() {
                new = self.to_stored(&forms[policy.form], new).await.map_err(internal)?;
                restore_immutable(&self.request, object, &mut new).map_err(internal)?;
            }
            changed |= new != *object;
            *object = new;
        }
        round.finish(&self.request, object).map(|()| changed)
    }

    /// Evaluates the validating policies; `object` is null for a deletion.
    ///
    /// # Errors
    /// The refusal of a policy, with its code.
    pub(super) async fn validate_by_policies(&self, object: &Value) -> Result<(), Status> {
        if has_bindings::<ValidatingPolicy>(&self.request) {
            let warnings = Box::pin(self.evaluate_policies(object)).await?;
            self.notes.lock().unwrap_or_else(PoisonError::into_inner).warnings.extend(warnings);
        }
        Ok(())
    }

    async fn evaluate_policies(&self, object: &Value) -> Result<Vec<String>, Status> {
        let (forms, mut validation) = (self.forms(), Validation::default());
        let versioned = VersionedRequest { request: &self.request, forms: &forms };
        let mut by_form: Vec<Option<Converted>> = vec![None; forms.len()];
        for mut policy in bound_policies::<ValidatingPolicy>(&versioned, object) {
            let converted = match &mut by_form[policy.form] {
                Some(known) => known,
                none => none.insert(self.shown(&forms[policy.form], object).await),
            };
            self.prepare(&mut policy, converted).await;
            let (new, old) = converted.as_ref().unwrap_or(&(Value::Null, Value::Null));
            validation.evaluate(&versioned, &policy, new, old);
        }
        validation.finish(&self.request, object)
    }

    /// Converts the parameters of a policy, and records in it a failure to convert them or the objects.
    async fn prepare<P: Policy>(&self, policy: &mut BoundPolicy<P>, objects: &Converted) {
        if let Err(status) = objects {
            policy.conversion_failed(&status.message);
        } else if let Err(status) = self.convert_params(policy).await {
            policy.conversion_failed(&status.message);
        }
    }

    async fn convert_params<P: Policy>(&self, policy: &mut BoundPolicy<P>) -> Result<(), Status> {
        let (api_version, name) = policy.param_kind();
        let kind = kind::by_kind(api_version, name).cloned().or_else(|| {
            let (group, version) = api_version.split_once('/')?;
            self.registry.custom_kinds.current().versions(group, name).find(|kind| kind.version == version).cloned()
        });
        let Some(kind) = kind else { return Ok(()) };
        for params in policy.params_mut() {
            if kind.custom.is_some() {
                *params = self.registry.conversions.value(&kind, params.take(), self.deadline).await?;
            }
            kind.from_stored(params);
        }
        Ok(())
    }
}
