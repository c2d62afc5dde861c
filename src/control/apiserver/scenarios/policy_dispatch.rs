//! Admission policies with kinds that have several versions, and with subresources.

use super::converting::{V1, V2, converting, site, sites};
use super::hooks::{Hook, Reply};
use super::*;

const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";

fn matching(version: &str, resource: &str) -> Value {
    json!({"resourceRules": [{"apiGroups": ["*"], "apiVersions": [version], "operations": ["*"], "resources": [resource]}]})
}

/// Binds a policy that sets `path` to the result of `expression`.
async fn set_field(world: &World, name: &str, mut matched: Value, path: &str, expression: &str) {
    matched["resourceRules"][0]["operations"] = json!(["CREATE", "UPDATE", "CONNECT"]);
    let patch = json!({"expression": format!("[JSONPatch{{op: 'add', path: '{path}', value: {expression}}}]")});
    let policy = json!({"metadata": {"name": name}, "spec": {"matchConstraints": matched, "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": patch}]}});
    world.post(&format!("{ADMISSION}/mutatingadmissionpolicies"), &policy).await.expect(201);
    let binding = json!({"metadata": {"name": name}, "spec": {"policyName": name}});
    world.post(&format!("{ADMISSION}/mutatingadmissionpolicybindings"), &binding).await.expect(201);
}

async fn edit_policy(world: &World, plural: &str, spec: Value) {
    world.patch(&format!("{ADMISSION}/{plural}/p"), "merge-patch", &json!({"spec": spec})).await.expect(200);
}

#[track_caller]
fn assert_refused(answer: &Answer, code: u16, words: &str) {
    assert!(answer.code == code && answer.text.contains(words), "{}", answer.text);
}

fn at_port(name: &str, port: u16) -> Value {
    site(name, "v1", json!({"address": format!("h:{port}")}))
}

#[tokio::test]
async fn validating_policy_sees_both_objects_in_the_version_it_names() {
    for served in [true, false] {
        let (world, hook) = (World::new().await, converting().await);
        let mut definition = sites(&hook.client);
        definition["spec"]["versions"][1]["served"] = json!(served);
        world.define(&definition).await;
        world.post(V1, &at_port("old", 22)).await.expect(201);
        let validation = json!({"expression": "[object, oldObject].all(it, it == null || it.spec.port != '22')",
            "messageExpression": "request.requestKind.version + ' as ' + request.kind.version"});
        world.forbid("p", matching("v2", "sites"), validation).await;
        world.post(V1, &at_port("a", 80)).await.expect(201);
        assert_refused(&world.post(V1, &at_port("b", 22)).await, 422, "v1 as v2");
        assert_refused(&world.patch(&format!("{V1}/old"), "merge-patch", &at_port("old", 80)).await, 422, "v1 as v2");
        assert_refused(&world.delete(&format!("{V1}/old")).await, 422, "v1 as v2");
        edit_policy(&world, "validatingadmissionpolicies", json!({"matchConstraints": {"matchPolicy": "Exact"}})).await;
        world.post(V1, &at_port("b", 22)).await.expect(201);
    }
}

#[tokio::test]
async fn failed_conversion_for_a_policy_follows_its_failure_policy() {
    let (world, hook) = (World::new().await, Hook::start(|_| Reply::Babble(500, Vec::new())).await);
    world.define(&sites(&hook.client)).await;
    world.forbid("p", matching("v2", "sites"), json!({"expression": "true"})).await;
    set_field(&world, "p", matching("v2", "sites"), "/spec/port", "'443'").await;
    for (plural, code) in [("mutatingadmissionpolicies", 403), ("validatingadmissionpolicies", 422)] {
        assert_refused(&world.post(V1, &at_port("a", 80)).await, code, "failed to convert object version");
        edit_policy(&world, plural, json!({"failurePolicy": "Ignore"})).await;
    }
    assert_eq!(world.post(V1, &at_port("a", 80)).await.expect(201)["spec"]["address"], "h:80");
}

#[tokio::test]
async fn mutating_policies_of_different_versions_see_each_others_changes() {
    let (world, hook) = (World::new().await, converting().await);
    world.define(&sites(&hook.client)).await;
    set_field(&world, "a", matching("v2", "sites"), "/spec/port", "'443'").await;
    set_field(&world, "b", matching("v1", "sites"), "/spec/address", "'www.' + object.spec.address").await;
    assert_eq!(world.post(V1, &at_port("a", 80)).await.expect(201)["spec"], json!({"address": "www.h:443"}));
    let patched = world.patch(&format!("{V2}/a"), "merge-patch", &json!({"spec": {"host": "i", "port": "1"}})).await;
    assert_eq!(patched.expect(200)["spec"], json!({"host": "www.i", "port": "443"}));
}

#[tokio::test]
async fn parameters_are_converted_to_the_version_of_param_kind() {
    let (world, hook) = (World::new().await, converting().await);
    world.define(&sites(&hook.client)).await;
    world.post(V1, &at_port("a", 80)).await.expect(201);
    world.forbid("p", matching("v1", "configmaps"), json!({"expression": "true"})).await;
    let spec = json!({"paramKind": {"apiVersion": "stable.example.com/v2", "kind": "Site"},
        "validations": [{"expression": "false", "messageExpression": "'port ' + string(params.spec.port)"}]});
    edit_policy(&world, "validatingadmissionpolicies", spec).await;
    let reference = json!({"paramRef": {"name": "a", "parameterNotFoundAction": "Deny"}});
    edit_policy(&world, "validatingadmissionpolicybindings", reference).await;
    assert_refused(&world.post("/api/v1/namespaces/d/configmaps", &config_map("c")).await, 422, "port 80");
}

#[tokio::test]
async fn policies_see_a_built_in_kind_in_a_version_that_is_not_stored() {
    let (world, v1) = (World::new().await, matching("v1", "horizontalpodautoscalers"));
    let field = "targetCPUUtilizationPercentage";
    set_field(&world, "p", v1.clone(), &format!("/spec/{field}"), &format!("object.spec.{field} + 1")).await;
    world.forbid("p", v1, json!({"expression": format!("object.spec.{field} < 90"), "message": "too high"})).await;
    let create = async |name: &str, percent: u8| {
        let cpu = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}});
        let autoscaler = json!({"metadata": {"name": name}, "spec": {"maxReplicas": 3,
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "metrics": [{"type": "Resource", "resource": cpu}]}});
        world.post("/apis/autoscaling/v2/namespaces/d/horizontalpodautoscalers", &autoscaler).await
    };
    let created = create("a", 50).await.expect(201);
    assert_eq!(created["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 51);
    assert_refused(&create("b", 89).await, 422, "too high");
}

#[tokio::test]
async fn mutating_policies_change_bindings_and_evictions_and_refuse_streams() {
    let (world, path) = (World::new().await, "/api/v1/namespaces/d/pods/p");
    world.post("/api/v1/namespaces/d/pods", &pod("p")).await.expect(201);
    set_field(&world, "a", matching("v1", "pods/binding"), "/metadata/annotations", "{'node': object.target.name}")
        .await;
    set_field(&world, "b", matching("v1", "pods/eviction"), "/deleteOptions", "{'gracePeriodSeconds': 77}").await;
    set_field(&world, "c", matching("v1", "pods/exec"), "/command", "['true']").await;
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
    world.post(&format!("{path}/binding"), &binding).await.expect(201);
    assert_refused(
        &world.get(&format!("{path}/exec?command=sh&stdout=true")).await,
        403,
        "CONNECT request is not supported",
    );
    world.post(&format!("{path}/eviction"), &json!({"metadata": {"name": "p"}})).await.expect(201);
    let metadata = &world.get(path).await.expect(200)["metadata"];
    assert_eq!((&metadata["annotations"]["node"], &metadata["deletionGracePeriodSeconds"]), (&json!("n1"), &json!(77)));
}

#[tokio::test]
async fn resource_version_of_a_new_object_is_checked_after_validation_and_policies() {
    let world = World::new().await;
    let validation = json!({"expression": "object.metadata.name != 'copy'", "message": "reserved"});
    world.forbid("p", matching("v1", "configmaps"), validation).await;
    for (name, code, words) in [("copy", 422, "reserved"), ("A", 422, "RFC 1123"), ("a", 400, "resourceVersion")] {
        let body = json!({"metadata": {"name": name, "resourceVersion": "7"}});
        assert_refused(&world.post("/api/v1/namespaces/d/configmaps", &body).await, code, words);
    }
}
