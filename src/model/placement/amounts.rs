//! Resource amounts: the requests of a pod, the allocatable resources of a node, and whether they are sufficient.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use objects::pod_resources::{self, Accumulator, InitContainer};

type List = BTreeMap<String, Quantity>;

/// Amounts of the resources that pods share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Amounts {
    /// CPU time in thousandths of a core.
    pub cpu_milli: i64,
    /// Memory in bytes.
    pub memory: i64,
    /// Local disk in bytes.
    pub ephemeral_storage: i64,
    /// Number of pods.
    pub pods: i64,
    /// Extended resources (huge pages, devices) by name, in units.
    pub other: BTreeMap<String, i64>,
}

/// An insufficient resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InsufficientResource {
    /// Its name: `cpu`, `memory`, `ephemeral-storage`, `pods` or that of an extended resource.
    pub resource: String,
    /// Requested amount: cores in thousandths, bytes, or units.
    pub requested: i64,
    /// Amount in use.
    pub used: i64,
    /// Total amount.
    pub capacity: i64,
}

impl Amounts {
    /// Reads a resource list; what does not parse counts as none.
    pub fn of(list: Option<&List>) -> Self {
        Self::default().with(list.into_iter().flatten())
    }

    /// Replaces amounts by name; of those that have one name the last counts.
    fn with<'a>(mut self, list: impl Iterator<Item = (&'a String, &'a Quantity)>) -> Self {
        for (name, quantity) in list {
            self.set(name, parse(quantity));
        }
        self
    }

    /// Requests of a pod: its [`pod_resources::total`] and its overhead. A pod that is being resized also holds what was
    /// allocated before, and only that where its node can never give more.
    pub fn requested_by(pod: &Pod) -> Self {
        Self::requested_with_defaults(pod, &Self::default())
    }

    /// The same, where each container requests the `defaults` of the resources that it does not name.
    pub fn requested_with_defaults(pod: &Pod, defaults: &Self) -> Self {
        let Some(spec) = &pod.spec else {
            return Self { pods: 1, ..Self::default() };
        };
        let containers = spec.containers.iter().map(|container| of_container(pod, container, defaults));
        let init_containers = spec.init_containers.iter().flatten().map(|container| InitContainer {
            amounts: of_container(pod, container, defaults),
            is_sidecar: container.restart_policy.as_deref() == Some("Always"),
        });
        let pod_level = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let pod_level = pod_level.into_iter().flatten().map(|(name, quantity)| (name.as_str(), parse(quantity)));
        let mut total: Self = pod_resources::total(containers, init_containers, pod_level);
        total.add(&Self::of(spec.overhead.as_ref()));
        total.pods = 1;
        total
    }

    /// Adds `other`.
    pub fn add(&mut self, other: &Self) {
        self.add_standard(other);
        for (name, amount) in &other.other {
            let sum = self.other.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*amount);
        }
    }

    /// Which of these amounts are insufficient where `used` is taken of `offered`
    /// (`framework/plugins/noderesources/fit.go`).
    pub fn insufficient(&self, used: &Self, offered: &Self) -> Vec<InsufficientResource> {
        let mut missing = Vec::new();
        let mut ask = |resource: &str, requested: i64, used: i64, capacity: i64| {
            if !has_capacity(requested, used, capacity) {
                missing.push(InsufficientResource { resource: resource.to_owned(), requested, used, capacity });
            }
        };
        ask("pods", self.pods, used.pods, offered.pods);
        ask("cpu", self.cpu_milli, used.cpu_milli, offered.cpu_milli);
        ask("memory", self.memory, used.memory, offered.memory);
        ask("ephemeral-storage", self.ephemeral_storage, used.ephemeral_storage, offered.ephemeral_storage);
        for (name, amount) in &self.other {
            ask(name, *amount, used.extended(name), offered.extended(name));
        }
        missing
    }

    /// Whether none is [`insufficient`](Self::insufficient).
    #[inline]
    pub fn fits(&self, used: &Self, offered: &Self) -> bool {
        has_capacity(self.pods, used.pods, offered.pods)
            && has_capacity(self.cpu_milli, used.cpu_milli, offered.cpu_milli)
            && has_capacity(self.memory, used.memory, offered.memory)
            && has_capacity(self.ephemeral_storage, used.ephemeral_storage, offered.ephemeral_storage)
            && (self.other.is_empty() || self.extended_fit(used, offered))
    }

    fn extended_fit(&self, used: &Self, offered: &Self) -> bool {
        self.other.iter().all(|(name, amount)| has_capacity(*amount, used.extended(name), offered.extended(name)))
    }

    fn extended(&self, name: &str) -> i64 {
        self.other.get(name).copied().unwrap_or(0)
    }

    /// Adds the resources of `other` that have a field of their own.
    fn add_standard(&mut self, other: &Self) {
        self.cpu_milli = self.cpu_milli.saturating_add(other.cpu_milli);
        self.memory = self.memory.saturating_add(other.memory);
        self.ephemeral_storage = self.ephemeral_storage.saturating_add(other.ephemeral_storage);
        self.pods = self.pods.saturating_add(other.pods);
    }
}

impl Accumulator for Amounts {
    fn add_all(&mut self, other: &Self) {
        self.add(other);
    }

    fn add_to_present(&mut self, other: &Self) {
        self.add_standard(other);
        for (name, amount) in &mut self.other {
            *amount = amount.saturating_add(other.extended(name));
        }
    }

    fn raise_to(&mut self, other: &Self) {
        self.cpu_milli = self.cpu_milli.max(other.cpu_milli);
        self.memory = self.memory.max(other.memory);
        self.ephemeral_storage = self.ephemeral_storage.max(other.ephemeral_storage);
        for (name, amount) in &other.other {
            let known = self.other.entry(name.clone()).or_default();
            *known = (*known).max(*amount);
        }
    }

    fn set(&mut self, name: &str, amount: objects::quantity::Quantity) {
        match name {
            "cpu" => self.cpu_milli = amount.to_milli(),
            "memory" => self.memory = amount.to_bytes(),
            "ephemeral-storage" => self.ephemeral_storage = amount.to_bytes(),
            "pods" => self.pods = amount.to_bytes(),
            other => {
                self.other.insert(other.to_owned(), amount.to_bytes());
            }
        }
    }
}

#[inline]
fn has_capacity(requested: i64, used: i64, capacity: i64) -> bool {
    requested <= 0 || requested <= capacity.saturating_sub(used)
}

/// What does not parse counts as zero.
fn parse(quantity: &Quantity) -> objects::quantity::Quantity {
    quantity.0.parse().unwrap_or(objects::quantity::Quantity::ZERO)
}

fn of_container(pod: &Pod, container: &Container, defaults: &Amounts) -> Amounts {
    let Some(resources) = &container.resources else {
        return defaults.clone();
    };
    // The API defaults requests to limits; a pod that was stored without defaults is read the same way.
    let mut asked = defaults.clone().with(resources.limits.iter().chain(&resources.requests).flatten());
    let Some(status) = &pod.status else { return asked };
    let mut containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let granted = containers.find(|one| one.name == container.name).and_then(|one| one.allocated_resources.as_ref());
    let Some(granted) = granted.map(|list| defaults.clone().with(list.iter())) else { return asked };
    let never =
        status.conditions.iter().flatten().any(|condition| {
            condition.type_ == "PodResizePending" && condition.reason.as_deref() == Some("Infeasible")
        });
    if never {
        return granted;
    }
    asked.raise_to(&granted);
    asked
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn check(spec: Value, cpu_milli: i64, memory: i64) {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
        let amounts = Amounts::requested_by(&pod);
        assert_eq!((amounts.cpu_milli, amounts.memory, amounts.pods), (cpu_milli, memory, 1), "{spec}");
    }

    #[test]
    fn pod_request_is_the_larger_of_the_container_sum_and_the_largest_init_container() {
        let container =
            |cpu: &str, memory: &str| json!({"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}});
        let mut sidecar = container("100m", "5");
        sidecar["restartPolicy"] = json!("Always");
        check(json!({"containers": [{"name": "c"}]}), 0, 0);
        check(json!({"containers": [container("100m", "1Ki"), container("1", "1Ki")]}), 1100, 2048);
        check(json!({"containers": [container("100m", "10")], "initContainers": [container("2", "5")]}), 2000, 10);
        check(
            json!({"containers": [container("100m", "10")], "initContainers": [sidecar.clone(), container("1", "1")]}),
            1100,
            15,
        );
        check(
            json!({"containers": [container("100m", "10")], "initContainers": [container("1", "1"), sidecar]}),
            1000,
            15,
        );
        check(json!({"containers": [container("100m", "10")], "overhead": {"cpu": "50m"}}), 150, 10);
        check(json!({"containers": [container("100m", "10")], "resources": {"requests": {"cpu": "2"}}}), 2000, 10);
        let limits = json!({"limits": {"cpu": "1", "memory": "7"}, "requests": {"cpu": "200m"}});
        check(json!({"containers": [{"name": "c", "resources": limits}]}), 200, 7);
    }

    #[test]
    fn resizing_pod_reserves_the_larger_request_unless_the_resize_is_infeasible() {
        let pod = |asked: &str, granted: &str, reason: &str| -> Pod {
            serde_json::from_value(json!({
                "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": asked}}}]},
                "status": {
                    "containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                        "allocatedResources": {"cpu": granted}}],
                    "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
                },
            }))
            .expect("a pod")
        };
        for (asked, granted, reason, cores) in
            [("1", "2", "", 2), ("3", "2", "Deferred", 3), ("900", "2", "Infeasible", 2)]
        {
            let held = Amounts::requested_by(&pod(asked, granted, reason));
            assert_eq!(held.cpu_milli, cores * 1000, "{asked} {granted} {reason}");
        }
    }

    #[test]
    fn insufficient_resources_are_named_with_their_amounts() {
        let amounts = |cpu_milli, memory, pods, gpus| Amounts {
            cpu_milli,
            memory,
            pods,
            other: BTreeMap::from([("example.com/gpu".to_owned(), gpus)]),
            ..Amounts::default()
        };
        let (used, offered) = (amounts(500, 500, 1, 1), amounts(1000, 1000, 2, 1));
        for (wanted, expected) in [
            (amounts(500, 500, 1, 0), &[] as &[&str]),
            (amounts(501, 1, 1, 0), &["cpu"]),
            (amounts(1, 501, 1, 0), &["memory"]),
            (amounts(1, 1, 2, 0), &["pods"]),
            (amounts(1, 1, 1, 1), &["example.com/gpu"]),
            (Amounts { ephemeral_storage: 1, ..Amounts::default() }, &["ephemeral-storage"]),
            (amounts(501, 501, 2, 1), &["pods", "cpu", "memory", "example.com/gpu"]),
        ] {
            let found: Vec<String> = wanted.insufficient(&used, &offered).into_iter().map(|one| one.resource).collect();
            assert_eq!(found, expected, "{wanted:?}");
            assert_eq!(wanted.fits(&used, &offered), expected.is_empty(), "{wanted:?}");
        }
        // A resource that is not requested is never insufficient.
        assert!(Amounts::default().insufficient(&offered, &used).is_empty());
        let cpu = amounts(600, 0, 0, 0).insufficient(&used, &offered).pop().expect("cpu");
        assert_eq!((cpu.requested, cpu.used, cpu.capacity), (600, 500, 1000));
    }

    #[test]
    fn pod_level_huge_pages_replace_those_of_the_containers() {
        let pages = |amount: &str| json!({"requests": {"hugepages-2Mi": amount}});
        let spec = json!({"resources": pages("8Mi"), "containers": [{"name": "c", "resources": pages("2Mi")}]});
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        assert_eq!(Amounts::requested_by(&pod).other["hugepages-2Mi"], 8 << 20);
    }
}
