//! Keeps secrets out of a bundle. Pure.
//!
//! Objects are reduced to allow-listed fields, so that a new field stays out until somebody adds it. Free text, such as
//! logs, cannot be treated so: everything in a bundle also passes through patterns for credentials.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value};

/// The fields of a node that a bundle has: paths with dots, which pass through lists.
const NODE: &str = "metadata.name metadata.creationTimestamp metadata.deletionTimestamp metadata.labels spec.podCIDRs \
    spec.taints spec.unschedulable status.addresses status.allocatable status.capacity status.conditions \
    status.daemonEndpoints status.nodeInfo";
/// Those of a pod. Messages stay out: they quote commands and their output.
const POD: &str = "metadata.name metadata.namespace metadata.uid metadata.creationTimestamp metadata.deletionTimestamp \
    metadata.finalizers metadata.ownerReferences spec.nodeName spec.hostNetwork spec.restartPolicy spec.priority \
    spec.tolerations spec.terminationGracePeriodSeconds spec.volumes.name spec.volumes.persistentVolumeClaim status.phase \
    status.reason status.podIPs status.hostIP status.qosClass status.startTime status.conditions.type \
    status.conditions.status status.conditions.reason status.conditions.lastTransitionTime";
const CONTAINER: &str = "name image ports resources restartPolicy";
const CONTAINER_STATUS: &str = "name ready started restartCount containerID imageID";
const CONTAINER_STATE: &str = "waiting.reason running.startedAt terminated.reason terminated.exitCode terminated.signal \
    terminated.startedAt terminated.finishedAt";
const EVENT: &str = "type reason count firstTimestamp lastTimestamp eventTime source reportingComponent involvedObject.kind \
    involvedObject.namespace involvedObject.name involvedObject.fieldPath";
/// Reasons of events whose messages hold only names and numbers. Others quote probes, hooks, webhooks or mount options.
const PLAIN_REASONS: &str = "Scheduled FailedScheduling Preempted Pulling Pulled Created Started BackOff Evicted NodeReady \
    NodeNotReady SuccessfulCreate SuccessfulDelete ScalingReplicaSet FailedCreatePodSandBox FailedBinding";

/// Credentials in free text, and what replaces them.
const PATTERNS: [(&str, &str); 9] = [
    (r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*PRIVATE KEY-----|\z)", "[redacted]"),
    (r"barque\.(master|node)\.[A-Za-z0-9._=+/-]+", "[redacted]"),
    (r"eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9._-]+", "[redacted]"),
    (r"://[^/ \t\r\n]*@", "://[redacted]@"),
    // The query of a presigned URL is a credential.
    (r#"(://[^? \t\r\n"]+\?)[^ \t\r\n"]+"#, "$1[redacted]"),
    // What a failed backup hook printed, which can be anything.
    (r"(with (exit status|signal): [^:\n]+: )[^\n]+", "$1[redacted]"),
    (r"((?i-u:password: |--(password|token|secret) ))[^ \t\r\n]+", "$1[redacted]"),
    (r"((?i-u:bearer|basic)) [A-Za-z0-9._~+/=-]{12,}", "$1 [redacted]"),
    (
        r#"((?i-u:pass(word|wd|phrase)?|secret|token|(api|access|account|secret|private)[_-]?key)(=|\\?": ?))(\\?"[^"\n]*"|[^ \t\r\n,&]+)"#,
        "$1[redacted]",
    ),
];

/// The patterns, compiled. A test shows that each of them compiles.
static COMPILED: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    PATTERNS.iter().filter_map(|(pattern, replacement)| Some((Regex::new(pattern).ok()?, *replacement))).collect()
});

/// A node without annotations.
pub fn node(node: &Value) -> Value {
    keep(node, &words(NODE))
}

/// A pod without environment, commands, probes, annotations and volume sources.
pub fn pod(pod: &Value) -> Value {
    static PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let below = |parents: &str, fields: &[String]| -> Vec<String> {
            words(parents)
                .iter()
                .flat_map(|parent| fields.iter().map(move |field| format!("{parent}.{field}")))
                .collect()
        };
        let status = [words(CONTAINER_STATUS), below("state lastState", &words(CONTAINER_STATE))].concat();
        let containers = below("spec.containers spec.initContainers", &words(CONTAINER));
        [words(POD), containers, below("status.containerStatuses status.initContainerStatuses", &status)].concat()
    });
    keep(pod, &PATHS)
}

/// An event, with its message only if that is known to be harmless.
pub fn event(event: &Value) -> Value {
    let is_plain = PLAIN_REASONS.split_whitespace().any(|reason| event["reason"] == reason);
    keep(event, &[words(EVENT), words(if is_plain { "message" } else { "" })].concat())
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// The parts of a value at these paths.
fn keep(value: &Value, paths: &[String]) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| keep(item, paths)).collect(),
        Value::Object(fields) => {
            let field = |(key, value): (&String, &Value)| {
                if paths.contains(key) {
                    return Some((key.clone(), value.clone()));
                }
                let below = paths.iter().filter_map(|path| path.strip_prefix(key.as_str())?.strip_prefix('.'));
                let below: Vec<String> = below.map(str::to_owned).collect();
                (!below.is_empty()).then(|| (key.clone(), keep(value, &below)))
            };
            Value::Object(fields.iter().filter_map(field).collect::<Map<_, _>>())
        }
        _ => Value::Null,
    }
}

/// A log without its debug and trace lines, in which libraries print whole requests.
pub fn log(text: &str) -> String {
    let is_verbose = |line: &str| [" DEBUG ", " TRACE ", "\"DEBUG\"", "\"TRACE\""].iter().any(|it| line.contains(it));
    text.split_inclusive('\n').filter(|line| !is_verbose(line)).collect()
}

/// A text without what looks like a credential.
pub fn text(text: &str) -> String {
    COMPILED
        .iter()
        .fold(text.to_owned(), |text, (pattern, replacement)| pattern.replace_all(&text, *replacement).into_owned())
}

/// Applies [`text`] to every string in a value.
pub fn strings(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(strings),
        Value::Object(fields) => fields.values_mut().for_each(strings),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_in_text_are_replaced() {
        assert_eq!(COMPILED.len(), PATTERNS.len());
        for (before, after) in [
            ("a -----BEGIN EC PRIVATE KEY-----\nx\n-----END EC PRIVATE KEY----- b", "a [redacted] b"),
            ("join barque.node.id.s3cret.hash.pay-load.sum now", "join [redacted] now"),
            ("jwt eyJhbGciOiJ.eyJzdWIi.c2ln,", "jwt [redacted],"),
            ("proxy http://me:p@ss@proxy:3128/a@b", "proxy http://[redacted]@proxy:3128/a@b"),
            ("Authorization: Bearer abcdef0123456789", "Authorization: Bearer [redacted]"),
            ("-o user=a,PASSWORD=b,ro token=\"c d\" x", "-o user=a,PASSWORD=[redacted],ro token=[redacted] x"),
            (r#"{"password":"a b","n":1}"#, r#"{"password":[redacted],"n":1}"#),
            ("PUT https://s3/b/k?X-Amz-Signature=ab&x=1 failed", "PUT https://s3/b/k?[redacted] failed"),
            (
                "/hook /b: it ended with exit status: 1: key ab\nnext",
                "/hook /b: it ended with exit status: 1: [redacted]\nnext",
            ),
            ("login --password ab, Password: cd", "login --password [redacted] Password: [redacted]"),
            ("SECRET_KEY=ab pass=cd AccountKey=ef", "SECRET_KEY=[redacted] pass=[redacted] AccountKey=[redacted]"),
            ("failed to read the token: not found", "failed to read the token: not found"),
        ] {
            assert_eq!(text(before), after);
        }
    }

    #[test]
    fn only_listed_fields_are_kept() {
        let ended = |message: Option<&str>| {
            let mut status = json!({"containerStatuses": [{"lastState": {"terminated": {"exitCode": 1}}}]});
            if let Some(message) = message {
                status["containerStatuses"][0]["lastState"]["terminated"]["message"] = json!(message);
            }
            status
        };
        let full = json!({
            "metadata": {"name": "p", "names": "x", "annotations": {"a": "x"}},
            "spec": {"containers": [{"image": "i", "env": [{"value": "x"}], "args": ["x"]}], "volumes": "x"},
            "status": ended(Some("x")),
        });
        let spec = json!({"containers": [{"image": "i"}], "volumes": null});
        assert_eq!(pod(&full), json!({"metadata": {"name": "p"}, "spec": spec, "status": ended(None)}));
        assert_eq!(event(&json!({"reason": "Unhealthy", "message": "x"})), json!({"reason": "Unhealthy"}));
        assert_eq!(event(&json!({"reason": "FailedScheduling", "message": "m"}))["message"], "m");
    }
}
