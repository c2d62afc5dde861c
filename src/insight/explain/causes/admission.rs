//! Pods that admission refuses to create, and extension servers that do not answer.

use k8s_openapi::api::core::v1::Service;
use objects::Key;
use serde::Deserialize;
use serde_json::json;
use state::Stored;

use super::diagnosis::{Diagnosis, PATIENCE_SECONDS};
use super::{backends, candidates, full_state, limit_range, node, quota, template};
use crate::finding::{Cause, Finding, ObjectRef, Severity};
use crate::inspector::{Inspector, Lookup};
use crate::summaries::{self, Basic, PodHealth, Workload};
use crate::text::{between, names, quoted};

/// How long the pod of an extension server may take to answer.
const START_SECONDS: i64 = 120;
const HTTPS_PORT: i32 = 443;
/// The resources that configure admission webhooks.
pub(crate) const WEBHOOKS: [&str; 2] = [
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
    failure_policy: String,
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
    port: Option<i32>,
}

/// A refusal without the name of the object, which differs with each attempt.
pub(super) fn reason(message: &str) -> &str {
    message.split_once("forbidden: ").map_or(message, |(_, reason)| reason)
}

/// Reads the refusal of a workload's pod. Its words are those of Kubernetes' admission plugins.
pub(super) fn refusal<'a>(view: &Inspector<'a>, owner: &ObjectRef, message: &str) -> Diagnosis<'a> {
    if let Some(finding) = full_state::refusal(view, owner, message) {
        return finding.into();
    }
    let (namespace, edit) = (&owner.namespace, owner.kubectl("edit"));
    let finding = if let Some(webhook) = between(message, "failed calling webhook \"", "\"") {
        return dead_webhook(view, webhook, message);
    } else if let Some(webhook) = between(message, "admission webhook \"", "\"") {
        let finding = Cause::WebhookDenied.problem(format!("Webhook {webhook} refuses the pods of {owner}."));
        finding.fix("Change the pod template as the webhook demands.").run(edit)
    } else if let Some(policy) = between(message, "olicy '", "' with binding") {
        let finding = Cause::PolicyDenied.problem(format!("Admission policy {policy} refuses the pods of {owner}."));
        finding.fix("Change the pod template as the policy demands.").run(edit)
    } else if let Some(finding) =
        quota::exceeded(view, owner, message).or_else(|| limit_range::refusal(view, owner, reason(message)))
    {
        finding
    } else if let Some(name) = between(message, "failed quota: ", ":") {
        let name = view.name(&Key::new("resourcequotas", namespace, name));
        Cause::Quota
            .problem(format!("{name} requires requests or limits that {owner} lacks."))
            .adding(message.split_once("must specify ").map(|(_, what)| format!("it must specify {what}")))
            .fix("Set them for every container, or add a LimitRange with defaults.")
            .run(edit)
    } else if let Some(level) = between(message, "violates PodSecurity \"", "\"") {
        let finding = Cause::PodSecurity.problem(format!("Pod Security level {level} refuses the pods of {owner}."));
        let remedy = "Change the security context, or the namespace's label pod-security.kubernetes.io/enforce.";
        finding.fix(remedy).run(edit)
    } else if let Some(finding) = missing_reference(view, owner, message) {
        finding
    } else {
        let reason = reason(message);
        let finding = Cause::PodRefused.problem(format!("The pods of {owner} are refused: {reason}"));
        let finding = finding.because_of(unknown_volume(view, owner, reason));
        return finding.fix("Correct the pod template.").run(edit).into();
    };
    finding.because(message).into()
}

/// The volumes of a workload whose pods mount one that it lacks.
fn unknown_volume(view: &Inspector<'_>, owner: &ObjectRef, reason: &str) -> Option<String> {
    let mount = between(reason.split_once("volumeMounts[")?.1, "].name: Not found: \"", "\"")?;
    let object = view.lookup(&owner.key()).found()?.to_value().ok()?;
    let named = |list: &str, name: &str, what: &str| -> Vec<String> {
        let items = object.pointer(list).and_then(|list| list.as_array()).into_iter().flatten();
        items.filter_map(|item| Some(format!("the {what} {}", item.pointer(name)?))).collect()
    };
    let templates = named("/spec/volumeClaimTemplates", "/metadata/name", "volumeClaimTemplate");
    let all = [templates, named("/spec/template/spec/volumes", "/name", "volume")].concat();
    let known = if all.is_empty() { "no volume".to_owned() } else { format!("only {}", names(&all)) };
    Some(format!("A container mounts {mount:?}, but {owner} has {known}."))
}

/// An object that admission looks up for a pod, and that does not exist.
fn missing_reference(view: &Inspector<'_>, owner: &ObjectRef, message: &str) -> Option<Finding> {
    let references = [
        ("serviceaccount \"", "\"", "serviceaccounts", &*owner.namespace, "serviceAccountName"),
        ("no PriorityClass with name ", " ", "priorityclasses.scheduling.k8s.io", "", "priorityClassName"),
        ("pod rejected: RuntimeClass \"", "\"", "runtimeclasses.node.k8s.io", "", "runtimeClassName"),
    ];
    let (key, field) = references.into_iter().find_map(|(start, end, resource, namespace, field)| {
        Some((Key::new(resource, namespace, between(message, start, end)?), field))
    })?;
    if view.lookup(&key).found().is_some() {
        return Some(
            Cause::Starting.notice(format!("{} exists by now, and {owner} retries its pods.", view.name(&key))),
        );
    }
    let repair = match candidates::evident_typo(view, &key) {
        Some(near) => view
            .lookup(&owner.key())
            .found()
            .and_then(|owner| template::patch(view, owner, &json!({"spec": {field: near}}))),
        None if key.namespace.is_empty() || key.name.starts_with('-') => None,
        None => Some(format!("kubectl create serviceaccount -n {} {}", key.namespace, quoted(&key.name))),
    };
    let finding = Cause::PodRefused.problem(format!("{} does not exist.", view.name(&key)));
    Some(
        finding
            .because_of(candidates::similar(view, &key))
            .fix(format!("Create it, or correct {field}."))
            .run(owner.kubectl("edit"))
            .repair(repair),
    )
}

/// Webhooks that refuse all their requests because their Service is gone, and the Services of the others.
pub(super) fn of_configuration<'a>(view: &Inspector<'a>, stored: &Stored) -> Diagnosis<'a> {
    let (name, configuration) = (view.name(&stored.key), summaries::of::<Configuration>(stored));
    let is_old = view.seconds_since(summaries::of::<Basic>(stored).metadata.creation_timestamp) > PATIENCE_SECONDS;
    configuration.webhooks.iter().fold(Diagnosis::default(), |diagnosis, webhook| {
        let Some(service) = &webhook.client_config.service else { return diagnosis };
        let key = Key::new("services", &service.namespace, &service.name);
        let finding = view.lookup(&key).is_missing().then(|| {
            Cause::WebhookUnavailable
                .problem(format!("{name} calls {}, which does not exist.", view.name(&key)))
                .because(format!("Its webhook {} has the failurePolicy {}.", webhook.name, webhook.failure_policy))
                .fix("Restore its server. If it was uninstalled, delete the configuration.")
                .run(name.kubectl("get -o yaml"))
                .only_if(is_old && webhook.failure_policy != "Ignore")
        });
        diagnosis.and(finding).then(view.lookup(&key).found())
    })
}

fn dead_webhook<'a>(view: &Inspector<'a>, name: &str, message: &str) -> Diagnosis<'a> {
    let mut finding = Cause::WebhookUnavailable
        .problem(format!("Webhook {name} does not answer, so new pods are refused."))
        .because(message)
        .fix("Restore its server. If it was uninstalled, delete its configuration.");
    let mut configurations = WEBHOOKS.into_iter().flat_map(|resource| view.list(resource, ""));
    let found = configurations.find_map(|stored| {
        let webhook = stored.decode::<Configuration>().ok()?.webhooks.into_iter().find(|one| one.name == name)?;
        Some((stored, webhook.client_config))
    });
    let Some((configuration, backend)) = found else { return finding.into() };
    let configuration = view.name(&configuration.key);
    finding = finding.because(format!("It belongs to {configuration}.")).run(configuration.kubectl("get -o yaml"));
    let (evidence, service) = serving(view, &backend);
    let port = backend.service.as_ref().and_then(|service| service.port).unwrap_or(HTTPS_PORT);
    let certificate =
        ["x509", "peer certificate", "certificate verif"].iter().any(|it| message.contains(it)).then(|| {
            let why = "its certificate is expired, lacks the Service's name, or does not match the caBundle";
            (why.to_owned(), "Renew the certificate, and put its issuer into the caBundle.")
        });
    if let Some((why, remedy)) = service.and_then(|service| unreachable(view, service, name, port)).or(certificate) {
        finding = finding.adding(Some(why)).fix(remedy);
    }
    Diagnosis::from(finding.because_of(evidence).only_if(!is_starting(view, service))).then(service)
}

/// Why a webhook cannot answer through its Service until somebody acts, and the remedy.
fn unreachable(view: &Inspector<'_>, stored: &Stored, webhook: &str, port: i32) -> Option<(String, &'static str)> {
    let service = stored.typed::<Service>().ok()?;
    let (spec, selector) = (service.spec.as_ref()?, backends::selector(service.spec.as_ref()?)?);
    let ports: Vec<String> = spec.ports.iter().flatten().map(|one| one.port.to_string()).collect();
    if !ports.is_empty() && !ports.contains(&port.to_string()) {
        let why = format!("it is called on port {port}, but {} has only {}", view.name(&stored.key), names(&ports));
        return Some((why, "Correct the port in its clientConfig, or in the Service."));
    }
    let server = view.readable("deployments.apps", &stored.key.namespace).into_iter().find(|one| {
        let workload = summaries::of::<Workload>(one);
        let refusal = workload.status.conditions.with("ReplicaFailure", "True");
        refusal.is_some_and(|one| one.message.contains(&format!("webhook \"{webhook}\"")))
            && workload.status.replicas == 0
            && selector.matches_value(&json!(workload.spec.template.metadata.labels))
    })?;
    let why = format!("it also blocks the pods of its own server, {}", view.name(&server.key));
    Some((why, "Exclude that namespace with a namespaceSelector, or set the failurePolicy Ignore until it runs."))
}

/// The Service of an extension server, and what is known about it.
fn serving<'a>(view: &Inspector<'a>, backend: &Backend) -> (Option<String>, Option<&'a Stored>) {
    let Some(ServiceName { namespace, name, .. }) = &backend.service else { return (None, None) };
    match view.get("services", namespace, name) {
        Lookup::Found(service) => (Some(format!("It is served by Service {namespace}/{name}.")), Some(service)),
        Lookup::Missing => (Some(format!("Its Service {namespace}/{name} does not exist.")), None),
        Lookup::Hidden => (None, None),
    }
}

/// Whether a pod of an extension server is starting, or waits for its node to finish a planned reboot.
fn is_starting(view: &Inspector<'_>, service: Option<&Stored>) -> bool {
    let pods = service.and_then(|stored| {
        let selector = backends::selector(stored.typed::<Service>().ok()?.spec.as_ref()?)?;
        Some(view.select("pods", &stored.key.namespace, &selector))
    });
    pods.unwrap_or_default().into_iter().any(|pod| {
        let (health, node) = (PodHealth::of(pod), pod.meta().field("spec.nodeName"));
        let patience = if health.is_ready { PATIENCE_SECONDS } else { START_SECONDS };
        let is_new = view.seconds_since(summaries::of::<Basic>(pod).metadata.creation_timestamp) <= patience;
        let is_on_track =
            matches!(&*health.state, "Pending" | "ContainerCreating" | "PodInitializing" | "NotReady" | "Running");
        is_new && is_on_track && health.restarts == 0 && !node.is_empty()
            || node::failure(view, node).is_some_and(|failure| failure.severity == Severity::Notice)
    })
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
    Diagnosis::from(finding.run(name.kubectl("describe")).only_if(!is_starting(view, service))).then(service)
}
