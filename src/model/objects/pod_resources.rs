//! Total requests and limits of a pod, by resource.
//!
//! Follows upstream's `component-helpers/resource/helpers.go`. [`total`] holds the rule for any representation of
//! amounts; the other functions apply it to a pod spec in JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::quantity::Quantity;
use crate::values::list;

/// Prefix of the names of huge pages, which cannot be overcommitted.
pub(crate) const HUGE_PAGES: &str = "hugepages-";

/// Amounts by resource. The quantities keep their format, because refusals quote them.
pub type Amounts = BTreeMap<String, Quantity>;

/// A representation of amounts that [`total`] can compute with.
pub trait Accumulator: Default {
    /// Adds all amounts of `other`.
    fn add_all(&mut self, other: &Self);

    /// Adds the amounts of `other` for the resources that `self` has an entry for.
    fn add_to_present(&mut self, other: &Self);

    /// Raises each amount to that of `other` where that is larger.
    fn raise_to(&mut self, other: &Self);

    /// Replaces the amount of one resource.
    fn set(&mut self, name: &str, amount: Quantity);
}

impl Accumulator for Amounts {
    fn add_all(&mut self, other: &Self) {
        add(self, other);
    }

    fn add_to_present(&mut self, other: &Self) {
        for (name, amount) in self.iter_mut() {
            if let Some(more) = other.get(name) {
                *amount = amount.plus(*more);
            }
        }
    }

    fn raise_to(&mut self, other: &Self) {
        for (name, amount) in other {
            if self.get(name).is_none_or(|known| known < amount) {
                self.insert(name.clone(), *amount);
            }
        }
    }

    fn set(&mut self, name: &str, amount: Quantity) {
        self.insert(name.to_owned(), amount);
    }
}

/// The requests or limits of an init container.
#[derive(Debug)]
pub struct InitContainer<A> {
    /// Its own amounts.
    pub amounts: A,
    /// Whether it keeps running beside the containers that start after it.
    pub is_sidecar: bool,
}

/// The total requests or limits of a pod, without its overhead: the sum of its containers and sidecars, or the largest
/// init container with the sidecars before it where that is more. Pod-level amounts replace the result.
pub fn total<'a, A: Accumulator>(
    containers: impl Iterator<Item = A>,
    init_containers: impl Iterator<Item = InitContainer<A>>,
    pod_level: impl Iterator<Item = (&'a str, Quantity)>,
) -> A {
    let (mut sum, mut sidecars, mut peak) = (A::default(), A::default(), A::default());
    for container in containers {
        sum.add_all(&container);
    }
    for mut container in init_containers {
        if container.is_sidecar {
            sum.add_all(&container.amounts);
            sidecars.add_all(&container.amounts);
        } else {
            // Of resources that it does not name, it needs no more than the sidecars, which are in the sum.
            container.amounts.add_to_present(&sidecars);
            peak.raise_to(&container.amounts);
        }
    }
    sum.raise_to(&peak);
    for (name, amount) in pod_level.filter(|(name, _)| is_pod_level(name)) {
        sum.set(name, amount);
    }
    sum
}

/// Whether a resource can be set for a pod as a whole.
pub(crate) fn is_pod_level(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with(HUGE_PAGES)
}

/// The [`total`] of the `requests` or `limits` (`side`) in a pod spec.
pub fn pod_total(spec: &Value, side: &str) -> Amounts {
    spec_total(spec, side, &amounts(&spec["resources"][side]))
}

/// [`pod_total`] with the overhead of the pod; for limits only where there is a limit other than zero.
pub fn pod_total_with_overhead(spec: &Value, side: &str) -> Amounts {
    let (mut sum, overhead) = (pod_total(spec, side), amounts(&spec["overhead"]));
    if side == "limits" {
        add_overhead_to_limits(&mut sum, overhead);
    } else {
        sum.add_all(&overhead);
    }
    sum
}

/// Adds the overhead of a pod to those of its total limits that are not zero.
pub fn add_overhead_to_limits(limits: &mut Amounts, mut overhead: Amounts) {
    // A limit of zero means that there is none.
    overhead.retain(|name, _| limits.get(name).is_some_and(|limit| limit.sign() != 0));
    limits.add_all(&overhead);
}

/// [`pod_total`] without the pod-level resources.
pub(crate) fn containers_total(spec: &Value, side: &str) -> Amounts {
    spec_total(spec, side, &Amounts::new())
}

fn spec_total(spec: &Value, side: &str, pod_level: &Amounts) -> Amounts {
    let read = |container: &Value| amounts(&container["resources"][side]);
    let init_containers = list(&spec["initContainers"]).iter().map(|container| InitContainer {
        amounts: read(container),
        is_sidecar: container["restartPolicy"] == "Always",
    });
    let pod_level = pod_level.iter().map(|(name, amount)| (name.as_str(), *amount));
    total(list(&spec["containers"]).iter().map(read), init_containers, pod_level)
}

/// Reads a resource list; invalid quantities are skipped.
pub fn amounts(value: &Value) -> Amounts {
    let entries = value.as_object().into_iter().flatten();
    entries.filter_map(|(name, amount)| Some((name.clone(), Quantity::from_value(amount).ok()?))).collect()
}

/// Amounts as a resource list.
pub fn to_value(amounts: &Amounts) -> Value {
    Value::Object(amounts.iter().map(|(name, amount)| (name.clone(), json!(amount.to_string()))).collect())
}

/// Adds `more` to `sum`.
pub fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let known = sum.entry(name.clone()).or_insert(Quantity::ZERO);
        *known = known.plus(*amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overhead_is_added_to_all_requests_but_only_to_nonzero_limits() {
        let amounts = json!({"cpu": "0", "memory": "2"});
        let spec = json!({"overhead": {"cpu": "1", "memory": "1", "ephemeral-storage": "1"},
            "containers": [{"resources": {"requests": amounts, "limits": amounts}}]});
        let requests = json!({"cpu": "1", "memory": "3", "ephemeral-storage": "1"});
        assert_eq!(to_value(&pod_total_with_overhead(&spec, "requests")), requests);
        assert_eq!(to_value(&pod_total_with_overhead(&spec, "limits")), json!({"cpu": "0", "memory": "3"}));
    }

    #[test]
    fn only_cpu_memory_and_huge_pages_are_replaced_at_pod_level() {
        let each =
            |amount: &str| json!({"requests": {"cpu": amount, "hugepages-2Mi": amount, "ephemeral-storage": amount}});
        let spec = json!({"resources": each("2"), "containers": [{"resources": each("1")}]});
        let expected = json!({"cpu": "2", "hugepages-2Mi": "2", "ephemeral-storage": "1"});
        assert_eq!(to_value(&pod_total(&spec, "requests")), expected);
    }
}
