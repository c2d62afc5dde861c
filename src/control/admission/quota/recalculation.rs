//! Recalculation of a quota's usage: counted once from all objects of its namespace, then kept up to date from events.

use std::collections::BTreeSet;

use jiff::Timestamp;
use objects::managed_fields::Manager;
use objects::pod_resources::{Amounts, add, amounts, to_value};
use objects::quantity::Quantity;
use objects::{Kind, Resource, kind};
use serde_json::{Value, json};
use state::{Event, EventKind, State, Stored, Term};

use super::usage::{count_name, fits_scopes, overdue_at, resource_of, usage};
use crate::values::value_of;

/// The recalculated status of a quota.
#[derive(Debug, Clone, PartialEq)]
pub struct Recalculation {
    /// The status.
    pub status: Value,
    /// When it changes without a write: a deleted pod no longer counts after its grace period.
    pub again_at: Option<Timestamp>,
}

/// The usage of one quota by the objects of its namespace.
#[derive(Debug, Clone)]
pub struct Tally {
    namespace: String,
    /// The quota, with its spec only.
    quota: Value,
    hard: Amounts,
    resources: BTreeSet<Resource>,
    /// The usage of all objects, except pods that are being deleted, whose usage depends on the time.
    used: Amounts,
    /// Whether something was subtracted from a sum that had reached the largest quantity.
    is_inexact: bool,
}

impl Tally {
    /// Counts the objects of a namespace in this state.
    pub fn count(state: &State, namespace: &str, quota: &Value) -> Self {
        let hard = amounts(&quota["spec"]["hard"]);
        let mut tally = Self {
            namespace: namespace.to_owned(),
            quota: json!({"spec": quota["spec"]}),
            resources: hard.keys().map(|name| resource_of(name)).filter(|one| one.as_str() != "events").collect(),
            used: hard.keys().map(|name| (name.clone(), Quantity::ZERO)).collect(),
            hard,
            is_inexact: false,
        };
        for resource in tally.resources.clone() {
            for stored in state.list_in(&resource, namespace) {
                let more = tally.lasting_usage(stored);
                add(&mut tally.used, &more);
            }
        }
        tally
    }

    /// Whether the tally holds for this version of its quota; if not, it has to be counted again.
    pub fn is_valid_for(&self, quota: &Value) -> bool {
        !self.is_inexact && self.quota["spec"] == quota["spec"]
    }

    /// The resources whose events [`Tally::apply`] needs.
    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.resources.iter()
    }

    /// Accounts for a change after the state that was counted. Each must be applied exactly once.
    pub fn apply(&mut self, event: &Event) {
        let key = event.key();
        if *key.namespace != *self.namespace || !self.resources.contains(&key.resource) {
            return;
        }
        if event.kind == EventKind::Updated && !needs_recalculation(event) {
            return;
        }
        let less = event.previous.as_ref().map(|previous| self.lasting_usage(previous)).unwrap_or_default();
        for (name, amount) in less {
            let sum = self.used.entry(name).or_insert(Quantity::ZERO);
            self.is_inexact |= sum.to_bytes() == i64::MAX;
            *sum = sum.minus(amount);
        }
        if event.kind != EventKind::Deleted {
            let more = self.lasting_usage(&event.current);
            add(&mut self.used, &more);
        }
    }

    /// The status in the state up to which events were applied. A write of it must require that the quota has not
    /// changed since that state, so that no charge is lost.
    pub fn status(&self, state: &State, now: Timestamp) -> Recalculation {
        let (mut used, mut again_at) = (self.used.clone(), None);
        let pods = Resource::from("pods");
        if let Some(kind) = kind::by_resource(&pods).filter(|_| self.resources.contains(&pods)) {
            for pod in state.find(&pods, &self.namespace, Term::Deleting).filter_map(|pod| value_of(pod)) {
                let more = self.usage_at(kind, &pod, now);
                let end = overdue_at(&pod).filter(|at| *at >= now && !more.is_empty());
                again_at = [again_at, end].into_iter().flatten().min();
                add(&mut used, &more);
            }
        }
        Recalculation { status: json!({"hard": to_value(&self.hard), "used": to_value(&used)}), again_at }
    }

    fn is_scoped(&self) -> bool {
        !self.quota["spec"]["scopes"].is_null() || !self.quota["spec"]["scopeSelector"].is_null()
    }

    /// What an object adds to `used`.
    fn lasting_usage(&self, stored: &Stored) -> Amounts {
        let Some(kind) = kind::by_resource(&stored.key.resource) else {
            // Custom objects are only counted, and are in no scope.
            let count = Quantity::from_units(i64::from(!self.is_scoped()));
            return Amounts::from([(format!("count/{}", stored.key.resource), count)]);
        };
        if is_pod(kind) && stored.meta().deleting {
            return Amounts::new();
        }
        let count = count_name(kind);
        if !self.is_scoped() && self.hard.keys().all(|name| *name == count || resource_of(name) != stored.key.resource)
        {
            return Amounts::from([(count, Quantity::from_units(1))]);
        }
        // The time matters only for pods that are being deleted.
        value_of(stored).map(|object| self.usage_at(kind, &object, Timestamp::UNIX_EPOCH)).unwrap_or_default()
    }

    fn usage_at(&self, kind: &Kind, object: &Value, now: Timestamp) -> Amounts {
        let mut used = if fits_scopes(&self.quota, kind, object) { usage(kind, object, now) } else { Amounts::new() };
        used.retain(|name, _| self.hard.contains_key(name));
        used
    }
}

fn is_pod(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.kind == "Pod"
}

/// Whether a change may have released resources. Additional usage was charged when it was written.
pub fn needs_recalculation(event: &Event) -> bool {
    match event.kind {
        EventKind::Deleted => true,
        EventKind::Created => false,
        EventKind::Updated => match event.key().resource.as_str() {
            "pods" => event.previous.as_ref().is_some_and(|before| {
                let (old, new) = (before.meta(), event.current.meta());
                // Any new phase counts: a pod that was created together with its quota may not have been charged.
                old.deleting != new.deleting
                    || old.generation != new.generation
                    || old.field("status.phase") != new.field("status.phase")
            }),
            "services" | "persistentvolumeclaims" => true,
            "resourcequotas" => !only_charged(event),
            _ => false,
        },
    }
}

/// Whether an update has only changed `status.used`, by a charge or a recalculation. Updates by users also change
/// their entries in `managedFields`.
fn only_charged(event: &Event) -> bool {
    let rest = |stored: Option<&Stored>| {
        let mut value = stored.and_then(value_of)?;
        if let Some(status) = value["status"].as_object_mut() {
            status.remove("used");
        }
        if let Some(Value::Array(entries)) = value.pointer_mut("/metadata/managedFields") {
            entries.retain(|entry| {
                [Manager::API_SERVER, Manager::CONTROLLERS].iter().all(|own| entry["manager"] != own.name)
            });
        }
        Some(value)
    };
    let before = rest(event.previous.as_deref());
    before.is_some() && before == rest(Some(&event.current))
}

/// Whether a change of a quota may allow writes that it refused before.
pub fn may_admit_more(event: &Event) -> bool {
    let value = |stored: Option<&Stored>| stored.and_then(value_of).unwrap_or_default();
    let (old, new) = (value(event.previous.as_deref()), value(Some(&event.current)));
    let part = |value: &Value, field: &str| amounts(&value["status"][field]);
    let (used, hard) = (part(&new, "used"), part(&new, "hard"));
    let less = part(&old, "used").iter().any(|(name, before)| used.get(name).is_none_or(|now| now < before));
    let more = part(&old, "hard").iter().any(|(name, before)| hard.get(name).is_none_or(|now| now > before));
    event.kind == EventKind::Deleted || event.kind == EventKind::Updated && (less || more)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use objects::{Key, Object, managed_fields};
    use state::Revision;

    use super::*;

    #[test]
    fn usage_written_by_the_control_plane_is_a_charge_but_usage_written_by_a_user_is_not() {
        let (kind, now) = (kind::by_kind("v1", "ResourceQuota").unwrap(), "2026-01-01T00:00:00Z");
        let stored = |value: &Value| {
            let object = Arc::new(Object::new(kind, value).unwrap());
            Arc::new(Stored::new(Key::new("resourcequotas", "d", "q"), object, Revision(1), Revision(1)))
        };
        let mut old = json!({"metadata": {"name": "q", "uid": "u"}, "spec": {"hard": {"pods": "2"}}, "status": {}});
        managed_fields::track(kind, None, &mut old, Manager::updating("user"), now);
        for manager in [Manager::API_SERVER, Manager::CONTROLLERS, Manager::updating("user")] {
            let mut new = old.clone();
            new["status"]["used"] = json!({"pods": "1"});
            managed_fields::track(kind, Some(&old), &mut new, manager.through("status"), now);
            let event =
                Event { kind: EventKind::Updated, at_ms: 0, current: stored(&new), previous: Some(stored(&old)) };
            assert_eq!(only_charged(&event), manager.name != "user", "{manager:?}");
        }
    }
}
