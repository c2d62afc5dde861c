//! Defaults of pods and pod templates.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value, json};

use crate::quantity::Quantity;
use crate::values::{object, objects, set_default};

const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
/// Mode of files in volumes: 0644.
const FILE_MODE: i32 = 0o644;
/// Lifetime of a projected service account token.
const TOKEN_SECONDS: i64 = 3600;

/// Defaults of pod specs in pods and templates.
pub(in crate::kinds) fn spec(spec: &mut Map<String, Value>) {
    set_default(spec, "restartPolicy", "Always");
    set_default(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "schedulerName", "default-scheduler");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_default(spec, "securityContext", json!({}));
    mirror_account(spec);
    for list in CONTAINERS {
        for container in objects(spec.get_mut(list)) {
            self::container(container);
        }
    }
    for volume in objects(spec.get_mut("volumes")) {
        self::volume(volume);
    }
    if let Some(overhead) = spec.get_mut("overhead") {
        round(overhead);
    }
}

/// Defaults of pods only, not of templates.
pub(super) fn spec_of_pod(spec: &mut Map<String, Value>) {
    set_default(spec, "enableServiceLinks", true);
    if let Some(grace) = spec.get_mut("terminationGracePeriodSeconds")
        && grace.as_i64().is_some_and(|seconds| seconds < 0)
    {
        *grace = json!(1);
    }
    let host_network = spec.get("hostNetwork").and_then(Value::as_bool).unwrap_or(false);
    for list in ["initContainers", "containers"] {
        for container in objects(spec.get_mut(list)) {
            if let Some(resources) = object(container.get_mut("resources")) {
                requests_from_limits(resources);
            }
            for port in objects(container.get_mut("ports")).filter(|_| host_network) {
                let number = port.get("containerPort").cloned().unwrap_or_default();
                if port.get("hostPort").and_then(Value::as_i64).unwrap_or(0) == 0 {
                    port.insert("hostPort".into(), number);
                }
            }
        }
    }
}

/// Valid image references with the tag `latest`, or with neither tag nor digest.
static LATEST: LazyLock<Regex> = LazyLock::new(|| {
    let label = "[a-zA-Z0-9]+(-+[a-zA-Z0-9]+)*";
    let registry = format!(r"({label}(\.{label})*|\[[a-fA-F0-9:]+\])(:[0-9]+)?");
    let segment = "[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*";
    let digest = "sha(256:[a-f0-9]{64}|384:[a-f0-9]{96}|512:[a-f0-9]{128})";
    Regex::new(&format!("^({registry}/)?{segment}(/{segment})*(:latest(@{digest})?)?$")).expect("a constant pattern")
});

fn set_pull_policy(map: &mut Map<String, Value>, policy_key: &str, image_key: &str) {
    if map.get(policy_key).and_then(Value::as_str).is_some_and(|policy| !policy.is_empty()) {
        return;
    }
    let image = map.get(image_key).and_then(Value::as_str).unwrap_or("");
    let is_image_id = image.len() == 64 && image.bytes().all(|byte| byte.is_ascii_hexdigit());
    let policy = if LATEST.is_match(image) && !is_image_id { "Always" } else { "IfNotPresent" };
    set_default(map, policy_key, policy);
}

/// `serviceAccount` is the old name of `serviceAccountName`. Upstream keeps both equal; the new one takes precedence.
fn mirror_account(spec: &mut Map<String, Value>) {
    let named = |spec: &Map<String, Value>, key: &str| {
        spec.get(key).and_then(Value::as_str).filter(|name| !name.is_empty()).map(str::to_owned)
    };
    if let Some(name) = named(spec, "serviceAccountName").or_else(|| named(spec, "serviceAccount")) {
        spec.insert("serviceAccountName".into(), json!(name));
        spec.insert("serviceAccount".into(), json!(name));
    }
}

fn container(container: &mut Map<String, Value>) {
    set_pull_policy(container, "imagePullPolicy", "image");
    set_default(container, "terminationMessagePath", "/dev/termination-log");
    set_default(container, "terminationMessagePolicy", "File");
    set_default(container, "resources", json!({}));
    if let Some(resources) = object(container.get_mut("resources")) {
        for list in ["limits", "requests"] {
            if let Some(list) = resources.get_mut(list) {
                round(list);
            }
        }
    }
    for variable in objects(container.get_mut("env")) {
        if let Some(source) = object(variable.get_mut("valueFrom")) {
            field_source(source);
        }
    }
    for probe in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = object(container.get_mut(probe)) {
            self::probe(probe);
        }
    }
    if let Some(lifecycle) = object(container.get_mut("lifecycle")) {
        for hook in ["postStart", "preStop"] {
            if let Some(hook) = object(lifecycle.get_mut(hook)) {
                http_get(hook);
            }
        }
    }
}

fn probe(probe: &mut Map<String, Value>) {
    for (key, default) in
        [("timeoutSeconds", 1), ("periodSeconds", 10), ("successThreshold", 1), ("failureThreshold", 3)]
    {
        if probe.get(key).and_then(Value::as_i64).unwrap_or(0) == 0 {
            probe.insert(key.into(), json!(default));
        }
    }
    http_get(probe);
}

fn http_get(handler: &mut Map<String, Value>) {
    if let Some(get) = object(handler.get_mut("httpGet")) {
        set_default(get, "path", "/");
        set_default(get, "scheme", "HTTP");
    }
}

/// `fieldRef` and `resourceFieldRef`, in environments and in downward volumes.
fn field_source(source: &mut Map<String, Value>) {
    if let Some(field) = object(source.get_mut("fieldRef")) {
        set_default(field, "apiVersion", "v1");
    }
    if let Some(field) = object(source.get_mut("resourceFieldRef")) {
        set_default(field, "divisor", "0");
    }
}

fn volume(volume: &mut Map<String, Value>) {
    if !volume.iter().any(|(key, value)| key != "name" && !value.is_null()) {
        volume.insert("emptyDir".into(), json!({}));
    }
    for source in ["secret", "configMap", "downwardAPI", "projected"] {
        if let Some(source) = object(volume.get_mut(source)) {
            set_default(source, "defaultMode", FILE_MODE);
        }
    }
    if let Some(source) = object(volume.get_mut("downwardAPI")) {
        objects(source.get_mut("items")).for_each(field_source);
    }
    if let Some(source) = object(volume.get_mut("projected")) {
        for source in objects(source.get_mut("sources")) {
            if let Some(token) = object(source.get_mut("serviceAccountToken")) {
                set_default(token, "expirationSeconds", TOKEN_SECONDS);
            }
            if let Some(source) = object(source.get_mut("downwardAPI")) {
                objects(source.get_mut("items")).for_each(field_source);
            }
        }
    }
    if let Some(source) = object(volume.get_mut("hostPath")) {
        set_default(source, "type", "");
    }
    if let Some(source) = object(volume.get_mut("image")) {
        set_pull_policy(source, "pullPolicy", "reference");
    }
    if let Some(claim) = object(volume.get_mut("ephemeral"))
        .and_then(|source| object(source.get_mut("volumeClaimTemplate")))
        .and_then(|template| object(template.get_mut("spec")))
    {
        set_default(claim, "volumeMode", "Filesystem");
    }
}

fn requests_from_limits(resources: &mut Map<String, Value>) {
    let Some(limits) = resources.get("limits").and_then(Value::as_object).filter(|limits| !limits.is_empty()).cloned()
    else {
        return;
    };
    let requests = resources.entry("requests").or_insert_with(|| json!({}));
    if requests.is_null() {
        *requests = json!({});
    }
    if let Some(requests) = requests.as_object_mut() {
        for (name, amount) in limits {
            requests.entry(name).or_insert(amount);
        }
    }
}

/// Upstream stores resources in thousandths, rounded up.
fn round(list: &mut Value) {
    for amount in list.as_object_mut().into_iter().flat_map(Map::values_mut) {
        if let Ok(quantity) = Quantity::from_value(amount) {
            *amount = json!(quantity.rounded_to_milli().to_string());
        }
    }
}
