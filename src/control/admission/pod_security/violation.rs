//! A violation of a Pod Security Standard, and its text.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;

use crate::values::{list, text};

/// A failed check.
#[derive(Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the check, by which violations are sorted.
    pub check: &'static str,
    /// Short description.
    pub reason: String,
    /// Details, as the containers and values.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.detail.is_empty() {
            out.write_str(&self.reason)
        } else {
            write!(out, "{} ({})", self.reason, self.detail)
        }
    }
}

/// All containers of a pod: init containers, containers and ephemeral containers.
pub fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainers", "containers", "ephemeralContainers"].iter().flat_map(|field| list(&pod["spec"][*field]))
}

/// The name of a container.
pub fn name(container: &Value) -> String {
    text(&container["name"]).to_owned()
}

/// Several names in quotes.
pub fn quoted<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("{:?}", name.as_ref())).collect();
    names.join(", ")
}

/// The singular or the plural of a word.
pub fn plural(one: &str, many: &str, count: usize) -> String {
    if count == 1 { one.to_owned() } else { many.to_owned() }
}

/// `container "a"`, `containers "a", "b"`.
pub fn named(names: &[String]) -> String {
    format!("{} {}", plural("container", "containers", names.len()), quoted(names))
}

/// The security contexts with forbidden values: that of the pod, and those of its containers.
#[derive(Default)]
pub struct Setters {
    pod: bool,
    containers: Vec<String>,
    /// The forbidden values.
    pub values: BTreeSet<String>,
}

impl Setters {
    /// Finds them in a pod; `bad` returns the forbidden values of one security context.
    pub fn find(pod: &Value, bad: impl Fn(&Value) -> Vec<String>) -> Self {
        let mut found = Self::default();
        let own = bad(&pod["spec"]["securityContext"]);
        found.pod = !own.is_empty();
        found.values.extend(own);
        for container in containers(pod) {
            let values = bad(&container["securityContext"]);
            if !values.is_empty() {
                found.containers.push(name(container));
                found.values.extend(values);
            }
        }
        found
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        !self.pod && self.containers.is_empty()
    }

    /// `pod and containers "a", "b"`.
    pub fn who(&self) -> String {
        let mut parts = Vec::new();
        if self.pod {
            parts.push("pod".to_owned());
        }
        if !self.containers.is_empty() {
            parts.push(named(&self.containers));
        }
        parts.join(" and ")
    }
}
