//! Parameter objects of policies, and who may refer to them.

use cel::AccessCheck;
use objects::selector::Labels;
use objects::{Key, Resource, Status, kind, validation};
use serde_json::Value;
use state::{State, Stored};

use super::bound::GROUP;
use crate::request::Request;
use crate::values::{cluster_object, definitions_of, list, text, value_of};

/// Refuses a policy or binding if its author may not read the parameters: expressions could reveal them.
///
/// As upstream's `pkg/registry/admissionregistration/{validating,mutating}admissionpolicy{,binding}/authz.go`.
///
/// # Errors
/// 422.
pub fn may_read_params(request: &Request<'_>, object: &Value) -> Result<(), Status> {
    let spec = &object["spec"];
    let differs = |field: &str| request.old.is_none_or(|old| old["spec"][field] != spec[field]);
    let (field, check) = match request.kind.plural.as_str() {
        _ if request.kind.group != GROUP => return Ok(()),
        "validatingadmissionpolicies" | "mutatingadmissionpolicies"
            if !spec["paramKind"].is_null() && differs("paramKind") =>
        {
            let (verb, all) = ("get".to_owned(), "*".to_owned());
            let check = check_of_kind(request.state, &spec["paramKind"]);
            ("spec.paramKind", AccessCheck { verb, namespace: all.clone(), name: all, ..check })
        }
        "validatingadmissionpolicybindings" | "mutatingadmissionpolicybindings"
            if !spec["paramRef"].is_null() && (differs("paramRef") || differs("policyName")) =>
        {
            let policies = request.kind.plural.replace("policybindings", "policies");
            let policy = cluster_object(request.state, &format!("{policies}.{GROUP}"), text(&spec["policyName"]));
            let said = |key: &str| text(&spec["paramRef"][key]).to_owned();
            let (name, namespace) = (said("name"), said("namespace"));
            let verb = if name.is_empty() { "list" } else { "get" }.to_owned();
            let check = check_of_kind(request.state, &policy.unwrap_or_default()["spec"]["paramKind"]);
            ("spec.paramRef", AccessCheck { verb, namespace, name, ..check })
        }
        _ => return Ok(()),
    };
    if request.context.decide(&check).allowed {
        return Ok(());
    }
    let (user, AccessCheck { verb, resource, .. }) = (&request.user.name, check);
    let why = format!("user {user:?} must have {verb:?} permission on the {resource} that hold the parameters");
    let cause = validation::forbidden(field, why);
    Err(Status::invalid(GROUP, &request.kind.kind, text(&object["metadata"]["name"]), vec![cause]))
}

/// An access check for objects of a kind; for all resources if the kind is unknown.
fn check_of_kind(state: &State, kind: &Value) -> AccessCheck {
    let version = text(&kind["apiVersion"]);
    let group = if version.is_empty() { "*" } else { version.rsplit_once('/').map_or("", |(group, _)| group) };
    let found = resource_of(state, version, text(&kind["kind"]));
    let resource = found.map_or_else(|| "*".to_owned(), |(resource, _)| resource.plural().to_owned());
    AccessCheck { group: group.to_owned(), resource, ..AccessCheck::default() }
}

/// The parameter objects of a binding; one `null` for a policy without parameters. Empty if none exist and none are
/// needed.
///
/// # Errors
/// Upstream's text when the parameters cannot be found.
pub fn of(request: &Request<'_>, kind: &Value, reference: &Value) -> Result<Vec<Value>, String> {
    if kind.is_null() || reference.is_null() {
        return Ok(vec![Value::Null]);
    }
    let (api_version, name) = (text(&kind["apiVersion"]), text(&kind["kind"]));
    let Some((resource, namespaced)) = resource_of(request.state, api_version, name) else {
        return Err(format!("failed to find resource referenced by paramKind: '{api_version}, Kind={name}'"));
    };
    let namespace = match (namespaced, text(&reference["namespace"])) {
        (false, "") => "",
        (false, _) => return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into()),
        (true, "") if request.namespace.is_empty() => {
            return Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".into());
        }
        (true, "") => request.namespace,
        (true, given) => given,
    };
    // An object that cannot be read, as a Secret whose key is gone, is an error, not a missing one.
    let read = |stored: &Stored| value_of(stored).ok_or_else(|| format!("{} cannot be read", stored.key));
    let name = text(&reference["name"]);
    let found: Vec<Value> = if name.is_empty() {
        let selector = Labels::from_value(&reference["selector"]).map_err(|status| status.message)?;
        request.state.select(&resource, namespace, &selector).map(|stored| read(stored)).collect::<Result<_, _>>()?
    } else {
        let one = request.state.get(&Key::new(resource, namespace, name));
        one.map(|stored| read(stored)).transpose()?.into_iter().collect()
    };
    if found.is_empty() && reference["parameterNotFoundAction"] != "Allow" {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".into());
    }
    Ok(found)
}

/// The resource of a kind, built in or custom, and whether it is namespaced.
fn resource_of(state: &State, api_version: &str, name: &str) -> Option<(Resource, bool)> {
    if let Some(kind) = kind::by_kind(api_version, name) {
        return Some((kind.resource(), kind.namespaced));
    }
    let (group, version) = api_version.split_once('/')?;
    let defined = definitions_of(state, group).find(|definition| {
        let spec = &definition["spec"];
        let served = |one: &Value| one["name"] == version && one["served"] == true;
        spec["group"] == group && spec["names"]["kind"] == name && list(&spec["versions"]).any(served)
    })?;
    let spec = &defined["spec"];
    Some((Resource::new(group, text(&spec["names"]["plural"])), spec["scope"] == "Namespaced"))
}
