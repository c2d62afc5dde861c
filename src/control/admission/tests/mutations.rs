//! Tests of MutatingAdmissionPolicies.

use super::*;
use crate::normalize::{GROWN_BYTES_MAX, check_size};
use crate::policies::{MutationRound, restore_immutable};

fn policy(name: &str, mutations: Value, more: Value) -> Value {
    let mut spec = json!({"reinvocationPolicy": "Never", "mutations": mutations, "matchConstraints": {"resourceRules": [
        {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["deployments", "deployments/scale"]}]}});
    for (key, value) in more.as_object().unwrap() {
        spec[key.as_str()] = value.clone();
    }
    object("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy", name, json!({ "spec": spec }))
}

fn binding(policy: &str, rest: Value) -> Value {
    let mut spec = json!({ "policyName": policy });
    for (key, value) in rest.as_object().unwrap() {
        spec[key.as_str()] = value.clone();
    }
    let (group, name) = ("admissionregistration.k8s.io/v1", format!("{policy}-b"));
    object(group, "MutatingAdmissionPolicyBinding", &name, json!({ "spec": spec }))
}

fn apply(expression: &str) -> Value {
    json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
}

fn patch(expression: &str) -> Value {
    json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
}

fn web() -> Value {
    let mut web = object(
        "apps/v1",
        "Deployment",
        "web",
        json!({"spec": {"replicas": 1, "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}}),
    );
    web["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
    web
}

fn run_round(round: &mut MutationRound, request: &Request<'_>, value: &mut Value) -> Result<(), Status> {
    let forms = own_form(request);
    let versioned = VersionedRequest { request, forms: &forms };
    for policy in bound_policies(&versioned, value) {
        let before = value.clone();
        if round.apply(&versioned, &policy, value, request.old.unwrap_or(&Value::Null))?
            && request.subresource.is_empty()
        {
            restore_immutable(request, &before, value)?;
        }
    }
    round.finish(request, value)
}

/// What both rounds make of the deployment, or why not.
fn changed(objects: &[Value]) -> Result<Value, Status> {
    let (state, mut value) = (state(objects), web());
    let request = request(&state, &web(), None);
    let mut round = MutationRound::first(None);
    run_round(&mut round, &request, &mut value)?;
    if let Some(mut round) = round.second().filter(|_| value != web()) {
        run_round(&mut round, &request, &mut value)?;
    }
    Ok(value)
}

fn once(mutation: Value, more: Value) -> Result<Value, Status> {
    changed(&[policy("m", json!([mutation]), more), binding("m", json!({}))])
}

#[test]
fn policy_with_uncompilable_expression_is_rejected_on_write() {
    let bad = policy(
        "p",
        json!([
            apply("'teapot'"),
            apply("Object.spec{}"),
            patch("[]"),
            patch("[1]"),
            patch("[JSONPatch{op: 1}]"),
            apply("dyn(object)")
        ]),
        json!({}),
    );
    let status = validate(&request(&State::default(), &bad, None), &bad).unwrap_err();
    let found: Vec<(&str, &str)> =
        status.details.causes.iter().map(|cause| (cause.field.as_str(), cause.message.as_str())).collect();
    let wanted = [
        (
            "spec.mutations[0].applyConfiguration.expression",
            "Invalid value: \"'teapot'\": must evaluate to Object but got string",
        ),
        (
            "spec.mutations[1].applyConfiguration.expression",
            "Invalid value: \"Object.spec{}\": must evaluate to Object but got Object.spec",
        ),
        (
            "spec.mutations[3].jsonPatch.expression",
            "Invalid value: \"[1]\": must evaluate to list(JSONPatch) but got list(int)",
        ),
        (
            "spec.mutations[4].jsonPatch.expression",
            "Invalid value: \"[JSONPatch{op: 1}]\": compilation failed: ERROR: <input>:1:16: expected type of field 'op'",
        ),
        (
            "spec.mutations[5].applyConfiguration.expression",
            "Invalid value: \"dyn(object)\": must evaluate to Object but got dyn",
        ),
    ];
    assert_eq!(found.len(), wanted.len(), "{found:#?}");
    for (found, wanted) in found.iter().zip(wanted) {
        assert!(found.0 == wanted.0 && found.1.starts_with(wanted.1), "{found:?}, wanted {wanted:?}");
    }
}

#[test]
fn mutations_patch_objects_like_upstream() {
    let head = "policy 'm' with binding 'm-b' denied request: ";
    let containers = "Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [\
                      Object.spec.template.spec.containers{name: 's', image: 'side'}]}}}}";
    let rows = [
        (apply("Object{spec: Object.spec{replicas: object.spec.replicas + 100}}"), "/spec/replicas", Ok(json!(101))),
        (
            apply("Object{metadata: Object.metadata{labels: {'env': request.namespace}}}"),
            "/metadata/labels",
            Ok(json!({"env": "d"})),
        ),
        // Merged by name, and defaulted.
        (apply(containers), "/spec/template/spec/containers/1/name", Ok(json!("s"))),
        (
            apply(containers),
            "/spec/template/spec/containers/1/terminationMessagePath",
            Ok(json!("/dev/termination-log")),
        ),
        (
            patch(
                "[JSONPatch{op: 'test', path: '/spec/replicas', value: 7}, JSONPatch{op: 'replace', path: '/spec/replicas', value: 3}]",
            ),
            "/spec/replicas",
            Ok(json!(1)),
        ),
        (
            patch(
                "[JSONPatch{op: 'add', path: '/metadata/labels', value: {}}, JSONPatch{op: 'add', \
                path: '/metadata/labels/' + jsonpatch.escapeKey('k8s.io/x~y'), value: 'true'}]",
            ),
            "/metadata/labels",
            Ok(json!({"k8s.io/x~y": "true"})),
        ),
        (
            patch(
                "[JSONPatch{op: 'add', path: '/spec/template/spec/containers/-', value: Object.spec.template.spec.containers{name: 'x', image: 'y'}}]",
            ),
            "/spec/template/spec/containers/1/image",
            Ok(json!("y")),
        ),
        // Who an object is, is not a policy's to change.
        (
            patch(
                "[JSONPatch{op: 'replace', path: '/metadata/name', value: 'other'}, JSONPatch{op: 'add', path: '/metadata/uid', value: 'u'}, \
                JSONPatch{op: 'add', path: '/status', value: {'replicas': 7}}]",
            ),
            "/metadata/name",
            Ok(json!("web")),
        ),
        (
            apply("Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {'l': 'v'}}}}"),
            "",
            Err(
                "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.selector",
            ),
        ),
        (
            apply("Object{spec: Object.specx{replicas: 1}}"),
            "",
            Err(
                "type mismatch: unexpected type name \"Object.specx\", expected \"Object.spec\", which matches field name path from root Object type",
            ),
        ),
        (
            apply("Object{spec: Object.spec{replicasx: 1}}"),
            "",
            Err(
                "error applying patch: failed to convert patch object to typed object: .spec.replicasx: field not declared in schema",
            ),
        ),
        (
            apply("Object{spec: Object.spec{replicas: object.none}}"),
            "",
            Err("expression 'Object{spec: Object.spec{replicas: object.none}}' resulted in error: no such key: none"),
        ),
        (patch("[JSONPatch{op: 'remove', path: '/none'}]"), "", Err("JSON Patch: ")),
    ];
    for (mutation, path, wanted) in rows {
        match (once(mutation.clone(), json!({})), wanted) {
            (Ok(found), Ok(wanted)) => assert_eq!(found.pointer(path), Some(&wanted), "{mutation}: {found}"),
            (Err(status), Err(wanted)) => {
                assert!(status.message.starts_with(&format!("{head}{wanted}")), "{mutation}: {status}");
                assert_eq!((status.code, status.reason.as_str()), (403, "Invalid"));
            }
            (found, _) => panic!("{mutation}: {found:?}"),
        }
        // Whoever ignores failures gets the object as it was.
        assert!(once(mutation, json!({"failurePolicy": "Ignore"})).is_ok());
    }
    let status = once(patch("[JSONPatch{op: 'add', path: '/spec/none', value: 1}]"), json!({})).unwrap_err();
    assert_eq!(
        (status.code, &*status.message),
        (500, "Internal error occurred: strict decoding error: unknown field \"spec.none\"")
    );
}

#[test]
fn later_policies_see_the_mutations_of_earlier_ones() {
    let label =
        |key: &str, value: &str| apply(&format!("Object{{metadata: Object.metadata{{labels: {{'{key}': {value}}}}}}}"));
    let seen = "object.?metadata.labels.?a.orValue('none')";
    let two = |first: Value, second: Value| {
        [
            policy("1", json!([label("a", "'1'")]), first),
            binding("1", json!({})),
            policy("2", json!([label("b", seen)]), second),
            binding("2", json!({})),
        ]
    };
    let labels = |objects: &[Value]| changed(objects).unwrap()["metadata"]["labels"].clone();
    assert_eq!(labels(&two(json!({}), json!({}))), json!({"a": "1", "b": "1"}));
    // By name, whatever comes first in time.
    let (mut early, mut late) =
        (policy("1", json!([label("b", seen)]), json!({})), policy("2", json!([label("a", "'1'")]), json!({})));
    let bindings = [binding("1", json!({})), binding("2", json!({}))];
    let all = |early: &Value, late: &Value| [early.clone(), late.clone(), bindings[0].clone(), bindings[1].clone()];
    assert_eq!(labels(&all(&early, &late)), json!({"a": "1", "b": "none"}));
    early["spec"]["reinvocationPolicy"] = json!("IfNeeded");
    assert_eq!(labels(&all(&early, &late)), json!({"a": "1", "b": "1"}));
    // Whose conditions did not hold in the first round is not asked in the second.
    early["spec"]["matchConditions"] = json!([{"name": "c", "expression": "has(object.metadata.labels)"}]);
    assert_eq!(labels(&all(&early, &late)), json!({"a": "1"}));
    late["spec"]["matchConditions"] = json!([{"name": "c", "expression": "false"}]);
    assert_eq!(labels(&all(&early, &late)), json!(null));
}

#[test]
fn mutations_honor_params_match_conditions_and_variables() {
    let add = "Object{spec: Object.spec{replicas: variables.more + int(params.data.more)}}";
    let spec = json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "variables": [{"name": "more", "expression": "object.spec.replicas + 1"}]});
    let more = |name: &str| {
        object(
            "v1",
            "ConfigMap",
            name,
            json!({"data": {"more": "10"}, "metadata": {"name": name, "namespace": "d", "uid": name, "labels": {"x": "y"}}}),
        )
    };
    let run = |reference: Value| {
        let bound = binding("m", json!({ "paramRef": reference }));
        changed(&[policy("m", json!([apply(add)]), spec.clone()), bound, more("p"), more("q")])
    };
    assert_eq!(run(json!({"name": "p"})).unwrap()["spec"]["replicas"], 12);
    // Once for each, on what the last has made.
    assert_eq!(run(json!({"selector": {"matchLabels": {"x": "y"}}})).unwrap()["spec"]["replicas"], 23);
    let status = run(json!({"name": "none"})).unwrap_err();
    let wanted = "policy 'm' with binding 'm-b' denied request: failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction";
    assert_eq!((status.code, &*status.reason, &*status.message), (403, "Forbidden", wanted));
    assert_eq!(run(json!({"name": "none", "parameterNotFoundAction": "Allow"})).unwrap()["spec"]["replicas"], 1);
}

#[test]
fn object_growth_through_mutations_is_bounded() {
    let mut grown = web();
    grown["metadata"]["annotations"] = json!({"a": "x".repeat(GROWN_BYTES_MAX)});
    assert!(check_size(&grown).is_err());
    // Cheap for the expression, and a hundred kilobytes each time.
    let long = "'xxxxxxxxxx'.replace('x', 'xxxxxxxxxx').replace('x', 'xxxxxxxxxx').replace('x', 'xxxxxxxxxx').replace('x', 'xxxxxxxxxx')";
    let one = |at: usize| apply(&format!("Object{{metadata: Object.metadata{{annotations: {{'a{at}': {long}}}}}}}"));
    let many: Vec<Value> = (0..40).map(one).collect();
    let status = changed(&[policy("m", json!(many), json!({})), binding("m", json!({}))]).unwrap_err();
    let wanted = "policy 'm' with binding 'm-b' denied request: the object has grown to ";
    assert!(status.message.starts_with(wanted), "{status}");
    assert!(once(one(0), json!({})).is_ok());
}

#[test]
fn scale_subresource_is_mutated_as_a_scale_object() {
    let more = apply("Object{spec: Object.spec{replicas: object.spec.replicas * 2}}");
    let state = state(&[policy("m", json!([more]), json!({})), binding("m", json!({}))]);
    let mut scale = json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {"name": "web", "namespace": "d"}, "spec": {"replicas": 3}});
    let before = scale.clone();
    let request = Request { subresource: "scale", name: "web", ..request(&state, &web(), Some(&before)) };
    run_round(&mut MutationRound::first(Some("k8s.io.api.autoscaling.v1.Scale")), &request, &mut scale).unwrap();
    assert_eq!((&scale["spec"]["replicas"], &scale["kind"]), (&json!(6), &json!("Scale")));
}
