//! Reviews: kinds that are answered and never stored (SelfSubjectReview, TokenReview, SubjectAccessReview and its
//! variants).
//!
//! Follows upstream's `pkg/registry/authorization` and `pkg/apis/authorization/validation/validation.go`.

mod token;

use identity::Caller;
use objects::validation::{forbidden, invalid, required, tolerated};
use objects::{Cause, Status, canonical};
use rbac::Target;
use serde_json::{Value, json};

use crate::access::attributes::{Attributes, Decision};
use crate::access::authorization::{is_superuser, rbac_user};
use crate::context::RequestContext;
use crate::http::body;
use crate::http::reply::{self, Response};
use crate::verbs::write_options;

/// Why the rules of a node are incomplete, in upstream's words.
const BEYOND_NODE: &str = "node authorizer does not support user rule resolution";

/// Answers a POST to one of these kinds.
///
/// # Errors
/// 400 and 422 for incomplete reviews, 404 for other kinds, 503 when the state cannot be read.
pub async fn answer(
    context: &RequestContext,
    group: &str,
    plural: &str,
    namespace: &str,
    bytes: &[u8],
) -> Result<Response, Status> {
    let (package, kind) = match (group, plural) {
        ("authentication.k8s.io", "selfsubjectreviews") => ("authentication", "SelfSubjectReview"),
        ("authorization.k8s.io", "localsubjectaccessreviews") => ("authorization", "LocalSubjectAccessReview"),
        ("authentication.k8s.io", "tokenreviews") => ("authentication", "TokenReview"),
        ("authorization.k8s.io", "selfsubjectaccessreviews") => ("authorization", "SelfSubjectAccessReview"),
        ("authorization.k8s.io", "selfsubjectrulesreviews") => ("authorization", "SelfSubjectRulesReview"),
        ("authorization.k8s.io", "subjectaccessreviews") => ("authorization", "SubjectAccessReview"),
        _ => return Err(Status::no_such_path()),
    };
    write_options::dry_run(&context.query, "CreateOptions")?;
    let api_version = format!("{group}/v1");
    let message = format!("k8s.io.api.{package}.v1.{kind}");
    let mut asked = body::of_kind(&context.headers, bytes, &message, &api_version, kind)?;
    canonical::canonicalize_message(&message, &mut asked)?;
    let spec = &asked["spec"];
    let mut metadata = json!({"creationTimestamp": null});
    let status = match kind {
        "SelfSubjectReview" => json!({"userInfo": context.caller.user_info()}),
        "TokenReview" => token::status(context, spec).await?,
        "SelfSubjectRulesReview" => rules(context, text(spec, "namespace"))?,
        "SelfSubjectAccessReview" => {
            check(kind, about(spec))?;
            access(context, &context.caller, spec).await?
        }
        "LocalSubjectAccessReview" => {
            let given = text(&asked["metadata"], "namespace");
            if !given.is_empty() && given != namespace {
                let why = format!("spec.resourceAttributes.namespace must match namespace: {namespace}");
                return Err(Status::bad_request(why));
            }
            metadata["namespace"] = json!(namespace);
            let causes = about(spec).into_iter().chain(of_somebody(spec)).chain(local(spec, namespace));
            check(kind, causes.collect())?;
            access(context, &subject(spec), spec).await?
        }
        _ => {
            check(kind, about(spec).into_iter().chain(of_somebody(spec)).collect())?;
            access(context, &subject(spec), spec).await?
        }
    };
    let mut answer = json!({"kind": kind, "apiVersion": api_version, "metadata": metadata, "status": status});
    if kind != "SelfSubjectReview" {
        answer["spec"] = spec.clone();
    }
    let errors = if kind.ends_with("AccessReview") { tolerated_errors(&asked) } else { Vec::new() };
    let warnings: Vec<String> = errors.iter().map(tolerated).collect();
    Ok(reply::warn(context.reply_unstored(201, &answer), &warnings))
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or("")
}

/// The rules of the caller in a namespace, with cluster-wide ones.
fn rules(context: &RequestContext, namespace: &str) -> Result<Value, Status> {
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request"));
    }
    let beyond = context.caller.node().map(|_| BEYOND_NODE);
    let mut status =
        rbac::review::status(&context.api.authorizer.roles(), &rbac_user(&context.caller), namespace, beyond);
    if is_superuser(&context.caller) {
        // Their permissions do not depend on roles.
        for (key, rule) in [
            ("resourceRules", json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]})),
            ("nonResourceRules", json!({"verbs": ["*"], "nonResourceURLs": ["*"]})),
        ] {
            if let Some(rules) = status[key].as_array_mut()
                && !rules.contains(&rule)
            {
                rules.insert(0, rule);
            }
        }
    }
    Ok(status)
}

/// The user whom a review is about. Groups that authentication adds count only if they are given.
fn subject(spec: &Value) -> Caller {
    let texts = |value: &Value| -> Vec<String> {
        value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let extra = spec["extra"].as_object().into_iter().flatten();
    Caller {
        user: text(spec, "user").to_owned(),
        uid: Some(text(spec, "uid").to_owned()).filter(|uid| !uid.is_empty()),
        groups: texts(&spec["groups"]),
        extra: extra.map(|(key, values)| (key.clone(), texts(values))).collect(),
    }
}

fn check(kind: &str, causes: Vec<Cause>) -> Result<(), Status> {
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid("authorization.k8s.io", kind, "", causes)) }
}

/// The errors of an access review that only upstream refuses.
fn tolerated_errors(review: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    if review["metadata"].as_object().is_some_and(|metadata| metadata.keys().any(|key| key != "namespace")) {
        causes.push(forbidden("metadata", "must be empty"));
    }
    for key in ["fieldSelector", "labelSelector"] {
        let selector = &review["spec"]["resourceAttributes"][key];
        if selector.is_object() && selector["rawSelector"].is_null() == selector["requirements"].is_null() {
            let path = format!("spec.resourceAttributes.{key}");
            causes.push(required(&path, "exactly one of rawSelector and requirements"));
        }
    }
    causes
}

/// A review has either resource or non-resource attributes.
fn about(spec: &Value) -> Vec<Cause> {
    let (resource, path) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    match (resource.is_null(), path.is_null()) {
        (false, false) => {
            let why = "cannot be specified in combination with resourceAttributes";
            vec![invalid("spec.nonResourceAttributes", path, why)]
        }
        (true, true) => {
            let why = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            vec![invalid("spec.resourceAttributes", &Value::Null, why)]
        }
        _ => Vec::new(),
    }
}

/// A review about another user has to name one.
fn of_somebody(spec: &Value) -> Option<Cause> {
    let nobody = text(spec, "user").is_empty() && spec["groups"].as_array().is_none_or(Vec::is_empty);
    nobody.then(|| invalid("spec.user", &json!(""), "at least one of user or group must be specified"))
}

/// A LocalSubjectAccessReview is about its own namespace.
fn local(spec: &Value, namespace: &str) -> Option<Cause> {
    if !spec["nonResourceAttributes"].is_null() {
        let given = &spec["nonResourceAttributes"];
        return Some(invalid("spec.nonResourceAttributes", given, "disallowed on this kind of request"));
    }
    let given = &spec["resourceAttributes"]["namespace"];
    (given.as_str().unwrap_or("") != namespace)
        .then(|| invalid("spec.resourceAttributes.namespace", given, "must match metadata.namespace"))
}

async fn access(context: &RequestContext, caller: &Caller, spec: &Value) -> Result<Value, Status> {
    let (resource, path) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    let wanted = if resource.is_null() {
        Attributes::path(text(path, "verb"), text(path, "path"))
    } else {
        let target = Target::Resource {
            group: text(resource, "group"),
            resource: text(resource, "resource"),
            subresource: text(resource, "subresource"),
            namespace: text(resource, "namespace"),
            name: text(resource, "name"),
        };
        Attributes::new(text(resource, "verb"), target)
    };
    let (allowed, reason) = match context.api.authorizer.decide(context.store_deadline(), caller, &wanted).await? {
        Decision::Allow(reason) => (true, reason),
        Decision::Deny(reason) => (false, reason),
    };
    let mut status = json!({ "allowed": allowed });
    if !reason.is_empty() {
        status["reason"] = json!(reason);
    }
    Ok(status)
}
