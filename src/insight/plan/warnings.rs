//! Tells the findings that make a change fail from those that it completes with. Pure.
//!
//! Published manifests serve many setups, so they have Services and ports that lead nowhere in this one.

use std::collections::BTreeMap;

use explain::summaries::Workload;
use explain::{Cause, Finding, ObjectRef};
use k8s_openapi::api::core::v1::Service;
use objects::kind;
use plan_model::{Action, Plan, Tool};
use state::State;

use crate::creators::{is_part_of, selector_is_misspelt};

/// Moves findings to the warnings, and drops those that a dependency explains. `state` is the result of the change.
pub(crate) fn separate(state: &State, plan: &mut Plan) {
    let actions = plan.objects.iter().map(|one| (&one.object, one.action)).collect();
    let change = Change { state, actions, is_chart: plan.tool == Some(Tool::Helm) };
    plan.findings.retain(|finding| {
        finding.cause != Cause::SelectorMatchesNothing
            || !plan.dependencies.iter().any(|one| finding.affected.contains(&one.object))
    });
    plan.warnings = plan.findings.extract_if(.., |finding| change.completes_with(finding)).collect();
    let unmatched = plan.warnings.iter().filter(|finding| finding.cause == Cause::SelectorMatchesNothing);
    for service in unmatched.flat_map(|finding| &finding.affected).filter(|object| object.resource == "services") {
        if let Some(resource) = change.selected_resource(service) {
            plan.notes.push(format!(
                "{service} is assumed to get its pods from the operator of {resource}, which the plan did not find."
            ));
        }
    }
}

struct Change<'a> {
    state: &'a State,
    actions: BTreeMap<&'a ObjectRef, Action>,
    is_chart: bool,
}

impl Change<'_> {
    fn completes_with(&self, finding: &Finding) -> bool {
        // The change must not break what is not its own.
        if !finding.affected.iter().all(|object| self.actions.contains_key(object)) {
            return false;
        }
        match finding.cause {
            Cause::IngressClass => self.is_chart && self.state.count(&"ingressclasses.networking.k8s.io".into()) == 0,
            cause => {
                let service = finding.affected.iter().find(|object| object.resource == "services");
                service.and_then(|service| self.is_spare(service, cause)).unwrap_or(false)
            }
        }
    }

    /// Whether a Service, or one of its ports, is presumably for a feature that is not in use.
    fn is_spare(&self, name: &ObjectRef, cause: Cause) -> Option<bool> {
        let spec = self.state.get(&name.key())?.decode::<Service>().ok()?.spec?;
        let is_new = self.actions.get(name) == Some(&Action::Create);
        match cause {
            Cause::TargetPort | Cause::NetworkPolicy | Cause::SelectorTooWide => Some(self.is_chart && is_new),
            Cause::SelectorMatchesNothing => {
                let is_neighbor = |other: &&ObjectRef| {
                    other.namespace == name.namespace && Workload::RESOURCES.contains(&&*other.resource)
                };
                // Monitoring finds the pods of others in this way.
                let is_for_discovery =
                    spec.cluster_ip.as_deref() == Some("None") && !self.actions.keys().any(is_neighbor);
                let is_misspelt = selector_is_misspelt(self.state, &name.namespace, &spec.selector?);
                let is_for_operator = self.selected_resource(name).is_some();
                Some(is_new && !is_misspelt && (self.is_chart || is_for_discovery || is_for_operator))
            }
            _ => None,
        }
    }

    /// The custom resource of the change whose kind and name are in the selector of a Service. Its operator may be
    /// installed later, or run outside the cluster.
    fn selected_resource(&self, service: &ObjectRef) -> Option<&ObjectRef> {
        let selector = self.state.get(&service.key())?.decode::<Service>().ok()?.spec?.selector?;
        self.actions.keys().copied().find(|object| {
            let kind_name = object.kind.to_lowercase();
            kind::by_resource(&object.key().resource).is_none()
                && (object.namespace.is_empty() || object.namespace == service.namespace)
                && self.state.get(&object.key()).is_some()
                && selector.values().any(|value| is_part_of(&object.name, value))
                && selector.keys().chain(selector.values()).any(|text| text.to_lowercase().contains(&kind_name))
        })
    }
}
