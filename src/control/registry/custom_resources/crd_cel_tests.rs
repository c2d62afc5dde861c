//! Definitions with rules: which are accepted, and what is said of those that cost too much.

use serde_json::{Value as Json, json};

use super::CEL;

fn definition(spec: &Json) -> Json {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "orders.shop.example.org", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {
            "group": "shop.example.org", "scope": "Namespaced", "conversion": {"strategy": "None"},
            "names": {"plural": "orders", "singular": "order", "kind": "Order", "listKind": "OrderList"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object", "properties": {"spec": spec}}}}],
        },
        "status": {"storedVersions": ["v1"], "acceptedNames": {"plural": "", "kind": ""}, "conditions": []},
    })
}

fn told(causes: Vec<objects::Cause>) -> Vec<String> {
    let above = "spec.validation.openAPIV3Schema";
    causes.into_iter().map(|cause| format!("{}: {}", cause.field.replace(above, "…"), cause.message)).collect()
}

fn text(most: u64) -> Json {
    json!({"type": "string", "maxLength": most})
}

fn object(properties: Json) -> Json {
    json!({"type": "object", "properties": properties})
}

fn list(most: Option<u64>, items: Json) -> Json {
    let mut list = json!({"type": "array", "items": items});
    if let Some(most) = most {
        list["maxItems"] = most.into();
    }
    list
}

fn ruled(mut schema: Json, rules: &[&str]) -> Json {
    schema["x-kubernetes-validations"] = rules.iter().map(|rule| json!({"rule": rule})).collect();
    schema
}

/// Rules in the forms, and between the bounds, that well-known projects have.
#[test]
fn crds_of_well_known_projects_are_accepted() {
    // Gateway API: bounded lists in bounded lists, pairs compared, paths matched.
    let path = ruled(
        object(
            json!({"type": {"type": "string", "enum": ["Exact", "PathPrefix", "RegularExpression"]}, "value": text(1024)}),
        ),
        &[
            "self.type in ['Exact', 'PathPrefix'] ? self.value.startsWith('/') : true",
            "self.type in ['Exact', 'PathPrefix'] ? !self.value.contains('//') : true",
            r#"self.type == 'Exact' ? self.value.matches(r"""^(?:[-A-Za-z0-9/._~!$&'()*+,;=:@]|[%][0-9a-fA-F]{2})+$""") : true"#,
        ],
    );
    let steps = ruled(
        list(Some(16), object(json!({"type": text(63), "redirect": object(json!({"path": text(1024)}))}))),
        &[
            "!(self.exists(s, s.type == 'Redirect') && self.exists(s, s.type == 'Rewrite'))",
            "self.filter(s, s.type == 'Redirect').size() <= 1",
        ],
    );
    let route = ruled(
        object(json!({"name": text(253), "matches": list(Some(64), object(json!({"path": path}))), "steps": steps,
            "targets": list(Some(16), object(json!({"name": text(253), "steps": steps})))})),
        &["has(self.targets) && self.targets.exists_one(t, has(t.steps) && t.steps.exists_one(s, has(s.redirect))) \
           ? size(self.matches) == 1 && has(self.matches[0].path) && self.matches[0].path.type == 'PathPrefix' : true"],
    );
    let gateway = object(json!({
        "parents": ruled(
            list(Some(32), object(json!({"group": text(253), "kind": text(63), "namespace": text(63), "name": text(253),
                "section": text(253)}))),
            &["self.all(p, self.exists_one(q, p.group == q.group && p.kind == q.kind && p.name == q.name \
               && ((!has(p.__namespace__) && !has(q.namespace)) || (has(p.namespace) && has(q.namespace) \
               && p.namespace == q.namespace)) && ((!has(p.section) && !has(q.section)) || p.section == q.section)))"],
        ),
        "listeners": ruled(
            list(Some(64), object(json!({"name": text(253), "protocol": text(255), "port": {"type": "integer"}, "host": text(253)}))),
            &["self.all(l, self.exists_one(m, l.port == m.port && l.protocol == m.protocol \
               && (has(l.host) && has(m.host) ? l.host == m.host : !has(l.host) && !has(m.host))))"],
        ),
        "rules": ruled(
            list(Some(16), route),
            &["self.all(r, !has(r.name) || self.exists_one(s, has(s.name) && r.name == s.name))"],
        ),
    }));
    // Traefik: lists without a bound.
    let transport = object(json!({
        "authorities": list(None, ruled(object(json!({"secret": {"type": "string"}, "configMap": {"type": "string"}})),
            &["!has(self.secret) || !has(self.configMap)"])),
    }));
    // CloudNativePG: texts without a bound that may not change, and lists in lists, none with a bound.
    let role = ruled(json!({"type": "string"}), &["self != ''"]);
    let database = ruled(
        object(json!({
            "name": ruled(json!({"type": "string"}), &["self == oldSelf", "self != 'postgres'", "self != 'template0'"]),
            "provider": {"type": "string"}, "rules": ruled(json!({"type": "string"}), &["self == oldSelf"]),
            "servers": list(None, object(json!({"wrapper": role, "usage": list(None, object(json!({"name": role})))}))),
        })),
        &["!has(self.rules) || self.provider == 'icu'"],
    );
    // Prometheus Operator: addresses in lists without a bound, and names of labels.
    let monitor = object(json!({
        "writes": list(None, object(json!({"url": ruled(json!({"type": "string"}), &["isURL(self)"])}))),
        "labels": ruled(json!({"type": "object", "maxProperties": 64, "additionalProperties": {"type": "string"}}),
            &["self.all(name, name.matches('^[a-zA-Z_][a-zA-Z0-9_]*$'))"]),
    }));
    for (project, spec) in
        [("gateway", gateway), ("transport", transport), ("database", database), ("monitor", monitor)]
    {
        assert_eq!(told(crd::definition::create(&definition(&spec), Some(CEL))), Vec::<String>::new(), "{project}");
    }
}

#[test]
fn expensive_rules_are_rejected_with_upstream_messages() {
    let hint = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are \
                declared)";
    // 2.7 million for each of twenty: more than one rule may cost, less than all may.
    let once = |most| list(Some(most), ruled(text(4096), &["self.contains('x')", "self.contains(self)"]));
    let place = "….properties[spec].items.x-kubernetes-validations[1].rule";
    let found = told(crd::definition::create(&definition(&once(20)), Some(CEL)));
    assert_eq!(found, [format!("{place}: Forbidden: estimated rule cost exceeds budget by factor of 5.4x {hint}")]);
    // All together: the dearest are named as well.
    let found = told(crd::definition::create(&definition(&once(400)), Some(CEL)));
    assert_eq!(
        found,
        [
            format!("{place}: Forbidden: estimated rule cost exceeds budget by factor of more than 100x {hint}"),
            format!(
                "{place}: Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
            ),
            format!(
                "…: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget by \
                 factor of 10.8x {hint}"
            ),
        ]
    );
    // A schema that was accepted once may stay: an estimate may be another after an upgrade.
    for (most, faults) in [(20, 1), (400, 3)] {
        let old = definition(&once(most));
        let mut new = old.clone();
        new["spec"]["names"]["shortNames"] = json!(["o"]);
        assert_eq!(told(crd::definition::update(&old, &new, Some(CEL))), Vec::<String>::new());
        assert_eq!(told(crd::definition::update(&definition(&once(10)), &new, Some(CEL))).len(), faults);
    }
}
