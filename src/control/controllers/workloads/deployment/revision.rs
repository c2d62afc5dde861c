//! Revisions of a Deployment: their numbers, and the annotations of ReplicaSets that contain the history.
//!
//! Follows upstream's `controller/deployment/util/deployment_util.go`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::model::{Deployment, HASH_LABEL, ReplicaSet};
use crate::workloads::revisions;

/// Annotation with the number of the revision, on a Deployment and its sets.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
/// Annotation with the earlier numbers of a set that was rolled back to.
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Annotation with the Deployment's size when the set was last scaled.
pub(super) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
/// Annotation with the number of pods that all sets together were allowed at that time.
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// Annotations that are not copied from a Deployment to its sets.
const EXCLUDED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
];
/// Length in bytes of the list of earlier numbers; the oldest are removed.
const HISTORY_MAX: usize = 2000;
/// The longest name of a set.
const NAME_MAX: usize = 253;

/// Whether two templates are equal except for the hash label (`EqualIgnoreHash`).
pub(super) fn same_template(left: &Value, right: &Value) -> bool {
    revisions::is_same_template(&without_hash(left), &without_hash(right))
}

fn without_hash(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove(HASH_LABEL);
    }
    template
}

/// The set of the current template; the oldest if there are several (`FindNewReplicaSet`).
pub(super) fn find_new<'a>(wanted: &Deployment, sets: &'a [ReplicaSet]) -> Option<&'a ReplicaSet> {
    let same = sets.iter().filter(|set| same_template(&set.template, &wanted.template));
    same.min_by_key(|set| set.created)
}

/// The number of the current template's revision: above those of all old sets.
pub(super) fn next_number<'a>(old: impl Iterator<Item = &'a ReplicaSet>) -> i64 {
    old.map(ReplicaSet::revision).max().unwrap_or(0) + 1
}

/// The updated annotations of the new set (`SetNewReplicaSetAnnotations`).
pub(super) fn annotations(
    wanted: &Deployment,
    known: &BTreeMap<String, String>,
    number: i64,
) -> BTreeMap<String, String> {
    let mut annotations = known.clone();
    for (key, value) in wanted.annotations.iter().filter(|(key, _)| !EXCLUDED.contains(&key.as_str())) {
        annotations.insert(key.clone(), value.clone());
    }
    let old = annotations.get(REVISION).cloned();
    if old.as_ref().and_then(|text| text.parse::<i64>().ok()).unwrap_or(0) < number {
        annotations.insert(REVISION.into(), number.to_string());
        if let Some(old) = old {
            let history = annotations.get(REVISION_HISTORY).map(String::as_str).unwrap_or("");
            let mut numbers: Vec<&str> = history.split(',').filter(|number| !number.is_empty()).collect();
            numbers.push(&old);
            while numbers.len() > 1 && numbers.iter().map(|number| number.len() + 1).sum::<usize>() > HISTORY_MAX {
                numbers.remove(0);
            }
            let history = numbers.join(",");
            annotations.insert(REVISION_HISTORY.into(), history);
        }
    }
    annotations
}

/// Adds the annotations by which a later change of the Deployment's size is detected and distributed.
pub(super) fn annotate_size(wanted: &Deployment, annotations: &mut BTreeMap<String, String>) {
    annotations.insert(DESIRED_REPLICAS.into(), wanted.replicas.to_string());
    annotations.insert(MAX_REPLICAS.into(), wanted.max_pods().to_string());
}

/// The name of the set of a template. That of the Deployment is cut to fit (`generateReplicaSetName`).
pub(super) fn set_name(wanted: &Deployment, hash: &str) -> String {
    let length = NAME_MAX - 1 - hash.len();
    format!("{:.length$}-{hash}", wanted.name)
}

/// The object of a new set, without owner reference.
pub(super) fn new_replica_set(wanted: &Deployment, hash: &str, number: i64, replicas: i64) -> Value {
    let mut template = wanted.template.clone();
    template["metadata"]["labels"][HASH_LABEL] = json!(hash);
    let mut selector = wanted.selector.clone();
    selector["matchLabels"][HASH_LABEL] = json!(hash);
    let mut annotations = annotations(wanted, &BTreeMap::new(), number);
    annotate_size(wanted, &mut annotations);
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": set_name(wanted, hash),
            "namespace": wanted.namespace,
            "labels": template["metadata"]["labels"],
            "annotations": annotations,
        },
        "spec": {
            "replicas": replicas,
            "minReadySeconds": wanted.min_ready_seconds,
            "selector": selector,
            "template": template,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_name_is_cut_so_that_the_hash_fits() {
        let wanted = Deployment { name: "w".repeat(NAME_MAX), ..Deployment::default() };
        assert_eq!(set_name(&wanted, "hash"), format!("{}-hash", "w".repeat(248)));
    }

    #[test]
    fn templates_are_compared_without_the_hash_label() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {}});
        let labelled = json!({"metadata": {"labels": {"a": "b", HASH_LABEL: "x"}}, "spec": {}});
        assert!(same_template(&template, &labelled));
        assert!(!same_template(&template, &json!({"metadata": {"labels": {"a": "c"}}, "spec": {}})));
    }

    #[test]
    fn replica_set_inherits_deployment_annotations_and_records_its_revision_history() {
        let pairs =
            |list: &[(&str, &str)]| list.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let wanted = Deployment {
            annotations: pairs(&[("kubernetes.io/change-cause", "why"), (REVISION, "7"), (EXCLUDED[0], "{}")]),
            ..Deployment::default()
        };
        let fresh = annotations(&wanted, &BTreeMap::new(), 2);
        assert_eq!(fresh, pairs(&[("kubernetes.io/change-cause", "why"), (REVISION, "2")]));
        let rolled_back = annotations(&wanted, &fresh, 5);
        assert_eq!((&*rolled_back[REVISION], &*rolled_back[REVISION_HISTORY]), ("5", "2"));
        let again = annotations(&wanted, &rolled_back, 8);
        assert_eq!((&*again[REVISION], &*again[REVISION_HISTORY]), ("8", "2,5"));
        assert_eq!(annotations(&wanted, &again, 3), again);
    }
}
