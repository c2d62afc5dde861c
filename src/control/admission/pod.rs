//! Total requests and limits of a pod, by resource.
//!
//! As upstream's `component-helpers/resource/helpers.go`; the quantities keep their format, because refusals quote
//! them.

// TODO: `fit/amounts.rs` computes the same totals; merge the two.

use std::collections::BTreeMap;

use objects::quantity::Quantity;
use serde_json::{Value, json};

use crate::values::list;

/// Amounts by resource.
pub type Amounts = BTreeMap<String, Quantity>;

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
        let known = sum.get(name).copied().unwrap_or(Quantity::ZERO);
        sum.insert(name.clone(), known.plus(*amount));
    }
}

fn raise(sum: &mut Amounts, other: &Amounts) {
    for (name, amount) in other {
        if sum.get(name).is_none_or(|known| known < amount) {
            sum.insert(name.clone(), *amount);
        }
    }
}

/// The total `requests` or `limits` (`side`) of a pod: the sum of its containers, or its largest init container where
/// that is more; restartable init containers add up. Resources of the pod itself replace the sum.
pub fn pod_total(spec: &Value, side: &str) -> Amounts {
    let mut total = Amounts::new();
    for container in list(&spec["containers"]) {
        add(&mut total, &amounts(&container["resources"][side]));
    }
    let (mut beside, mut peak) = (Amounts::new(), Amounts::new());
    for container in list(&spec["initContainers"]) {
        let wanted = amounts(&container["resources"][side]);
        if container["restartPolicy"] == "Always" {
            add(&mut total, &wanted);
            add(&mut beside, &wanted);
        } else {
            // Of resources that it does not name, it needs no more than the sidecars, which are in the total.
            let mut together = wanted;
            together
                .iter_mut()
                .for_each(|(name, amount)| *amount = beside.get(name).map_or(*amount, |more| amount.plus(*more)));
            raise(&mut peak, &together);
        }
    }
    raise(&mut total, &peak);
    total.extend(amounts(&spec["resources"][side]));
    total
}

/// [`pod_total`] with the overhead of the pod; for limits only where there is a limit.
pub fn pod_total_with_overhead(spec: &Value, side: &str) -> Amounts {
    let mut total = pod_total(spec, side);
    let mut overhead = amounts(&spec["overhead"]);
    if side == "limits" {
        overhead.retain(|name, _| total.contains_key(name));
    }
    add(&mut total, &overhead);
    total
}
