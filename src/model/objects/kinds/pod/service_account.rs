//! The service account of a new pod: the volume with its token, and its image pull secrets.
//!
//! Follows upstream's `plugin/pkg/admission/serviceaccount`, except for the deprecated annotation that limits which
//! Secrets a pod may mount. The API server calls it for pods of clients, controllers for their own.

use serde_json::{Value, json};

use crate::{Key, Status};

/// The service account of pods that name none.
pub const DEFAULT_SERVICE_ACCOUNT: &str = "default";

/// The ConfigMap with the certificate authority of the API, in every namespace.
const ROOT_CA: &str = "kube-root-ca.crt";
/// Prefix of the names of token volumes.
pub const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";
/// Path at which programs look for their token.
const PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Lifetime of these tokens: an hour, and seven seconds by which upstream distinguishes them from those that users
/// request.
const TOKEN_SECONDS: i64 = 3607;

/// The service account of a pod; the old name of the field counts where the new one is empty.
pub fn service_account_of(pod: &Value) -> &str {
    let named = |field: &str| pod["spec"][field].as_str().filter(|name| !name.is_empty());
    named("serviceAccountName").or_else(|| named("serviceAccount")).unwrap_or(DEFAULT_SERVICE_ACCOUNT)
}

/// Upstream's 403 for a new pod whose service account `key` does not exist.
pub fn missing_service_account(pod: &Value, key: &Key) -> Status {
    let named = |field: &str| pod["metadata"][field].as_str().filter(|name| !name.is_empty());
    let pod = named("name").or_else(|| named("generateName")).unwrap_or("");
    let (namespace, name) = (&key.namespace, &key.name);
    let why = format!("error looking up service account {namespace}/{name}: serviceaccount \"{name}\" not found");
    Status::forbidden("", "pods", pod, why)
}

/// Adds the token volume and the image pull secrets of `account` to a new pod; `suffix` ends the name of the volume.
/// Idempotent.
pub fn add_service_account(pod: &mut Value, account: &Value, suffix: &str) {
    let name = service_account_of(pod).to_owned();
    let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) else { return };
    spec.insert("serviceAccountName".into(), json!(name));
    let flag = |value: Option<&Value>| value.and_then(Value::as_bool);
    let field = "automountServiceAccountToken";
    if flag(spec.get(field)).or_else(|| flag(account.get(field))).unwrap_or(true) {
        mount(spec, suffix);
    }
    let own = spec.get("imagePullSecrets").and_then(Value::as_array).is_some_and(|secrets| !secrets.is_empty());
    if let (false, Some(secrets)) = (own, account["imagePullSecrets"].as_array().filter(|secrets| !secrets.is_empty()))
    {
        spec.insert("imagePullSecrets".into(), json!(secrets));
    }
}

fn mount(spec: &mut serde_json::Map<String, Value>, suffix: &str) {
    let known = spec
        .get("volumes")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .find_map(|volume| volume["name"].as_str().filter(|name| name.starts_with(TOKEN_VOLUME_PREFIX)))
        .map(str::to_owned);
    let is_new = known.is_none();
    let name = known.unwrap_or_else(|| format!("{TOKEN_VOLUME_PREFIX}{suffix}"));
    let mut needed = false;
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(container) = container.as_object_mut() else { continue };
            let Some(mounts) = entries(container, "volumeMounts") else { continue };
            // A mount of the user at this path is kept.
            if !mounts.iter().any(|mount| mount["mountPath"] == PATH) {
                mounts.push(json!({"name": name, "readOnly": true, "mountPath": PATH}));
                needed = true;
            }
        }
    }
    if is_new
        && needed
        && let Some(volumes) = entries(spec, "volumes")
    {
        volumes.push(json!({"name": name, "projected": {"sources": [
            {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
            {"configMap": {"name": ROOT_CA, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            {"downwardAPI": {"items": [
                {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
        ]}}));
    }
}

/// The list in a field, created if absent; `None` when the field has another type.
fn entries<'a>(map: &'a mut serde_json::Map<String, Value>, key: &str) -> Option<&'a mut Vec<Value>> {
    let list = map.entry(key).or_insert(Value::Null);
    if list.is_null() {
        *list = json!([]);
    }
    list.as_array_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brought(spec: Value, account: Value) -> Value {
        let mut pod = json!({"spec": spec});
        add_service_account(&mut pod, &account, "abcde");
        let once = pod.clone();
        add_service_account(&mut pod, &account, "fghij");
        assert_eq!(pod, once, "twice is once");
        pod["spec"].take()
    }

    #[test]
    fn token_volume_is_mounted_in_every_container_without_its_own_mount_at_that_path() {
        let own = json!([{"name": "mine", "mountPath": PATH}]);
        let spec = brought(
            json!({"initContainers": [{"name": "i"}], "containers": [{"name": "a"}, {"name": "b", "volumeMounts": own}],
                "volumes": [{"name": "mine", "emptyDir": {}}]}),
            json!({}),
        );
        let mount = json!([{"name": "kube-api-access-abcde", "readOnly": true, "mountPath": PATH}]);
        assert_eq!(
            (&spec["initContainers"][0]["volumeMounts"], &spec["containers"][0]["volumeMounts"]),
            (&mount, &mount)
        );
        assert_eq!(spec["containers"][1]["volumeMounts"], own);
        let volume = &spec["volumes"][1];
        assert_eq!(volume["name"], "kube-api-access-abcde");
        assert_eq!(
            volume["projected"]["sources"][0],
            json!({"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}})
        );
        assert_eq!(spec["serviceAccountName"], "default");
        let given = json!([{"name": "kube-api-access-mine", "emptyDir": {}}]);
        let spec = brought(json!({"containers": [{"name": "a"}], "volumes": given}), json!({}));
        assert_eq!(
            (&spec["volumes"], &spec["containers"][0]["volumeMounts"][0]["name"]),
            (&given, &json!("kube-api-access-mine"))
        );
        let spec = brought(json!({"containers": [{"name": "b", "volumeMounts": own}]}), json!({}));
        assert_eq!(spec["volumes"], json!(null), "nobody needs it");
    }

    #[test]
    fn pod_automount_setting_overrides_the_service_account() {
        let rows = [
            (json!(null), json!(null), true),
            (json!(null), json!(false), false),
            (json!(true), json!(false), true),
            (json!(false), json!(true), false),
            (json!(false), json!(null), false),
        ];
        for (pod, account, mounted) in rows {
            let spec = json!({"containers": [{"name": "a"}], "automountServiceAccountToken": pod});
            let spec = brought(spec, json!({"automountServiceAccountToken": account}));
            assert_eq!(spec["volumes"].is_array(), mounted, "{pod} {account}");
        }
    }

    #[test]
    fn pod_inherits_pull_secrets_and_the_deprecated_account_name_only_where_unset() {
        let account = json!({"imagePullSecrets": [{"name": "s"}], "automountServiceAccountToken": false});
        let spec = brought(json!({"serviceAccount": "robot"}), account.clone());
        assert_eq!(
            spec,
            json!({"serviceAccount": "robot", "serviceAccountName": "robot", "imagePullSecrets": [{"name": "s"}]})
        );
        let spec = brought(json!({"imagePullSecrets": [{"name": "own"}]}), account);
        assert_eq!(spec["imagePullSecrets"], json!([{"name": "own"}]));
    }

    #[test]
    fn service_account_admission_does_not_panic_on_malformed_specs() {
        for spec in [
            json!(null),
            json!("x"),
            json!([]),
            json!({"containers": "x", "volumes": 7, "initContainers": [null, 1, {"volumeMounts": {}}]}),
            json!({"containers": [{"name": "a"}], "volumes": {}}),
            json!({"serviceAccountName": 7, "imagePullSecrets": "x", "automountServiceAccountToken": "yes"}),
        ] {
            brought(spec, json!({"imagePullSecrets": "x", "automountServiceAccountToken": "no"}));
        }
    }
}
