//! What the scheduler keeps of PodDisruptionBudgets.

use std::collections::{BTreeMap, HashMap, HashSet};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use objects::selector::Labels;

use crate::pod::Template;
use crate::selectors::read_selector;

/// One budget.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    selector: Labels,
    /// How many more of its pods may be disrupted.
    pub allowed: i32,
    /// Names of pods whose disruption is counted already.
    pub disrupted: HashSet<String>,
}

/// All budgets, by namespace and name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Budgets(HashMap<String, BTreeMap<String, Budget>>);

impl Budgets {
    /// Adds, replaces or removes a budget.
    pub fn set(&mut self, namespace: &str, name: &str, budget: Option<PodDisruptionBudget>) {
        let known = self.0.entry(namespace.to_owned()).or_default();
        known.remove(name);
        if let Some(PodDisruptionBudget { spec, status, .. }) = budget {
            let status = status.unwrap_or_default();
            let budget = Budget {
                selector: read_selector(spec.and_then(|spec| spec.selector).as_ref()),
                allowed: status.disruptions_allowed.unwrap_or(0),
                disrupted: status.disrupted_pods.unwrap_or_default().into_keys().collect(),
            };
            known.insert(name.to_owned(), budget);
        }
        if known.is_empty() {
            self.0.remove(namespace);
        }
    }

    /// The budgets that select the pods of a template.
    pub fn of(&self, template: &Template) -> Vec<&Budget> {
        let budgets = self.0.get(&template.namespace).into_iter().flat_map(BTreeMap::values);
        budgets.filter(|budget| budget.selector.matches(&template.labels)).collect()
    }
}
