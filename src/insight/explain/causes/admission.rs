//! Pods that admission refuses to create, and extension servers that do not answer.

use objects::Key;
use serde::Deserialize;
use state::Stored;

use super::diagnosis::Diagnosis;
use crate::finding::{Cause, ObjectRef};
use crate::inspector::{Inspector, Lookup};
use crate::summaries::{self, Basic};

const CONFIGURATIONS: [&str; 2] = [
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    webhooks: Vec<Webhook>,
}

impl views::View for Configuration {}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Webhook {
    name: String,
    client_config: Backend,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ApiService {
    spec: Backend,
}

impl views::View for ApiService {}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Backend {
    service: Option<ServiceName>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServiceName {
    namespace: String,
    name: String,
}

/// The text between two marks.
fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(start)?;
    Some(rest.split_once(end).map_or(rest, |(inside, _)| inside))
}

/// A refusal without the name of the object, which differs with each attempt.
pub(super) fn reason(message: &str) -> &str {
    message.split_once("forbidden: ").map_or(message, |(_, reason)| reason)
}

/// Reads the refusal of a workload's pod. Its words are those of Kubernetes' admission plugins.
pub(super) fn refusal<'a>(view: &Inspector<'a>, owner: &ObjectRef, message: &str) -> Diagnosis<'a> {
    let (namespace, edit) = (&owner.namespace, owner.kubectl("edit"));
    let quota = |name: &str| view.name(&Key::new("resourcequotas", namespace, name));
    let finding = if let Some(webhook) = between(message, "failed calling webhook \"", "\"") {
        return dead_webhook(view, webhook, message);
    } else if let Some(webhook) = between(message, "admission webhook \"", "\"") {
        let finding = Cause::WebhookDenied.problem(format!("Webhook {webhook} refuses the pods of {owner}."));
        finding.fix("Change the pod template as the webhook demands.").run(edit)
    } else if let Some(policy) = between(message, "olicy '", "' with binding") {
        let finding = Cause::PolicyDenied.problem(format!("Admission policy {policy} refuses the pods of {owner}."));
        finding.fix("Change the pod template as the policy demands.").run(edit)
    } else if let Some(name) = between(message, "exceeded quota: ", ",") {
        let finding = Cause::Quota.problem(format!("{} is used up, so new pods are refused.", quota(name)));
        finding.fix("Raise the quota, lower the requests, or remove other pods.").run(quota(name).kubectl("describe"))
    } else if let Some(name) = between(message, "failed quota: ", ":") {
        let finding = Cause::Quota.problem(format!("{} requires requests or limits that {owner} lacks.", quota(name)));
        finding.fix("Set them for every container, or add a LimitRange with defaults.").run(edit)
    } else if message.contains(" usage per ") || message.contains("limit to request ratio per") {
        let finding = Cause::LimitRange.problem(format!("A LimitRange refuses the resources of {owner}."));
        finding.fix("Bring the requests and limits within the range.").run(edit)
    } else if let Some(level) = between(message, "violates PodSecurity \"", "\"") {
        let finding = Cause::PodSecurity.problem(format!("Pod Security level {level} refuses the pods of {owner}."));
        let remedy = "Change the security context, or the namespace's label pod-security.kubernetes.io/enforce.";
        finding.fix(remedy).run(edit)
    } else if let Some(account) = between(message, "serviceaccount \"", "\"") {
        let finding = Cause::PodRefused.problem(format!("ServiceAccount {namespace}/{account} does not exist."));
        finding.fix("Create it, or correct serviceAccountName.").run(edit)
    } else {
        let reason = reason(message);
        let finding = Cause::PodRefused.problem(format!("The pods of {owner} are refused: {reason}"));
        return finding.fix("Correct the pod template.").run(edit).into();
    };
    finding.because(message).into()
}

fn dead_webhook<'a>(view: &Inspector<'a>, name: &str, message: &str) -> Diagnosis<'a> {
    let mut finding = Cause::WebhookUnavailable
        .problem(format!("Webhook {name} does not answer, so new pods are refused."))
        .because(message)
        .fix("Restore its server. If it was uninstalled, delete its configuration.");
    let mut configurations = CONFIGURATIONS.into_iter().flat_map(|resource| view.list(resource, ""));
    let found = configurations.find_map(|stored| {
        let webhook = stored.decode::<Configuration>().ok()?.webhooks.into_iter().find(|one| one.name == name)?;
        Some((stored, webhook.client_config))
    });
    let Some((configuration, backend)) = found else { return finding.into() };
    finding = finding.run(view.name(&configuration.key).kubectl("get -o yaml"));
    let (evidence, service) = serving(view, &backend);
    Diagnosis::from(finding.because_of(evidence)).then(service)
}

/// The Service of an extension server, and what is known about it.
fn serving<'a>(view: &Inspector<'a>, backend: &Backend) -> (Option<String>, Option<&'a Stored>) {
    let Some(ServiceName { namespace, name }) = &backend.service else { return (None, None) };
    match view.get("services", namespace, name) {
        Lookup::Found(service) => (Some(format!("It is served by Service {namespace}/{name}.")), Some(service)),
        Lookup::Missing => (Some(format!("Its Service {namespace}/{name} does not exist.")), None),
        Lookup::Hidden => (None, None),
    }
}

pub(super) fn of_api_service<'a>(view: &Inspector<'a>, stored: &Stored) -> Diagnosis<'a> {
    let basic = summaries::of::<Basic>(stored);
    let Some(condition) = basic.status.conditions.with("Available", "False") else { return Diagnosis::default() };
    let (name, keeps) = (view.name(&stored.key), basic.status.conditions.with("KeepsNamespacedObjects", "True"));
    let (evidence, service) = serving(view, &stored.decode::<ApiService>().unwrap_or_default().spec);
    let finding = Cause::ApiServiceUnavailable
        .problem(format!("The aggregated server of {name} is unavailable."))
        .because(&condition.message)
        .because_of(evidence)
        .because_of(keeps.map(|_| "Until it is back, no namespace can finish its deletion.".to_owned()))
        .fix("Restore the server. If it was uninstalled, delete the APIService.");
    Diagnosis::from(finding.run(name.kubectl("describe"))).then(service)
}
