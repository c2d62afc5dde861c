//! Whether quotas will admit what the control plane is about to do to objects.

use std::collections::BTreeMap;

use jiff::Timestamp;
use objects::Kind;
use objects::pod_resources::{Amounts, add, amounts};
use objects::quantity::Quantity;
use serde_json::Value;
use state::State;

use super::missing_requirements;
use super::usage::{fits_scopes, usage};
use crate::values::{text, value_of};

/// Why a quota would refuse to create an object again after its deletion. A quota may be newer than the object, or may
/// have been lowered.
pub fn refusal_of_recreation(state: &State, kind: &Kind, object: &Value, now: Timestamp) -> Option<String> {
    let wanted = usage(kind, object, now);
    quotas_of(state, kind, object).find_map(|quota| {
        let name = text(&quota["metadata"]["name"]);
        if let Some(why) = missing_requirements(kind, object, &amounts(&quota["status"]["hard"])) {
            return Some(format!("quota {name} says that it {why}"));
        }
        let mut charged = wanted.iter().filter(|(_, amount)| amount.sign() > 0);
        charged.find_map(|(resource, _)| excess(&quota, resource, Quantity::ZERO))
    })
}

/// The usage that several planned changes add to quotas.
#[derive(Debug, Default)]
pub struct PlannedUsage {
    /// By the namespace and the name of a quota.
    added: BTreeMap<(String, String), Amounts>,
}

impl PlannedUsage {
    /// Adds the change of an object from `old` to `new`, or its creation.
    ///
    /// # Errors
    /// Why a quota would refuse the change after the earlier ones. It is then not added.
    pub fn add(
        &mut self,
        state: &State,
        kind: &Kind,
        old: Option<&Value>,
        new: &Value,
        now: Timestamp,
    ) -> Result<(), String> {
        let before = old.map(|old| usage(kind, old, now)).unwrap_or_default();
        let mut more = usage(kind, new, now);
        for (resource, amount) in &mut more {
            *amount = amount.minus(before.get(resource).copied().unwrap_or(Quantity::ZERO));
        }
        more.retain(|_, amount| amount.sign() > 0);
        let mut sums = Vec::new();
        for quota in quotas_of(state, kind, new) {
            let metadata = &quota["metadata"];
            let key = (text(&metadata["namespace"]).to_owned(), text(&metadata["name"]).to_owned());
            let mut sum = self.added.get(&key).cloned().unwrap_or_default();
            add(&mut sum, &more);
            if let Some(reason) = more.keys().find_map(|resource| excess(&quota, resource, *sum.get(resource)?)) {
                return Err(reason);
            }
            sums.push((key, sum));
        }
        self.added.extend(sums);
        Ok(())
    }
}

fn quotas_of(state: &State, kind: &Kind, object: &Value) -> impl Iterator<Item = Value> + use<> {
    let resource = "resourcequotas".into();
    let all = state.list_in(&resource, text(&object["metadata"]["namespace"])).filter_map(|stored| value_of(stored));
    all.filter(|quota| fits_scopes(quota, kind, object)).collect::<Vec<_>>().into_iter()
}

/// Describes how a quota's usage of a resource exceeds its limit, once it has grown by `more`.
fn excess(quota: &Value, resource: &str, more: Quantity) -> Option<String> {
    let hard = *amounts(&quota["status"]["hard"]).get(resource)?;
    let used = amounts(&quota["status"]["used"]).get(resource).copied().unwrap_or(Quantity::ZERO).plus(more);
    let name = text(&quota["metadata"]["name"]);
    (used > hard).then(|| format!("quota {name} limits {resource} to {hard}, and {used} would be used"))
}
