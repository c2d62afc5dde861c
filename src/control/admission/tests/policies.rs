//! Tests of ValidatingAdmissionPolicies.

use super::*;

fn policy(name: &str, spec: Value) -> Value {
    let mut spec = spec;
    if spec["matchConstraints"].is_null() {
        spec["matchConstraints"] = json!({"resourceRules": [{"apiGroups": ["apps"], "apiVersions": ["v1"],
            "operations": ["CREATE", "UPDATE"], "resources": ["deployments"]}]});
    }
    object("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", name, json!({ "spec": spec }))
}

fn binding(policy: &str, rest: Value) -> Value {
    let mut spec = json!({"policyName": policy, "validationActions": ["Deny"]});
    for (key, value) in rest.as_object().unwrap() {
        spec[key.as_str()] = value.clone();
    }
    object(
        "admissionregistration.k8s.io/v1",
        "ValidatingAdmissionPolicyBinding",
        &format!("{policy}-b"),
        json!({ "spec": spec }),
    )
}

fn web(replicas: i64) -> Value {
    object("apps/v1", "Deployment", "web", json!({"spec": {"replicas": replicas}}))
}

#[test]
fn policy_with_uncompilable_expression_is_rejected_on_write() {
    let bad = policy(
        "p",
        json!({"validations": [{"expression": "object.spec.replicas <"}, {"expression": "'text'"},
        {"expression": "true", "messageExpression": "string(authorizer.path('/a').check('get').allowed())"},
        {"expression": "params.x == 1 && variables.v == 1"}],
        "auditAnnotations": [{"key": "k", "valueExpression": "1"}],
        "matchConditions": [{"name": "c", "expression": "nothing"}], "variables": [{"name": "v", "expression": "variables.w"}, {"name": "in", "expression": "1"}]}),
    );
    let status = validate(&request(&State::default(), &bad, None), &bad).unwrap_err();
    assert_eq!((status.code, status.reason.as_str()), (422, "Invalid"));
    let fields: Vec<&str> = status.details.causes.iter().map(|cause| cause.field.as_str()).collect();
    let wanted = [
        "spec.matchConditions[0].expression",
        "spec.variables[0].expression",
        "spec.variables[1].name",
        "spec.validations[0].expression",
        "spec.validations[1].expression",
        "spec.validations[2].messageExpression",
        "spec.validations[3].expression",
        "spec.auditAnnotations[0].valueExpression",
    ];
    assert_eq!(fields, wanted);
    assert!(
        status.message.contains("compilation failed: ERROR: <input>:1:1: undeclared reference to 'nothing'"),
        "{}",
        status.message
    );
    assert!(
        status.message.contains("Invalid value: \"'text'\": must evaluate to bool but got string"),
        "{}",
        status.message
    );
}

#[test]
fn policies_are_enforced_according_to_their_bindings() {
    let few = |spec: Value| {
        let mut all = json!({"validations": [{"expression": "object.spec.replicas <= 5"}]});
        for (key, value) in spec.as_object().unwrap() {
            all[key.as_str()] = value.clone();
        }
        policy("few", all)
    };
    let head =
        "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'few-b' denied request: ";
    let rows = [
        (few(json!({})), json!({}), web(6), "failed expression: object.spec.replicas <= 5"),
        (few(json!({})), json!({}), web(5), ""),
        (few(json!({"validations": [{"expression": "false", "message": "no"}]})), json!({}), web(1), "no"),
        (
            few(json!({"variables": [{"name": "n", "expression": "object.spec.replicas"}],
                "validations": [{"expression": "variables.n < 3", "message": "no", "messageExpression": "'not ' + string(variables.n)"}]})),
            json!({}),
            web(4),
            "not 4",
        ),
        (
            few(json!({"validations": [{"expression": "object.spec.none == 1"}]})),
            json!({}),
            web(1),
            "expression 'object.spec.none == 1' resulted in error: no such key: none",
        ),
        (
            few(json!({"validations": [{"expression": "object.spec.none == 1"}], "failurePolicy": "Ignore"})),
            json!({}),
            web(1),
            "",
        ),
        (
            few(json!({"matchConditions": [{"name": "c", "expression": "request.operation == 'UPDATE'"}]})),
            json!({}),
            web(6),
            "",
        ),
        (
            few(
                json!({"matchConditions": [{"name": "c", "expression": "request.namespace == 'd' && !request.dryRun"}]}),
            ),
            json!({}),
            web(6),
            "failed expression: object.spec.replicas <= 5",
        ),
        (
            few(json!({})),
            json!({"matchResources": {"namespaceSelector": {"matchLabels": {"strict": "yes"}}}}),
            web(6),
            "",
        ),
        (few(json!({})), json!({"matchResources": {"objectSelector": {"matchLabels": {"strict": "yes"}}}}), web(6), ""),
        (
            few(json!({})),
            json!({"matchResources": {"resourceRules": [{"apiGroups": ["*"], "apiVersions": ["*"],
            "operations": ["DELETE"], "resources": ["*"]}]}}),
            web(6),
            "",
        ),
        (
            few(json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "validations": [{"expression": "object.spec.replicas <= int(params.data.most)"}]})),
            json!({"paramRef": {"name": "most"}}),
            web(3),
            "failed expression: object.spec.replicas <= int(params.data.most)",
        ),
        (
            few(json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}})),
            json!({"paramRef": {"name": "gone"}}),
            web(3),
            "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction",
        ),
        (
            few(json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}})),
            json!({"paramRef": {"name": "gone", "parameterNotFoundAction": "Allow"}}),
            web(9),
            "",
        ),
    ];
    for (policy, rest, value, wanted) in rows {
        let most = object("v1", "ConfigMap", "most", json!({"data": {"most": "2"}}));
        let state = state(&[namespace(json!({})), policy.clone(), binding("few", rest.clone()), most]);
        let found = verdict(&state, &value, None);
        let wanted = if wanted.is_empty() { String::new() } else { format!("{head}{wanted}") };
        assert_eq!(found, wanted, "{policy} {rest}");
    }
    // Not bound, or bound and only to be told.
    assert_eq!(verdict(&state(&[few(json!({}))]), &web(6), None), "");
    let warned = state(&[few(json!({})), binding("few", json!({"validationActions": ["Warn", "Audit"]}))]);
    let (notes, many) = (Notes::default(), web(6));
    let warnings = validate(&Request { context: &notes, ..request(&warned, &many, None) }, &many).unwrap();
    let wanted = "Validation failed for ValidatingAdmissionPolicy 'few' with binding 'few-b': failed expression: object.spec.replicas <= 5";
    assert_eq!(warnings, [wanted]);
    let notes = notes.0.into_inner().unwrap();
    let failures: Value =
        serde_json::from_str(&notes["validation.policy.admission.k8s.io/validation_failure"]).unwrap();
    let wanted = json!([{"message": "failed expression: object.spec.replicas <= 5", "policy": "few", "binding": "few-b",
        "expressionIndex": 0, "validationActions": ["Warn", "Audit"]}]);
    assert_eq!(failures, wanted);
}

#[test]
fn audit_annotations_are_evaluated() {
    let annotated = |expression: &str, more: Value| {
        let mut spec = json!({"auditAnnotations": [{"key": "k", "valueExpression": expression}, {"key": "none", "valueExpression": "null"}]});
        for (key, value) in more.as_object().unwrap() {
            spec[key.as_str()] = value.clone();
        }
        policy("few", spec)
    };
    let head =
        "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'few-b' denied request: ";
    let rows = [
        ("' replicas: ' + string(object.spec.replicas)", json!({}), "replicas: 1", ""),
        ("''", json!({}), "", ""),
        ("object.none", json!({}), "", "expression 'object.none' resulted in error: no such key: none"),
        ("object.none", json!({"failurePolicy": "Ignore"}), "", ""),
        (
            "object.spec.replicas",
            json!({}),
            "",
            "valueExpression 'object.spec.replicas' resulted in unsupported return type",
        ),
        ("'a'", json!({"matchConditions": [{"name": "c", "expression": "false"}]}), "", ""),
    ];
    for (expression, more, wanted, refused) in rows {
        // What a note cannot be made of refuses the request, although nothing is to be denied.
        let state = state(&[annotated(expression, more), binding("few", json!({"validationActions": ["Audit"]}))]);
        let (notes, one) = (Notes::default(), web(1));
        let outcome = validate(&Request { context: &notes, ..request(&state, &one, None) }, &one);
        let message = outcome.err().map(|status| status.message).unwrap_or_default();
        let expected = if refused.is_empty() { String::new() } else { format!("{head}{refused}") };
        assert!(message.starts_with(&expected) && message.is_empty() == refused.is_empty(), "{expression}: {message}");
        let notes = notes.0.into_inner().unwrap();
        let found: Vec<(&str, &str)> = notes.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let wanted = if wanted.is_empty() { vec![] } else { vec![("few/k", wanted)] };
        assert_eq!(found, wanted, "{expression}");
    }
}

#[test]
fn expressions_can_query_the_authorizer() {
    let role = object(
        "rbac.authorization.k8s.io/v1",
        "ClusterRole",
        "r",
        json!({"rules": [{"verbs": ["scale"], "apiGroups": ["apps"],
        "resources": ["deployments"]}, {"verbs": ["get"], "nonResourceURLs": ["/a"]}]}),
    );
    let bound = |subject: Value| {
        let reference = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "r"});
        object(
            "rbac.authorization.k8s.io/v1",
            "ClusterRoleBinding",
            "r",
            json!({"roleRef": reference, "subjects": [subject]}),
        )
    };
    let user = User { name: "u".into(), ..User::default() };
    let rows = [
        ("authorizer.group('apps').resource('deployments').check('scale').allowed()", "User", true),
        (
            "authorizer.requestResource.check('scale').allowed() && !authorizer.requestResource.check('get').allowed()",
            "User",
            true,
        ),
        (
            "authorizer.requestResource.check('scale').reason().startsWith('RBAC: allowed by ClusterRoleBinding')",
            "User",
            true,
        ),
        ("authorizer.path('/a').check('get').allowed() && !authorizer.path('/b').check('get').allowed()", "User", true),
        ("authorizer.serviceAccount('d', 's').path('/a').check('get').allowed()", "User", false),
        ("authorizer.serviceAccount('d', 's').path('/a').check('get').allowed()", "ServiceAccount", true),
        ("authorizer.path('/a').check('get').allowed()", "ServiceAccount", false),
    ];
    for (expression, kind, wanted) in rows {
        let subject = match kind {
            "User" => json!({"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": "u"}),
            _ => json!({"kind": "ServiceAccount", "name": "s", "namespace": "d"}),
        };
        let asked = policy("asks", json!({"validations": [{"expression": expression}]}));
        let state = state(&[role.clone(), bound(subject), asked, binding("asks", json!({}))]);
        let (context, one) = (RbacContext::new(&state, &user), web(1));
        let outcome = validate(&Request { context: &context, user: &user, ..request(&state, &one, None) }, &one);
        assert_eq!(outcome.is_ok(), wanted, "{expression} {kind}: {outcome:?}");
    }
}

#[test]
fn an_access_check_reads_no_bindings_of_other_namespaces_and_no_unbound_roles() {
    let rbac = |kind: &str, namespace: &str, name: &str, rest: Value| {
        let mut value = object("rbac.authorization.k8s.io/v1", kind, name, rest);
        value["metadata"]["namespace"] = json!(namespace);
        value
    };
    let role = |namespace: &str, name: &str, verb: &str| {
        rbac("Role", namespace, name, json!({"rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": [verb]}]}))
    };
    let bound = |namespace: &str| {
        let rest = json!({"roleRef": {"kind": "Role", "name": "r"}, "subjects": [{"kind": "User", "name": "u"}]});
        rbac("RoleBinding", namespace, "b", rest)
    };
    let visits = |others: usize| {
        let expression =
            "authorizer.requestResource.check('scale').allowed() && !authorizer.requestResource.check('get').allowed()";
        let asked = policy("asks", json!({"validations": [{"expression": expression}]}));
        let mut objects = vec![role("d", "r", "scale"), bound("d"), asked, binding("asks", json!({}))];
        for name in (0..others).map(|index| format!("other-{index}")) {
            objects.extend([role(&name, "r", "get"), bound(&name), role("d", &name, "get")]);
        }
        let (state, user, one) = (state(&objects), User { name: "u".into(), ..User::default() }, web(1));
        let (context, before) = (RbacContext::new(&state, &user), state.visits());
        let outcome = validate(&Request { context: &context, user: &user, ..request(&state, &one, None) }, &one);
        assert!(outcome.is_ok(), "{outcome:?}");
        state.visits() - before
    };
    assert_eq!(visits(2), visits(20));
}

#[test]
fn policy_evaluation_is_limited_by_the_request_cost_budget() {
    let state = |validations: Vec<Value>| {
        state(&[policy("dear", json!({ "validations": validations })), binding("dear", json!({}))])
    };
    let loops = "[1,2,3,4,5,6,7,8,9,10].all(a, [1,2,3,4,5,6,7,8,9,10].all(b, [1,2,3,4,5,6,7,8,9,10].all(c, [1,2,3,4,5,6,7,8,9,10].all(d, \
                 [1,2,3,4,5,6,7,8,9,10].all(e, [1,2,3,4,5,6,7,8,9,10].all(f, a + b + c + d + e + f > 0))))))";
    let found = verdict(&state(vec![json!({ "expression": loops })]), &web(1), None);
    assert!(found.ends_with("resulted in error: operation cancelled: actual cost limit exceeded"), "{found}");
    // Each is cut off, and all together too.
    let found = verdict(&state(vec![json!({ "expression": loops }); 20]), &web(1), None);
    assert!(
        found.ends_with("validation failed due to running out of cost budget, no further validation rules will be run"),
        "{found}"
    );
}

#[test]
fn expressions_are_type_checked_against_the_matched_schema() {
    let about = |group: &str, version: &str, resources: &[&str]| json!({"resourceRules": [{"apiGroups": [group], "apiVersions": [version], "operations": ["*"], "resources": resources}]});
    let definition = object(
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        "widgets.example.com",
        json!({"spec": {"group": "example.com", "names": {"plural": "widgets", "kind": "Widget"}, "scope": "Namespaced", "versions": [
            {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                "size": {"type": "integer"}}}}}]}}),
    );
    let state = state(&[definition]);
    let rows = [
        (
            "object.spec.replicas > 1 && has(object.metadata.labels) && object.spec.template.spec.containers.all(c, c.image != '')",
            about("apps", "v1", &["deployments"]),
            "",
        ),
        (
            "object.replicas > 1",
            about("apps", "v1", &["deployments"]),
            "apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'replicas'\n | object.replicas > 1\n | ......^\n",
        ),
        (
            "object.spec.replicas == 'many'",
            about("apps", "v1", &["deployments"]),
            "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_==_' applied to '(int, string)'",
        ),
        (
            "object.spec.hostNetwork",
            about("", "v1", &["pods", "services"]),
            "/v1, Kind=Service: ERROR: <input>:1:12: undefined field 'hostNetwork'",
        ),
        ("object.replicas > 1", about("apps", "*", &["deployments"]), ""),
        ("object.replicas > 1", about("apps", "v1", &["*", "deployments/scale"]), ""),
        ("object.size > 1 && object.metadata.labels['a'] == 'b'", about("example.com", "v1", &["widgets"]), ""),
        (
            "object.size == ''",
            about("example.com", "v1", &["widgets"]),
            "example.com/v1, Kind=Widget: ERROR: <input>:1:13: found no matching overload",
        ),
        (
            "variables.n == ''",
            about("apps", "v1", &["deployments"]),
            "apps/v1, Kind=Deployment: ERROR: <input>:1:13: found no matching overload",
        ),
        (
            "params.data.a == 'b' && params.none",
            about("apps", "v1", &["deployments"]),
            "apps/v1, Kind=Deployment: ERROR: <input>:1:31: undefined field 'none'",
        ),
    ];
    for (expression, constraints, wanted) in rows {
        let policy = policy(
            "p",
            json!({"validations": [{"expression": "true"}, {"expression": expression}], "matchConstraints": constraints,
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "variables": [{"name": "n", "expression": "object.spec.replicas"}]}),
        );
        let found = expression_warnings(&state, &policy);
        if wanted.is_empty() {
            assert!(found.is_empty(), "{expression}: {found:?}");
        } else {
            assert_eq!(found.len(), 1, "{expression}: {found:?}");
            assert_eq!(found[0]["fieldRef"], "spec.validations[1].expression");
            assert!(found[0]["warning"].as_str().unwrap().starts_with(wanted), "{expression}: {found:?}");
        }
    }
}

#[test]
fn policy_denies_a_delete_with_its_reason_and_never_applies_to_policies() {
    let spec = json!({"validations": [{"expression": "oldObject.spec.replicas == 0", "reason": "Forbidden"}],
        "matchConstraints": {"resourceRules": [{"apiGroups": ["apps"], "apiVersions": ["*"], "operations": ["DELETE"], "resources": ["*/*"]}]}});
    let state = state(&[policy("keep", spec), binding("keep", json!({}))]);
    let value = web(1);
    let going = Request { operation: Operation::Delete, ..request(&state, &value, Some(&value)) };
    let status = validate_by_policies(&going, &json!(null)).unwrap_err();
    assert_eq!((status.code, status.reason.as_str()), (403, "Forbidden"));
    let value = web(0);
    validate_by_policies(
        &Request { operation: Operation::Delete, ..request(&state, &value, Some(&value)) },
        &json!(null),
    )
    .unwrap();
    // Nobody can lock himself out with a policy about policies.
    let all = json!({"validations": [{"expression": "false"}],
        "matchConstraints": {"resourceRules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]}]}});
    let locked = super::state(&[policy("none", all.clone()), binding("none", json!({}))]);
    assert_eq!(verdict(&locked, &policy("none", all), None), "");
    assert!(!verdict(&locked, &web(1), None).is_empty());
}
