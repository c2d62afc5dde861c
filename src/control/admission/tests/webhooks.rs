//! Tests of webhooks: matching, reviews and responses.

use crate::webhooks::{AdmissionResponse, Configuration, Invocation, Webhook, apply_to, configurations};

use super::*;

const HPA: &str = "HorizontalPodAutoscaler";

fn hook(rest: Value) -> Value {
    let mut hook = json!({"name": "a.b.c", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "failurePolicy": "Fail", "matchPolicy": "Equivalent", "namespaceSelector": {}, "objectSelector": {},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"], "scope": "*"}]});
    for (key, value) in rest.as_object().unwrap() {
        hook[key.as_str()] = value.clone();
    }
    hook
}

fn configuration(kind: &str, name: &str, hooks: Value) -> Value {
    let mut value = object("admissionregistration.k8s.io/v1", kind, name, json!({}));
    value["webhooks"] = hooks;
    value
}

fn one(kind: &str, rest: Value) -> Webhook {
    Configuration::of(&configuration(kind, "c", json!([hook(rest)]))).webhooks.remove(0)
}

fn forms(api_version: &str, kind: &str) -> Vec<Arc<Kind>> {
    let first = kind::by_kind(api_version, kind).unwrap();
    let others = kind::all().iter().filter(|one| one.resource() == first.resource() && one.version != first.version);
    std::iter::once(first).chain(others).cloned().collect()
}

#[test]
fn webhook_is_called_only_for_matching_rules_and_selectors() {
    let mut home = namespace(json!({}));
    home["metadata"]["labels"] = json!({"tier": "gold"});
    let state = state(&[home]);
    let mut pod = pod(json!({}));
    pod["metadata"]["labels"] = json!({"app": "x"});
    let forms = forms("v1", "Pod");
    let rule = |groups: &str, resources: &str, operations: &str, scope: &str| {
        json!({"rules": [{"apiGroups": [groups], "apiVersions": ["*"], "resources": [resources],
            "operations": [operations], "scope": scope}]})
    };
    for (rest, subresource, operation, wanted) in [
        (json!({}), "", Operation::Create, true),
        (json!({}), "status", Operation::Update, false),
        (rule("", "pods/status", "UPDATE", "*"), "status", Operation::Update, true),
        (rule("", "pods/*", "*", "*"), "attach", Operation::Connect, true),
        (rule("*", "*", "CREATE", "Namespaced"), "", Operation::Create, true),
        (rule("*", "*", "CREATE", "Cluster"), "", Operation::Create, false),
        (rule("*", "*/*", "CREATE", "*"), "eviction", Operation::Create, true),
        (rule("apps", "*", "*", "*"), "", Operation::Create, false),
        (rule("", "pods", "DELETE", "*"), "", Operation::Create, false),
        (json!({"namespaceSelector": {"matchLabels": {"tier": "gold"}}}), "", Operation::Create, true),
        (json!({"namespaceSelector": {"matchLabels": {"tier": "tin"}}}), "", Operation::Create, false),
        (json!({"objectSelector": {"matchLabels": {"app": "x"}}}), "", Operation::Create, true),
        (json!({"objectSelector": {"matchLabels": {"app": "y"}}}), "", Operation::Create, false),
    ] {
        let request = Request { subresource, operation, ..request(&state, &pod, None) };
        let webhook_request = VersionedRequest { request: &request, forms: &forms };
        let found = one("ValidatingWebhookConfiguration", rest.clone()).matching_form(&webhook_request, &pod);
        assert_eq!(found, wanted.then_some(0), "{rest} {subresource} {operation:?}");
    }
}

#[test]
fn equivalent_api_versions_match_the_same_webhook() {
    let state = State::default();
    let scaler = object("autoscaling/v2", HPA, "h", json!({}));
    let request = request(&state, &scaler, None);
    let forms = forms("autoscaling/v2", HPA);
    let webhook_request = VersionedRequest { request: &request, forms: &forms };
    let rules = json!([{"apiGroups": ["autoscaling"], "apiVersions": ["v1"], "resources": ["horizontalpodautoscalers"],
        "operations": ["CREATE"]}]);
    for (policy, wanted) in [("Equivalent", Some(1)), ("Exact", None)] {
        let hook = one("ValidatingWebhookConfiguration", json!({"rules": rules, "matchPolicy": policy}));
        assert_eq!(hook.matching_form(&webhook_request, &scaler), wanted, "{policy}");
    }
    let mut shown = scaler.clone();
    forms[1].from_stored(&mut shown);
    let attributes = Invocation { request: &webhook_request, form: 1, object: &shown, old: &Value::Null }.attributes();
    assert_eq!((&attributes["kind"]["version"], &attributes["requestKind"]["version"]), (&json!("v1"), &json!("v2")));
    assert_eq!(
        (&attributes["resource"]["version"], &attributes["requestResource"]["version"]),
        (&json!("v1"), &json!("v2"))
    );
}

#[test]
fn admission_review_matches_upstream() {
    let state = State::default();
    let user = User { name: "eve".into(), groups: vec!["g".into()], ..User::default() };
    let pod = pod(json!({}));
    let (forms, options) = (forms("v1", "Pod"), json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}));
    let request = Request { user: &user, dry_run: true, options: &options, ..request(&state, &pod, None) };
    let webhook_request = VersionedRequest { request: &request, forms: &forms };
    let invocation = Invocation { request: &webhook_request, form: 0, object: &pod, old: &Value::Null };
    let (kind, resource) = (
        json!({"group": "", "version": "v1", "kind": "Pod"}),
        json!({"group": "", "version": "v1", "resource": "pods"}),
    );
    let wanted = json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "request": {
        "uid": "u", "kind": kind, "resource": resource, "requestKind": kind, "requestResource": resource,
        "name": "p", "namespace": "d", "operation": "CREATE", "userInfo": {"username": "eve", "groups": ["g"]},
        "object": pod, "oldObject": null, "dryRun": true, "options": options}});
    assert_eq!(one("ValidatingWebhookConfiguration", json!({})).review(&invocation, "u"), wanted);
}

#[test]
fn invalid_webhook_responses_are_rejected() {
    let patched = json!({"uid": "u", "allowed": true, "patch": "W10=", "patchType": "JSONPatch"});
    for (kind, response, words) in [
        ("Validating", json!(null), "webhook response was absent"),
        ("Validating", json!({"allowed": true}), "expected response.uid=\"u\", got \"\""),
        ("Validating", json!({"allowed": true, "uid": "w"}), "expected response.uid=\"u\", got \"w\""),
        ("Validating", patched.clone(), "validating webhook may not return response.patch"),
        ("Validating", json!({"uid": "u", "patchType": "JSONPatch"}), "may not return response.patchType"),
        ("Mutating", json!({"uid": "u", "patch": "W10="}), "returned response.patch but not response.patchType"),
        (
            "Mutating",
            json!({"uid": "u", "patchType": "JSONPatch"}),
            "returned response.patchType but not response.patch",
        ),
        (
            "Mutating",
            json!({"uid": "u", "patch": "W10=", "patchType": "Merge"}),
            "invalid response.patchType of \"Merge\"",
        ),
        ("Mutating", json!({"uid": "u", "patch": "%", "patchType": "JSONPatch"}), "not in base64"),
    ] {
        let hook = one(&format!("{kind}WebhookConfiguration"), json!({}));
        let answer = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        let why = hook.read_response("u", &answer).unwrap_err();
        assert!(why.starts_with("received invalid webhook response: ") && why.contains(words), "{why}");
    }
    let hook = one("MutatingWebhookConfiguration", json!({}));
    let mut answer = json!({"apiVersion": "admission.k8s.io/v1beta1", "kind": "AdmissionReview", "response": patched});
    assert!(
        hook.read_response("u", &answer).unwrap_err().contains("of admission.k8s.io/v1, Kind=AdmissionReview, got")
    );
    answer["apiVersion"] = json!("admission.k8s.io/v1");
    assert_eq!(
        hook.read_response("u", &answer),
        Ok(AdmissionResponse { patch: b"[]".to_vec(), ..AdmissionResponse::default() })
    );
}

#[test]
fn denial_carries_the_webhook_message_and_never_a_success_code() {
    let hook = one("ValidatingWebhookConfiguration", json!({}));
    for (status, code, message) in [
        (json!(null), 400, "admission webhook \"a.b.c\" denied the request without explanation"),
        (json!({"reason": "Why"}), 400, "admission webhook \"a.b.c\" denied the request: Why"),
        (json!({"code": 200, "message": "no"}), 400, "admission webhook \"a.b.c\" denied the request: no"),
        (
            json!({"code": 403, "message": "no", "reason": "x"}),
            403,
            "admission webhook \"a.b.c\" denied the request: no",
        ),
        (json!({"code": 70000, "message": "no"}), 400, "admission webhook \"a.b.c\" denied the request: no"),
    ] {
        let answer = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
            "response": {"uid": "u", "allowed": false, "status": status, "warnings": ["w"], "auditAnnotations": {"k": "v"}}});
        let response = hook.read_response("u", &answer).unwrap();
        let denied = response.denied.unwrap();
        assert_eq!((denied.code, denied.message.as_str()), (code, message));
        assert_eq!(response.warnings, ["w"]);
        assert_eq!(response.annotations, [("a.b.c/k".to_owned(), "v".to_owned())]);
    }
}

#[test]
fn match_conditions_select_webhooks_and_errors_fail_closed() {
    let state = State::default();
    let pod = pod(json!({}));
    let request = request(&state, &pod, None);
    let forms = forms("v1", "Pod");
    let webhook_request = VersionedRequest { request: &request, forms: &forms };
    let invocation = Invocation { request: &webhook_request, form: 0, object: &pod, old: &Value::Null };
    let broken = "expression 'object.spec.x == 1' resulted in error: no such key: x";
    for (conditions, policy, wanted) in [
        (vec![], "Fail", Ok(true)),
        (vec!["object.metadata.name == 'p'", "request.operation == 'CREATE'"], "Fail", Ok(true)),
        (vec!["true", "request.userInfo.username == 'eve'"], "Fail", Ok(false)),
        (vec!["object.spec.x == 1"], "Fail", Err(format!("pods \"p\" is forbidden: {broken}"))),
        (vec!["object.spec.x == 1"], "Ignore", Ok(false)),
        // Whatever is false settles it.
        (vec!["object.spec.x == 1", "false"], "Fail", Ok(false)),
    ] {
        let list: Vec<Value> = conditions.iter().map(|text| json!({"name": "n", "expression": text})).collect();
        let hook = one("ValidatingWebhookConfiguration", json!({"matchConditions": list, "failurePolicy": policy}));
        assert_eq!(hook.conditions_match(&invocation).map_err(|status| status.message), wanted, "{conditions:?}");
    }
}

#[test]
fn uncompilable_match_conditions_are_rejected_on_write() {
    for kind in ["ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"] {
        let good = json!({"name": "x", "expression": "true"});
        let bad = hook(json!({"matchConditions": [good, {"name": "n", "expression": "... [] bad expression"}]}));
        let value = configuration(kind, "c", json!([hook(json!({})), bad]));
        let status = validate(&request(&State::default(), &value, None), &value).unwrap_err();
        assert_eq!((status.code, status.reason.as_str()), (422, "Invalid"));
        assert_eq!(status.details.causes[0].field, "webhooks[1].matchConditions[1].expression");
        assert!(status.message.contains("compilation failed"), "{status}");
        // It can still be labelled, and mended.
        validate(&request(&State::default(), &value, Some(&value)), &value).unwrap();
    }
}

#[test]
fn webhook_configurations_are_sorted_by_name_and_six_kinds_are_exempt() {
    let validating = |name: &str| configuration("ValidatingWebhookConfiguration", name, json!([hook(json!({}))]));
    let mutating =
        configuration("MutatingWebhookConfiguration", "m", json!([hook(json!({"reinvocationPolicy": "IfNeeded"}))]));
    let several = state(&[validating("b"), mutating, validating("a")]);
    let names = |mutating: bool| -> Vec<String> {
        configurations(&several, mutating).iter().map(|one| one.webhooks[0].configuration.clone()).collect()
    };
    assert_eq!((names(false), names(true)), (vec!["a".to_owned(), "b".to_owned()], vec!["m".to_owned()]));
    assert!(configurations(&several, true)[0].webhooks[0].reinvoked);
    let patient =
        state(&[configuration("MutatingWebhookConfiguration", "p", json!([hook(json!({"timeoutSeconds": 3}))]))]);
    assert_eq!(configurations(&patient, true)[0].webhooks[0].timeout, std::time::Duration::from_secs(3));
    let exempt: Vec<&str> = kind::all().iter().filter(|kind| !apply_to(kind)).map(|kind| kind.kind.as_str()).collect();
    assert_eq!(exempt.len(), 6, "{exempt:?}");
}
