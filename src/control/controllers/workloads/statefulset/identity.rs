//! The identity of a StatefulSet's pod: its name, labels, host name and claims. Pure.
//!
//! Follows upstream's `controller/statefulset/stateful_set_utils.go`.

use serde_json::{Value, json};

use crate::framework::writes::map_at;
use crate::workloads::revisions::HASH_LABEL;

const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The ordinal in a pod's name, if the name is that of a pod of this set.
pub(super) fn ordinal(set: &str, pod: &str) -> Option<i64> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Gives a pod of the set's template the identity of an ordinal, and the label of its revision.
pub(super) fn set_identity(pod: &mut Value, set: &Value, ordinal: i64, revision: &str) {
    let name = format!("{}-{ordinal}", text(&set["metadata"]["name"]));
    pod["metadata"]["name"] = json!(name);
    let labels = map_at(&mut pod["metadata"], "labels");
    for (key, value) in
        [(NAME_LABEL, json!(name)), (INDEX_LABEL, json!(ordinal.to_string())), (HASH_LABEL, json!(revision))]
    {
        labels[key] = value;
    }
    pod["spec"]["hostname"] = json!(name);
    pod["spec"]["subdomain"] = set["spec"]["serviceName"].clone();
    let mut volumes: Vec<Value> = templates(set)
        .map(|template| {
            let claim = claim_name(template, set, ordinal);
            json!({"name": template["metadata"]["name"], "persistentVolumeClaim": {"claimName": claim}})
        })
        .collect();
    // A claim replaces the template's volume of the same name.
    let own = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let rest: Vec<Value> = own.filter(|one| volumes.iter().all(|made| made["name"] != one["name"])).cloned().collect();
    volumes.extend(rest);
    if !volumes.is_empty() {
        pod["spec"]["volumes"] = json!(volumes);
    }
}

/// Whether a pod has the label with its name; an adopted one may lack it.
pub(super) fn is_labelled(labels: &[(Box<str>, Box<str>)], name: &str) -> bool {
    labels.iter().any(|(key, value)| &**key == NAME_LABEL && &**value == name)
}

/// Adds the labels with name and ordinal to an adopted pod.
pub(super) fn add_labels(pod: &mut Value, name: &str, ordinal: i64) {
    let labels = map_at(&mut pod["metadata"], "labels");
    labels[NAME_LABEL] = json!(name);
    labels[INDEX_LABEL] = json!(ordinal.to_string());
}

/// The claims of the pod of an ordinal.
pub(super) fn claims(set: &Value, ordinal: i64) -> Vec<Value> {
    let one = |template: &Value| {
        let mut claim = template.clone();
        claim["apiVersion"] = json!("v1");
        claim["kind"] = json!("PersistentVolumeClaim");
        claim["metadata"]["name"] = json!(claim_name(template, set, ordinal));
        claim["metadata"]["namespace"] = set["metadata"]["namespace"].clone();
        let labels = map_at(&mut claim["metadata"], "labels");
        for (key, value) in set["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten() {
            labels[key] = value.clone();
        }
        claim
    };
    templates(set).map(one).collect()
}

fn templates(set: &Value) -> impl Iterator<Item = &Value> {
    set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten()
}

fn claim_name(template: &Value, set: &Value, ordinal: i64) -> String {
    format!("{}-{}-{ordinal}", text(&template["metadata"]["name"]), text(&set["metadata"]["name"]))
}

/// The owner references that a claim should have by the set's retention policy, if it has others: the set if the policy
/// deletes claims with it, the pod if it is `surplus` and the policy deletes claims on scaling down. `set` and `pod`
/// are references.
pub(super) fn claim_owners(claim: &Value, set: &Value, policy: &Value, pod: &Value, surplus: bool) -> Option<Value> {
    let known = claim["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
    let same =
        |left: &Value, right: &Value| ["apiVersion", "kind", "name"].iter().all(|field| left[*field] == right[*field]);
    let ours = |one: &Value| same(one, set) || same(one, pod);
    if known.iter().any(|one| ours(one) && one["uid"] != set["uid"] && one["uid"] != pod["uid"]) {
        // The claim belongs to an earlier set or pod of the same name, and is deleted with it.
        return None;
    }
    let deletes = |when: &str| policy[when] == "Delete";
    let mut wanted: Vec<Value> = known.iter().filter(|one| !ours(one)).cloned().collect();
    // An object has at most one controller.
    if !wanted.iter().any(|one| one["controller"] == true) {
        if surplus && deletes("whenScaled") {
            wanted.push(pod.clone());
        } else if deletes("whenDeleted") {
            wanted.push(set.clone());
        }
    }
    (wanted != known).then(|| json!(wanted))
}

/// Whether a claim is being deleted, or will be with an earlier pod of this name.
pub(super) fn is_stale(claim: &Value, pod: &str) -> bool {
    let owners = claim["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    claim["metadata"]["deletionTimestamp"].is_string()
        || owners.into_iter().any(|one| one["kind"] == "Pod" && one["name"] == pod)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set() -> Value {
        json!({"metadata": {"name": "web", "namespace": "d"}, "spec": {"serviceName": "nginx",
            "selector": {"matchLabels": {"app": "web"}},
            "volumeClaimTemplates": [{"metadata": {"name": "data", "labels": {"a": "b"}}, "spec": {"x": 1}}]}})
    }

    #[test]
    fn the_ordinal_is_the_end_of_the_name() {
        for (pod, expected) in [
            ("web-0", Some(0)),
            ("web-12", Some(12)),
            ("web-", None),
            ("web-x", None),
            ("web", None),
            ("web-a-1", None),
        ] {
            assert_eq!(ordinal("web", pod), expected, "{pod}");
        }
        assert_eq!(ordinal("web", "web-99999999999999999999"), None);
    }

    #[test]
    fn a_pod_mounts_its_own_claims() {
        let volumes = json!([{"name": "data", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}}]);
        let mut pod = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"volumes": volumes}});
        set_identity(&mut pod, &set(), 3, "web-abc");
        assert_eq!(
            pod,
            json!({
                "metadata": {"name": "web-3", "labels": {"app": "web", NAME_LABEL: "web-3", INDEX_LABEL: "3", HASH_LABEL: "web-abc"}},
                "spec": {"hostname": "web-3", "subdomain": "nginx", "volumes": [
                    {"name": "data", "persistentVolumeClaim": {"claimName": "data-web-3"}}, {"name": "tmp", "emptyDir": {}}]},
            })
        );
        let claims = claims(&set(), 3);
        let metadata = json!({"name": "data-web-3", "namespace": "d", "labels": {"a": "b", "app": "web"}});
        assert_eq!(
            claims,
            [json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"x": 1}})]
        );
    }

    #[test]
    fn the_retention_policy_decides_who_owns_a_claim() {
        let reference = |kind: &str, uid: &str| json!({"apiVersion": "v1", "kind": kind, "name": kind, "uid": uid, "controller": true});
        let (set, pod) = (reference("Set", "s"), reference("Pod", "p"));
        let other = reference("Other", "o");
        for (deleted, scaled, surplus, known, expected) in [
            ("Retain", "Retain", false, vec![], None),
            ("Retain", "Retain", true, vec![&pod], Some(vec![])),
            ("Delete", "Retain", false, vec![], Some(vec![&set])),
            ("Delete", "Retain", true, vec![&set], None),
            ("Retain", "Delete", false, vec![&pod], Some(vec![])),
            ("Retain", "Delete", true, vec![], Some(vec![&pod])),
            ("Delete", "Delete", true, vec![&set], Some(vec![&pod])),
            ("Delete", "Delete", false, vec![&pod], Some(vec![&set])),
            ("Delete", "Delete", false, vec![&other], None),
            ("Delete", "Delete", false, vec![&other, &set], Some(vec![&other])),
        ] {
            let policy = json!({"whenDeleted": deleted, "whenScaled": scaled});
            let claim = json!({"metadata": {"ownerReferences": known}});
            let found = claim_owners(&claim, &set, &policy, &pod, surplus);
            assert_eq!(found, expected.map(|list| json!(list)), "{policy} {surplus} {claim}");
        }
        let earlier = json!({"metadata": {"ownerReferences": [reference("Pod", "before")]}});
        assert_eq!(claim_owners(&earlier, &set, &json!({"whenScaled": "Delete"}), &pod, true), None);
        assert!(is_stale(&earlier, "Pod") && !is_stale(&json!({"metadata": {}}), "Pod"));
    }
}
