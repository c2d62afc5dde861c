//! The variables of a request for CEL: `object`, `request`, `namespaceObject`, `authorizer` and others.

use cel::{AccessCheck, Authorization, Bindings, Value as Cel};
use objects::Kind;
use serde_json::{Value, json};

use super::bound::BoundPolicy;
use super::declarations;
use crate::request::{Request, VersionedRequest};
use crate::values::text;

/// The variables that do not depend on the object and the parameters.
pub struct Activation<'a> {
    request: &'a Request<'a>,
    /// The namespace of the object; null for objects without one.
    namespace: &'a Value,
    /// `oldObject`.
    old: &'a Value,
    /// `request`.
    attributes: Value,
}

impl<'a> Activation<'a> {
    /// For one policy, with both objects in its version. `object` is null for a deletion, `old` for a creation.
    pub fn of<P>(versioned: &VersionedRequest<'a>, policy: &'a BoundPolicy<P>, object: &Value, old: &'a Value) -> Self {
        let VersionedRequest { request, forms } = *versioned;
        let about = if object.is_null() { old } else { object };
        let attributes = attributes(request, about, &forms[policy.form], &forms[0]);
        Self { request, namespace: &policy.namespace, old, attributes }
    }

    /// All variables, with the current object.
    ///
    /// # Errors
    /// When the request does not match its declared type.
    pub fn bindings<'b>(&'b self, object: &'b Value, params: &'b Value) -> Result<Bindings<'b>, String> {
        let mut bindings = Bindings::default();
        bindings.bind("object", Cel::dynamic(object));
        bindings.bind("oldObject", Cel::dynamic(self.old));
        bindings.bind("params", Cel::dynamic(params));
        for (name, value, decl) in [
            ("namespaceObject", self.namespace, declarations::namespace()),
            ("request", &self.attributes, declarations::request()),
        ] {
            let value = Cel::from_json(value, &decl.ty);
            bindings.bind(name, value.map_err(|why| format!("{name} does not match its declared type: {why}"))?);
        }
        authorizers(&mut bindings, self.request, &self.attributes);
        Ok(bindings)
    }
}

/// Binds the variables `authorizer` and `authorizer.requestResource`; `attributes` is the variable `request`.
pub fn authorizers<'a>(bindings: &mut Bindings<'a>, request: &Request<'a>, attributes: &Value) {
    let said = |key: &str| text(&attributes[key]).to_owned();
    // The expression adds the verb.
    let check = AccessCheck {
        group: request.kind.group.clone(),
        resource: request.kind.plural.clone(),
        subresource: said("subResource"),
        namespace: said("namespace"),
        name: said("name"),
        ..AccessCheck::default()
    };
    bindings.bind("authorizer", Authorization::authorizer(request.context).into());
    bindings.bind("authorizer.requestResource", Authorization::request_resource(request.context, check).into());
}

/// `request`: upstream's AdmissionRequest without its objects, as
/// `k8s.io/apiserver/pkg/admission/plugin/cel/condition.go` makes it. `about` is the object in the version
/// of the kind `shown`; the client has used the kind `first`.
pub fn attributes(request: &Request<'_>, about: &Value, shown: &Kind, first: &Kind) -> Value {
    let named = |group: &str, version: &str, kind: &str| json!({"group": group, "version": version, "kind": kind});
    let resource = |kind: &Kind| json!({"group": kind.group, "version": kind.version, "resource": kind.plural});
    let version = text(&about["apiVersion"]);
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let kind = named(group, version, text(&about["kind"]));
    // The object of a subresource may have a kind of its own, with one version.
    let own = kind != named(&shown.group, &shown.version, &shown.kind);
    let requested = if own { kind.clone() } else { named(&first.group, &first.version, &first.kind) };
    let name = request.name_of(about);
    // As in upstream, a namespace is in itself.
    let namespace = if request.is("", "Namespace") { name } else { request.namespace };
    let user = request.user;
    json!({
        "kind": kind, "resource": resource(shown), "subResource": request.subresource,
        "requestKind": requested, "requestResource": resource(first), "requestSubResource": request.subresource,
        "name": name, "namespace": namespace, "operation": request.operation.as_str(), "dryRun": request.dry_run,
        "options": request.options,
        "userInfo": {"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra},
    })
}
