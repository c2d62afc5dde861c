//! Corner cases of causes, and the cost of a survey. `tests/api/insight/` stages the causes in real clusters.

mod autoscalers;
mod batch;
mod connections;
mod container_causes;
mod crashes;
mod data;
mod devices;
mod drains;
mod extensions;
mod healthy;
mod image_losses;
mod image_world;
mod neighbors;
mod nodes;
mod outages;
mod placed;
mod pods;
mod probes;
mod pull_logins;
mod pulls;
mod refusals;
mod releases;
mod routes;
mod scheduling;
mod staging;
mod storage;
mod traffic;
mod workloads;
mod world;

use std::cell::Cell;
use std::sync::Arc;

use objects::{Key, Object, kind};
use placement::verdict::{Obstacle, Verdicts};
use serde_json::{Value, json};
use state::{Change, Command, Origin, RequestId, State, Transaction};

use crate::{Access, Cause, Check, Inspector, Outcome, Placement, Question, Report, Severity, why};

const LONG_AGO: &str = "2026-01-01T00:00:00Z";

/// May read everything, and counts the requests for verdicts.
#[derive(Default)]
struct Administrator(Cell<usize>);

impl Access for Administrator {
    fn allows(&self, _: &str, _: &Key, _: &str) -> bool {
        true
    }
}

impl Placement for Administrator {
    fn verdicts(&self, _: &Key) -> Option<Arc<Verdicts>> {
        self.0.set(self.0.get() + 1);
        Some(Arc::new(Verdicts { nodes: vec![("a".to_owned(), vec![Obstacle::NodeSelector])], ..Verdicts::default() }))
    }
}

fn state(objects: impl IntoIterator<Item = Value>) -> State {
    let put = |value: Value| {
        let text = |pointer: &str| value.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let kind = kind::by_kind(text("/apiVersion"), text("/kind")).unwrap();
        let key = Key::new(kind.resource(), text("/metadata/namespace"), text("/metadata/name"));
        Change::Put { key, object: Arc::new(Object::new(kind, &value).unwrap()) }
    };
    let id = RequestId(1);
    let origin = Origin::Client("test".into());
    let changes = objects.into_iter().map(put).collect();
    let mut state = State::default();
    let transaction = Transaction { id, origin, at_ms: 0, preconditions: Vec::new(), changes };
    state.apply(1, &Command::Transact(vec![transaction])).unwrap();
    state
}

fn ask(state: &State, caller: &Administrator, object: Option<&str>, outcomes: Vec<(Check, Outcome)>) -> Report {
    let view = Inspector::new(state, &[], caller, caller, "2026-01-01T01:00:00Z".parse().unwrap());
    why(&view, &Question { object: object.map(str::to_owned), outcomes, ..Question::default() }).unwrap()
}

fn report(objects: impl IntoIterator<Item = Value>, object: Option<&str>) -> Report {
    ask(&state(objects), &Administrator::default(), object, Vec::new())
}

fn causes(report: &Report) -> Vec<(Cause, Severity)> {
    report.findings.iter().map(|finding| (finding.cause, finding.severity)).collect()
}

fn object(api_version: &str, kind: &str, name: &str, owner: Option<(&str, &str, &str)>, mut fields: Value) -> Value {
    fields["apiVersion"] = json!(api_version);
    fields["kind"] = json!(kind);
    fields["metadata"] = json!({"name": name, "uid": name, "creationTimestamp": LONG_AGO, "labels": {"app": "web"}});
    if kind != "Node" {
        fields["metadata"]["namespace"] = json!("default");
    }
    if let Some((api_version, kind, name)) = owner {
        let owner = json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": name, "controller": true});
        fields["metadata"]["ownerReferences"] = json!([owner]);
    }
    fields
}

fn node(name: &str, spec: &Value, conditions: &[(&str, &str)]) -> Value {
    let conditions: Vec<Value> =
        conditions.iter().map(|(name, status)| json!({"type": name, "status": status})).collect();
    object("v1", "Node", name, None, json!({"spec": spec, "status": {"conditions": conditions}}))
}

fn ready_node(name: &str) -> Value {
    node(name, &json!({"podCIDR": "10.1.1.0/24"}), &[("Ready", "True")])
}

fn pod(name: &str, owner: Option<(&str, &str, &str)>, node: &str, status: &Value) -> Value {
    object(
        "v1",
        "Pod",
        name,
        owner,
        json!({"spec": {"nodeName": node, "containers": [{"name": "main"}]}, "status": status}),
    )
}

fn ready() -> Value {
    json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
}

fn service() -> Value {
    object("v1", "Service", "web", None, json!({"spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}))
}

#[test]
fn unreachable_node_without_a_no_execute_taint_is_reported_as_holding_evictions() {
    for (effects, held) in [(&["NoSchedule"][..], ", and evictions are held"), (&["NoSchedule", "NoExecute"], "")] {
        let taints: Vec<Value> =
            effects.iter().map(|it| json!({"key": "node.kubernetes.io/unreachable", "effect": it})).collect();
        let objects = [node("a", &json!({"taints": taints}), &[("Ready", "Unknown")]), pod("p", None, "a", &ready())];
        let report = report(objects, Some("pod/p"));
        assert_eq!(report.summary, format!("Node a is not Ready: it has stopped reporting{held}."));
    }
}

#[test]
fn missing_pod_cidr_or_router_on_a_node_is_the_cause_for_its_pods_and_services() {
    let objects = [node("a", &json!({}), &[("Ready", "True")]), pod("p", None, "a", &json!({"phase": "Pending"}))];
    assert_eq!(causes(&report(objects.clone(), Some("pod/p"))), [(Cause::NoPodRange, Severity::Problem)]);
    assert_eq!(report(objects, None).findings[0].affected_count, 2, "the node and the pod share one finding");
    let bridged = node("a", &json!({"podCIDR": "10.1.1.0/24"}), &[("Ready", "True"), ("PodsOnBridge", "True")]);
    let report = report([bridged, pod("p", None, "a", &ready()), service()], Some("service/web"));
    assert_eq!(causes(&report), [(Cause::NoRouter, Severity::Problem)]);
}

#[test]
fn routes_are_probed_only_for_a_named_service_and_failures_are_reported() {
    let state = state([ready_node("a"), ready_node("b"), pod("p", None, "a", &ready()), service()]);
    let caller = Administrator::default();
    let check = Check::Routes { node: "a".to_owned() };
    let with = |outcome| ask(&state, &caller, Some("service/web"), vec![(check.clone(), outcome)]);
    assert_eq!(ask(&state, &caller, None, Vec::new()).checks, []);
    assert!(ask(&state, &caller, Some("service/web"), Vec::new()).checks.contains(&check));
    let unreached = |node: &str| with(Outcome::Unreached(vec![node.to_owned()]));
    assert_eq!(unreached("b").summary, "There is no route for pod traffic between a and b.");
    assert_eq!(unreached("removed").findings, []);
    assert_eq!(with(Outcome::Failed("no response".to_owned())).unchecked, ["the network between nodes: no response"]);
}

#[test]
fn mount_failure_is_diagnosed_from_the_pod_condition_or_its_event() {
    let stuck = [ready_node("a"), pod("p", None, "a", &json!({"phase": "Pending"}))];
    let about = json!({"kind": "Pod", "namespace": "default", "name": "p", "uid": "p"});
    let event =
        object("v1", "Event", "e", None, json!({"involvedObject": about, "reason": "FailedMount", "message": "m"}));
    assert_eq!(causes(&report(stuck.clone(), None)), [(Cause::Unknown, Severity::Problem)]);
    assert_eq!(causes(&report(stuck.into_iter().chain([event]), None)), [(Cause::MountFailed, Severity::Problem)]);
    for (reason, cause) in [("FailedMount", Cause::MountFailed), ("FailedCreatePodSandBox", Cause::StartFailed)] {
        let condition =
            json!({"type": "PodReadyToStartContainers", "status": "False", "reason": reason, "message": "m"});
        let failing = pod("p", None, "a", &json!({"phase": "Pending", "conditions": [condition]}));
        assert_eq!(causes(&report([ready_node("a"), failing], None)), [(cause, Severity::Problem)]);
    }
}

#[test]
fn job_whose_failed_pod_is_gone_is_waiting_and_not_stuck() {
    for (failed, expected) in [(0, (Cause::Unknown, Severity::Problem)), (1, (Cause::Starting, Severity::Notice))] {
        let job = object("batch/v1", "Job", "j", None, json!({"status": {"failed": failed}}));
        assert_eq!(causes(&report([job], Some("job/j"))), [expected]);
    }
}

#[test]
fn started_job_that_ignores_failures_is_waiting_and_not_stuck() {
    for (action, started, expected) in [
        ("Ignore", Some(LONG_AGO), (Cause::Starting, Severity::Notice)),
        ("Ignore", None, (Cause::Unknown, Severity::Problem)),
        ("FailJob", Some(LONG_AGO), (Cause::Unknown, Severity::Problem)),
    ] {
        let spec = json!({"podFailurePolicy": {"rules": [{"action": action}]}});
        let job = object("batch/v1", "Job", "j", None, json!({"spec": spec, "status": {"startTime": started}}));
        assert_eq!(causes(&report([job], Some("job/j"))), [expected], "{action} {started:?}");
    }
}

#[test]
fn job_without_pods_is_stuck_once_its_status_is_older_than_the_longest_back_off() {
    let recently = "2026-01-01T00:50:00Z";
    for (changed, expected) in
        [(recently, (Cause::Starting, Severity::Notice)), (LONG_AGO, (Cause::Unknown, Severity::Problem))]
    {
        for failed in [0, 1] {
            let spec = json!({"podFailurePolicy": {"rules": [{"action": "Ignore"}]}});
            let status = json!({"startTime": LONG_AGO, "failed": failed});
            let mut job = object("batch/v1", "Job", "j", None, json!({"spec": spec, "status": status}));
            job["metadata"]["managedFields"] = json!([{"time": recently}, {"subresource": "status", "time": changed}]);
            assert_eq!(causes(&report([job], Some("job/j"))), [expected], "{changed} {failed}");
        }
    }
}

#[test]
fn resolved_failures_are_not_reported() {
    let exit = json!({"terminated": {"exitCode": 1, "finishedAt": LONG_AGO}});
    let container =
        |state: &Value| json!([{"name": "main", "state": state, "lastState": exit, "restartCount": 5, "ready": true}]);
    let mut recovered = ready();
    recovered["containerStatuses"] = container(&json!({"running": {}}));
    let job = |ending: &str| {
        let status = json!({"conditions": [{"type": ending, "status": "True"}]});
        let failed = json!({"phase": "Failed", "containerStatuses": container(&exit)});
        [
            object("batch/v1", "Job", "j", None, json!({"status": status})),
            pod("j-1", Some(("batch/v1", "Job", "j")), "a", &failed),
        ]
    };
    let evicted = pod("e", Some(("apps/v1", "ReplicaSet", "r")), "a", &json!({"phase": "Failed", "reason": "Evicted"}));
    let objects = [ready_node("a"), pod("p", None, "a", &recovered), evicted];
    assert_eq!(report(objects.into_iter().chain(job("Complete")), None).findings, []);
    let failed = report(job("Failed"), Some("job/j"));
    assert_eq!(causes(&failed), [(Cause::ContainerExits, Severity::Problem), (Cause::JobFailed, Severity::Notice)]);
}

#[test]
fn node_pressure_and_autoscaler_limit_are_diagnosed_from_conditions() {
    let full = node("a", &json!({"podCIDR": "10.1.1.0/24"}), &[("Ready", "True"), ("DiskPressure", "True")]);
    assert_eq!(causes(&report([full], None)), [(Cause::NodePressure, Severity::Problem)]);
    let status = json!({"conditions": [{"type": "ScalingLimited", "status": "True", "reason": "TooManyReplicas"}]});
    let limited = object("autoscaling/v2", "HorizontalPodAutoscaler", "h", None, json!({"status": status}));
    assert_eq!(causes(&report([limited], Some("hpa/h"))), [(Cause::AutoscalerLimit, Severity::Notice)]);
}

#[test]
fn names_are_shell_quoted_in_suggested_commands() {
    let mut needy = pod("p", None, "a", &json!({"phase": "Pending"}));
    needy["spec"]["volumes"] = json!([{"name": "v", "configMap": {"name": "x'; true #"}}]);
    let command = report([ready_node("a"), needy], None).findings.remove(0).command.unwrap();
    assert_eq!(command, r#"kubectl create configmap -n default 'x'"'"'; true #' --from-literal=KEY=VALUE"#);
}

#[test]
fn exit_0_is_blamed_on_the_liveness_probe_only_if_timing_matches_and_no_events_exist() {
    let about = json!({"kind": "Pod", "namespace": "default", "name": "p", "uid": "p"});
    let event = object("v1", "Event", "e", None, json!({"involvedObject": about, "reason": "Started"}));
    for (lifetime, event, cause) in [
        ("00:25", None, Cause::ProbeKills),
        ("00:25", Some(event), Cause::ContainerExits),
        ("00:05", None, Cause::ContainerExits),
        ("05:00", None, Cause::ContainerExits),
    ] {
        let exit = json!({"exitCode": 0, "startedAt": LONG_AGO, "finishedAt": format!("2026-01-01T00:{lifetime}Z")});
        let status =
            json!({"phase": "Running", "containerStatuses": [{"name": "main", "state": {"terminated": exit}}]});
        let mut probed = pod("p", None, "a", &status);
        probed["spec"]["restartPolicy"] = json!("Always");
        probed["spec"]["containers"][0]["livenessProbe"] = json!({"tcpSocket": {"port": 80}});
        let report = report([ready_node("a"), probed].into_iter().chain(event), Some("pod/p"));
        assert_eq!(causes(&report), [(cause, Severity::Problem)], "{lifetime}");
    }
}

#[test]
fn failed_pod_is_blamed_on_its_main_container_and_not_its_terminated_sidecar() {
    let ended = |name: &str, code: i32| json!([{"name": name, "state": {"terminated": {"exitCode": code}}}]);
    let status =
        json!({"phase": "Failed", "initContainerStatuses": ended("proxy", 143), "containerStatuses": ended("main", 1)});
    let mut failed = pod("p", None, "a", &status);
    failed["spec"]["initContainers"] = json!([{"name": "proxy", "restartPolicy": "Always"}]);
    let report = report([ready_node("a"), failed], Some("pod/p"));
    assert!(report.findings.len() == 1 && report.summary.starts_with("Container \"main\""), "{report:?}");
}

#[test]
fn service_without_pods_is_traced_to_an_operator_owned_workload_scaled_to_zero() {
    let spec = json!({"spec": {"replicas": 0, "template": {"metadata": {"labels": {"app": "web"}}}}});
    let set = object("apps/v1", "StatefulSet", "db", Some(("v1", "ConfigMap", "operator")), spec);
    let objects = [object("v1", "ConfigMap", "operator", None, json!({})), set, service()];
    assert_eq!(causes(&report(objects, Some("svc/web"))), [(Cause::ScaledToZero, Severity::Notice)]);
}

#[test]
fn owner_reference_cycle_terminates() {
    let map = |name, owner| object("v1", "ConfigMap", name, Some(("v1", "ConfigMap", owner)), json!({}));
    assert_eq!(
        report([map("a", "b"), map("b", "a")], Some("cm/a")).summary,
        "No problem found with ConfigMap default/a."
    );
}

#[test]
fn replicas_that_fail_alike_are_examined_once() {
    let pods = (0..500)
        .map(|index| pod(&format!("p{index}"), Some(("apps/v1", "ReplicaSet", "r")), "", &json!({"phase": "Pending"})));
    let set = object("apps/v1", "ReplicaSet", "r", None, json!({"spec": {"replicas": 500}}));
    let state = state(pods.chain([set, service()]));
    let caller = Administrator::default();
    let report = ask(&state, &caller, None, Vec::new());
    assert_eq!((report.findings.len(), report.findings[0].affected_count, caller.0.get()), (1, 502, 1));
}

#[test]
fn the_manual_lists_every_cause() {
    let source = include_str!("finding.rs");
    let manual = include_str!("../../../docs/reference/causes.md");
    let variants = source.split_once("pub enum Cause {").unwrap().1.split_once('}').unwrap().0;
    for variant in variants.split(',').map(str::trim).filter(|variant| !variant.is_empty()) {
        let name: String = variant
            .chars()
            .flat_map(|it| it.is_uppercase().then_some('-').into_iter().chain(it.to_lowercase()))
            .collect();
        assert!(
            serde_json::from_value::<Cause>(json!(name[1..])).is_ok() && manual.contains(&format!("`{}`", &name[1..])),
            "{variant}"
        );
    }
}

#[test]
fn external_name_backend_is_a_problem_unless_traefik_allows_it_or_another_class_serves_it() {
    let allow = json!([{"name": "TRAEFIK_PROVIDERS_KUBERNETESINGRESS_ALLOWEXTERNALNAMESERVICES", "value": "true"}]);
    for (class, env, expected) in [("traefik", json!([]), true), ("traefik", allow, false), ("nginx", json!([]), false)]
    {
        let spec = json!({"selector": {}, "template": {"spec": {"containers": [{"name": "traefik", "env": env}]}}});
        let mut traefik = object("apps/v1", "DaemonSet", "barque-ingress", None, json!({"spec": spec}));
        traefik["metadata"]["namespace"] = json!("kube-system");
        let service = object("v1", "Service", "nas", None, json!({"spec": {"type": "ExternalName"}}));
        let spec = json!({"ingressClassName": class, "defaultBackend": {"service": {"name": "nas"}}});
        let ingress = object("networking.k8s.io/v1", "Ingress", "nas", None, json!({"spec": spec}));
        let found = causes(&report([traefik, service, ingress], Some("ingress/nas")));
        assert_eq!(found.contains(&(Cause::ServiceMissing, Severity::Problem)), expected, "{class}: {found:?}");
    }
}
