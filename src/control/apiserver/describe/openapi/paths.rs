//! The paths of a kind: which operations exist, what they take and what they answer.

use objects::Kind;
use objects::kind::Subresource;
use serde_json::{Map, Value, json};

use super::schemas::{self, component, gvk, reference};
use crate::describe::discovery;

const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
const SCALE: &str = "io.k8s.api.autoscaling.v1.Scale";
/// Not for custom resources, whose lists have no such rules.
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const PATCHES: [&str; 4] =
    ["application/apply-patch+yaml", "application/json-patch+json", "application/merge-patch+json", STRATEGIC];

/// What an operation works on: for its id and for the extensions that clients look operations up by.
struct Of {
    /// Where it belongs, as its id says it: `AppsV1`.
    api: String,
    /// What it works on, as its id says it: `NamespacedDeploymentStatus`.
    what: String,
    /// Group, version and kind of what is sent and answered.
    gvk: Value,
}

impl Of {
    /// Upstream's id of an operation, which generated clients name their functions after:
    /// `replaceAppsV1NamespacedDeploymentStatus`.
    fn id(&self, action: &str) -> String {
        let (verb, manner) = match action {
            "get" => ("read", ""),
            "post" => ("create", ""),
            "put" => ("replace", ""),
            "deletecollection" => ("delete", "Collection"),
            other => (other, ""),
        };
        let Self { api, what, .. } = self;
        format!("{verb}{api}{manner}{what}")
    }

    /// The same for one method of a connection, as `connectCoreV1GetNamespacedPodExec`.
    fn connecting(&self, method: &str) -> String {
        let Self { api, what, .. } = self;
        format!("connect{api}{method}{what}")
    }
}

/// A group and a version in the words of operations' ids, as `RbacAuthorizationV1`.
fn api(group: &str, version: &str) -> String {
    let group = if group.is_empty() { "core" } else { group.strip_suffix(".k8s.io").unwrap_or(group) };
    group.split(['.', '-']).chain([version]).map(capitalized).collect()
}

fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// All paths of one kind.
pub fn of(kind: &Kind) -> Map<String, Value> {
    let root = root(&kind.group, &kind.version);
    let place = if kind.namespaced { "/namespaces/{namespace}" } else { "" };
    let collection = format!("{root}{place}/{}", kind.plural);
    let own = component(kind);
    let list = schemas::list_component(kind);
    let api = api(&kind.group, &kind.version);
    let what = format!("{}{}", if kind.namespaced { "Namespaced" } else { "" }, kind.kind);
    let this = |end: &str| Of { api: api.clone(), what: format!("{what}{end}"), gvk: gvk(kind) };
    let mut paths = Map::new();
    let mut add = |path: String, mut operations: Value| {
        parameterize(&path, &mut operations);
        paths.insert(path, operations);
    };
    let options = || Some(body("application/json", DELETE_OPTIONS));
    let several = this("");
    let mut operations = json!({
        "get": operation(&several, "list", &list, LISTING, None),
        "post": operation(&several, "post", &own, WRITING, Some(body("application/json", &own))),
    });
    if kind.deletes_collection() {
        operations["delete"] = operation(&several, "deletecollection", STATUS, LISTING, options());
    }
    add(collection.clone(), operations);
    if kind.namespaced {
        let all = Of { what: format!("{}ForAllNamespaces", kind.kind), ..this("") };
        add(format!("{root}/{}", kind.plural), json!({"get": operation(&all, "list", &list, LISTING, None)}));
    }
    let item = format!("{collection}/{{name}}");
    let mut operations = readable_and_writable(&this(""), &own);
    operations["delete"] = operation(&this(""), "delete", STATUS, DELETING, options());
    add(item.clone(), operations);
    if kind.has_status {
        add(format!("{item}/status"), readable_and_writable(&this("Status"), &own));
    }
    if kind.has_scale {
        let gvk = json!({"group": "autoscaling", "version": "v1", "kind": "Scale"});
        add(format!("{item}/scale"), readable_and_writable(&Of { gvk, ..this("Scale") }, SCALE));
    }
    for extra in discovery::extras_of(kind) {
        add(format!("{item}/{}", extra.name), beside(this(&capitalized(extra.name)), &own, kind, extra));
        if extra.name == "proxy" {
            add(format!("{item}/proxy/{{path}}"), beside(this("ProxyWithPath"), &own, kind, extra));
        }
    }
    if kind.custom.is_some() {
        for path in paths.values_mut() {
            if let Some(media) = path.pointer_mut("/patch/requestBody/content").and_then(Value::as_object_mut) {
                media.remove(STRATEGIC);
            }
        }
    }
    paths
}

/// Says what the braces in a path stand for.
fn parameterize(path: &str, operations: &mut Value) {
    let named = [
        ("name", "Name of the object."),
        ("namespace", "Namespace of the object."),
        ("path", "Path on the proxied server."),
    ];
    let given: Vec<Value> = named
        .iter()
        .filter(|(name, _)| path.contains(&format!("{{{name}}}")))
        .map(|(name, description)| {
            json!({"name": name, "in": "path", "required": true, "description": description,
                "schema": {"type": "string", "uniqueItems": true}})
        })
        .collect();
    if !given.is_empty() {
        operations["parameters"] = Value::Array(given);
    }
}

/// The path of a review, which is answered and never stored.
pub fn review(group: &str, plural: &str, kind: &str) -> (String, Value) {
    let gvk = json!({"group": group, "version": "v1", "kind": kind});
    let namespaced = discovery::is_namespaced_review(plural);
    let what = format!("{}{kind}", if namespaced { "Namespaced" } else { "" });
    let of = Of { api: api(group, "v1"), what, gvk };
    let own = schemas::component_of(group, "v1", kind);
    let post = operation(&of, "post", &own, WRITING, Some(body("application/json", &own)));
    let place = if namespaced { "namespaces/{namespace}/" } else { "" };
    let path = format!("{}/{place}{plural}", root(group, "v1"));
    let mut operations = json!({ "post": post });
    parameterize(&path, &mut operations);
    (path, operations)
}

fn root(group: &str, version: &str) -> String {
    if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") }
}

/// A subresource that follows from no flag of its kind.
fn beside(of: Of, own: &str, kind: &Kind, extra: &Subresource) -> Value {
    let group = if extra.group.is_empty() { kind.group.as_str() } else { extra.group };
    let of = Of { gvk: json!({"group": group, "version": extra.version, "kind": extra.kind}), ..of };
    let sent = schemas::component_of(group, extra.version, extra.kind);
    match extra.name {
        "log" => json!({"get": text_of(operation(&of, "get", STATUS, LOG, None), "text/plain")}),
        "exec" | "attach" | "portforward" => {
            let parameters = match extra.name {
                "exec" => EXEC,
                "attach" => &EXEC[1..],
                _ => PORTS,
            };
            let connect = |method: &str| {
                let mut one = text_of(operation(&of, "connect", STATUS, parameters, None), "*/*");
                one["operationId"] = json!(of.connecting(method));
                one
            };
            json!({"get": connect("Get"), "post": connect("Post")})
        }
        "proxy" => {
            let connect = |method: &str| {
                let mut one = text_of(operation(&of, "connect", STATUS, &[], None), "*/*");
                one["operationId"] = json!(of.connecting(method));
                one
            };
            let methods = ["Delete", "Get", "Head", "Options", "Patch", "Post", "Put"];
            let operations = methods.map(|method| (method.to_lowercase(), connect(method)));
            Value::Object(operations.into_iter().collect())
        }
        "approval" | "ephemeralcontainers" | "resize" => readable_and_writable(&of, own),
        "finalize" => json!({"put": operation(&of, "put", own, WRITING, Some(body("application/json", own)))}),
        _ => json!({"post": operation(&of, "post", STATUS, WRITING, Some(body("application/json", &sent)))}),
    }
}

/// The operation with text or a stream as its answer.
fn text_of(mut operation: Value, media: &str) -> Value {
    operation["responses"]["200"]["content"] = json!({media: {"schema": {"type": "string"}}});
    operation
}

fn readable_and_writable(of: &Of, component: &str) -> Value {
    let patch: Map<String, Value> =
        PATCHES.iter().map(|media| ((*media).to_owned(), json!({"schema": {"type": "object"}}))).collect();
    json!({
        "get": operation(of, "get", component, &[], None),
        "put": operation(of, "put", component, WRITING, Some(body("application/json", component))),
        "patch": operation(of, "patch", component, PATCHING, Some(json!({"required": true, "content": patch}))),
    })
}

type Parameter = (&'static str, &'static str, &'static str);

const WRITING: &[Parameter] = &[
    ("dryRun", "string", "When set to \"All\", the request is processed but not persisted."),
    ("fieldManager", "string", "Name of the actor making the change; defaults to the user agent's prefix."),
    ("fieldValidation", "string", "Ignore, Warn or Strict: what happens to unknown and duplicate fields."),
];

const PATCHING: &[Parameter] = &[
    WRITING[0],
    WRITING[1],
    WRITING[2],
    ("force", "boolean", "Force an apply to take ownership of conflicting fields."),
];

const DELETING: &[Parameter] = &[
    WRITING[0],
    ("gracePeriodSeconds", "integer", "Seconds until the object is removed; zero removes it at once."),
    ("propagationPolicy", "string", "Background, Foreground or Orphan: what happens to dependents."),
];

const LISTING: &[Parameter] = &[
    ("allowWatchBookmarks", "boolean", "Request watch events of type BOOKMARK."),
    ("continue", "string", "Token of the next page."),
    ("fieldSelector", "string", "Restricts the list of returned objects by their fields."),
    ("labelSelector", "string", "Restricts the list of returned objects by their labels."),
    ("limit", "integer", "Maximum number of objects to return."),
    (
        "resourceVersion",
        "string",
        "Constrains the resource version that a list is served from, or where a watch starts.",
    ),
    ("resourceVersionMatch", "string", "How resourceVersion is applied: Exact or NotOlderThan."),
    ("sendInitialEvents", "boolean", "Start a watch with events for the current state, followed by a bookmark."),
    ("timeoutSeconds", "integer", "Timeout for the list or watch call, in seconds."),
    ("watch", "boolean", "Watch for changes to the described resources instead of listing them."),
];

const LOG: &[Parameter] = &[
    ("container", "string", "Name of the container; required if the pod has several."),
    ("follow", "boolean", "Follow the log stream."),
    ("limitBytes", "integer", "Maximum number of bytes to return."),
    ("previous", "boolean", "Return the log of the previous terminated container."),
    ("sinceSeconds", "integer", "Only return lines from the last this many seconds."),
    ("sinceTime", "string", "Only return lines written since this time."),
    ("stream", "string", "All, Stdout or Stderr."),
    ("tailLines", "integer", "Number of lines to return from the end of the log."),
    ("timestamps", "boolean", "Prefix each line with a timestamp."),
];

/// The command first: attaching has none.
const EXEC: &[Parameter] = &[
    ("command", "string", "The program and its arguments, one parameter each."),
    ("container", "string", "Name of the container; required if the pod has several."),
    ("stderr", "boolean", "Redirect the standard error stream."),
    ("stdin", "boolean", "Redirect the standard input stream."),
    ("stdout", "boolean", "Redirect the standard output stream."),
    ("tty", "boolean", "Allocate a TTY."),
];

const PORTS: &[Parameter] =
    &[("ports", "integer", "Ports to forward; required for WebSockets that do not tunnel SPDY.")];

fn operation(of: &Of, action: &str, answers: &str, parameters: &[Parameter], request: Option<Value>) -> Value {
    let parameters: Vec<Value> = parameters
        .iter()
        .map(|(name, of, description)| {
            json!({"name": name, "in": "query", "description": description, "schema": {"type": of, "uniqueItems": true}})
        })
        .collect();
    let (code, said) = if action == "post" { ("201", "Created") } else { ("200", "OK") };
    let mut operation = json!({
        "operationId": of.id(action),
        "responses": {code: {"description": said, "content": {"application/json": {"schema": reference(answers)}}}},
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": of.gvk,
    });
    if !parameters.is_empty() {
        operation["parameters"] = Value::Array(parameters);
    }
    if let Some(request) = request {
        operation["requestBody"] = request;
    }
    operation
}

fn body(media: &str, component: &str) -> Value {
    json!({"content": {media: {"schema": reference(component)}}})
}
