//! Fields that the controllers of releases up to 0.3.0 wrote without becoming their owner.
//!
//! When a manager gives up the last owned field of a struct, map or list, apply removes all of it, including fields without
//! an owner. That is right for defaults, but not for these fields, so apply treats them as owned. This needs no migration,
//! and so also covers old backups, and what an old leader writes during an upgrade.

use crate::Kind;
use crate::fields_v1::{FieldSet, Node, field_step};

const ANNOTATIONS: &[&str] = &["metadata", "annotations"];
const FINALIZERS: &[&str] = &["metadata", "finalizers"];
const LABELS: &[&str] = &["metadata", "labels"];
const ALL: &[&str] = &[""];
const VOLUMES: &[&str] = &["PersistentVolume", "PersistentVolumeClaim", "VolumeSnapshot", "VolumeSnapshotContent"];

/// Kinds (none stands for all), a path, and substrings of the keys that controllers wrote directly below the path.
const WRITTEN: &[(&[&str], &[&str], &[&str])] = &[
    (&[], &["metadata", "ownerReferences"], ALL),
    (&[], ANNOTATIONS, &[".barque/", "barque.io/"]),
    (&[], LABELS, &[".barque/"]),
    (&["APIService"], LABELS, &["kube-aggregator.kubernetes.io/"]),
    (&["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"], LABELS, &["kubernetes.io/", "k8s.io/"]),
    (&["ConfigMap"], &["data"], &["ca.crt", "client-ca-file", "requestheader-"]),
    (&["Deployment"], ANNOTATIONS, &["deployment.kubernetes.io/"]),
    (&["Endpoints", "EndpointSlice"], LABELS, ALL),
    (&["Endpoints", "ReplicaSet"], ANNOTATIONS, ALL),
    (&["Node"], &["spec"], &["podCIDR", "taints"]),
    (&["Pod"], FINALIZERS, &["batch.kubernetes.io/"]),
    (&["Pod"], LABELS, &["statefulset.kubernetes.io/", "apps.kubernetes.io/"]),
    (&["Secret"], ANNOTATIONS, &["kubernetes.io/service-account."]),
    (&["Secret"], &["data"], &["ca.crt", "namespace", "token"]),
    (&["ServiceCIDR"], FINALIZERS, &["networking.k8s.io/"]),
    (VOLUMES, ANNOTATIONS, &["kubernetes.io/"]),
    (VOLUMES, FINALIZERS, &["kubernetes.io/", ".barque/"]),
    (VOLUMES, &["spec"], &["claimRef", "storageClassName", "volumeName", "volumeSnapshotRef"]),
];

/// Those of the `unowned` fields of an object that a controller may have written.
pub(crate) fn written_by_controllers(kind: &Kind, unowned: &FieldSet) -> FieldSet {
    let rows = WRITTEN.iter().filter(|(kinds, ..)| kinds.is_empty() || kinds.contains(&kind.kind.as_str()));
    let mut written = FieldSet::default();
    rows.for_each(|(_, path, keys)| written.extend(select(unowned.root(), path, keys)));
    if kind.custom.is_none() || kind.group.ends_with(".barque") || kind.group == "snapshot.storage.k8s.io" {
        written.extend(select(unowned.root(), &["status"], ALL));
    }
    written
}

/// The paths that begin with `path` and continue with a step that contains one of `keys`.
fn select(node: Node<'_>, path: &[&str], keys: &[&str]) -> FieldSet {
    let mut selected = FieldSet::default();
    if let [name, rest @ ..] = path {
        let step = field_step(name);
        let below = node.child(&step).map(|child| select(child, rest, keys)).unwrap_or_default();
        selected.put(step, false, below);
    } else {
        for (step, child) in node.children().filter(|(step, _)| keys.iter().any(|key| step.contains(key))) {
            selected.put(step.clone(), child.is_member(), select(child, &[], ALL));
        }
    }
    selected
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::kind;
    use crate::managed_fields::without_entries;
    use crate::patch::apply;
    use crate::values::text;

    const NOW: &str = "2027-01-01T00:00:00Z";

    /// Objects that the manager `tool` applied to release 0.3.0, after its controllers had written to them.
    fn stored() -> impl Iterator<Item = Value> {
        include_str!("stored-by-0.3.0.jsonl").lines().map(|line| serde_json::from_str(line).unwrap())
    }

    /// Applies nothing but the name and the `kept` members of the object.
    fn apply_only(live: &Value, kept: &[&str], subresource: Option<&str>) -> Value {
        let kind = kind::by_kind(text(&live["apiVersion"]), text(&live["kind"])).unwrap();
        let mut applied = json!({"metadata": {"name": "x"}});
        for key in ["apiVersion", "kind"].iter().chain(kept) {
            applied[*key] = live[*key].clone();
        }
        without_entries(&apply(kind, Some(live), &applied, "tool", false, NOW, subresource).unwrap())
    }

    #[test]
    fn apply_removes_only_its_own_fields_from_objects_of_release_0_3_0() {
        for live in stored() {
            let mut expected = without_entries(&live);
            if live["kind"] == "Node" {
                expected["spec"].as_object_mut().unwrap().remove("unschedulable");
                assert_eq!(apply_only(&live, &[], None), expected);
                continue;
            }
            expected["metadata"]["annotations"].as_object_mut().unwrap().remove("a");
            if let Some(Value::Array(finalizers)) = expected.pointer_mut("/metadata/finalizers") {
                finalizers.retain(|name| name != "a.io/b");
            }
            assert_eq!(apply_only(&live, &["spec"], None), expected);
        }
    }

    #[test]
    fn apply_of_a_status_keeps_the_conditions_of_release_0_3_0() {
        let mut live = stored().find(|live| live["kind"] == "Deployment").unwrap();
        let applied = apply_only(&live, &[], Some("status"));
        live["status"]["conditions"].as_array_mut().unwrap().retain(|condition| condition["type"] != "Seen");
        assert_eq!(applied["status"], live["status"]);
    }
}
