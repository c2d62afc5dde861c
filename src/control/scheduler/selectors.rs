//! Selectors of labels, as objects have them.

use std::collections::HashMap;

use objects::selector::Labels;
use serde_json::Value;

pub(crate) const HOST: &str = "kubernetes.io/hostname";
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";

/// Labels in the form of the indexed metadata.
pub(crate) type LabelPairs = Vec<(Box<str>, Box<str>)>;

/// The labels of each namespace, by name.
pub(crate) type Namespaces = HashMap<String, LabelPairs>;

/// Parses a `LabelSelector`; an absent or invalid one selects nothing.
pub(crate) fn read_selector<T: k8s_openapi::serde::Serialize>(selector: Option<&T>) -> Labels {
    let value = selector.and_then(|selector| serde_json::to_value(selector).ok()).unwrap_or(Value::Null);
    Labels::from_value(&value).unwrap_or_else(|_| Labels::nothing())
}
