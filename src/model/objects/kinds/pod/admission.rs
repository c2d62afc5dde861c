//! Admission defaults of pods that need nothing but the pod: the service account's name, and tolerations of failing
//! nodes.
//!
//! Follows upstream's admission plug-ins ServiceAccount and DefaultTolerationSeconds, except for the seconds. Admission
//! that needs the state of the cluster is in the crate `admission`.

use serde_json::{Map, Value, json};

use crate::values::{self, object, set_default};

/// Default seconds that a pod tolerates a node that is not ready or unreachable; upstream has 300.
///
/// Barque promises that a replacement runs on another node within ten seconds of the failure of a node. Detecting it,
/// scheduling the pod and starting its containers leave two.
pub const TOLERATION_SECONDS: i64 = 2;

/// Sets the admission defaults of a new pod; pod templates stay as they are.
///
/// The service account is `default`. The taints of nodes that are not ready or unreachable are tolerated for
/// [`TOLERATION_SECONDS`], unless the pod has tolerations of its own for them.
pub(super) fn set_defaults(pod: &mut Map<String, Value>) {
    let Some(spec) = object(pod.get_mut("spec")) else { return };
    set_default(spec, "serviceAccountName", "default");
    let account = spec["serviceAccountName"].clone();
    spec.insert("serviceAccount".into(), account);
    TAINTS.iter().for_each(|taint| tolerate(spec, taint));
}

/// Taints of failing nodes.
const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Sets the default tolerations that the old pod had: a client that applies its manifest again leaves them out.
pub(super) fn prepare_update(old: &Value, new: &mut Value) {
    let Some(spec) = object(new.get_mut("spec")) else { return };
    for taint in TAINTS {
        if values::list(&old["spec"]["tolerations"]).iter().any(|one| is_about(one, taint)) {
            tolerate(spec, taint);
        }
    }
}

/// Whether a toleration is about pods on a node that gets the taint.
fn is_about(toleration: &Value, taint: &str) -> bool {
    let text = |key: &str| values::text(&toleration[key]);
    (text("key") == taint || text("key").is_empty()) && (text("effect") == "NoExecute" || text("effect").is_empty())
}

fn tolerate(spec: &mut Map<String, Value>, taint: &str) {
    let tolerations = spec.entry("tolerations").or_insert_with(|| json!([]));
    if tolerations.is_null() {
        *tolerations = json!([]);
    }
    let Some(list) = tolerations.as_array_mut() else { return };
    if !list.iter().any(|toleration| is_about(toleration, taint)) {
        list.push(json!({
            "key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": TOLERATION_SECONDS,
        }));
    }
}
