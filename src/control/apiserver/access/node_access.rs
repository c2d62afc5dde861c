//! Which objects belong to a node: its pods, and the objects that they refer to. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use objects::{Key, Resource, references};
use placement::claims;
use serde::Deserialize;
use serde_json::Value;
use state::{State, Stored, Term};

/// Whether `node` may touch the object `key` according to `state`.
///
/// A pod belongs to the node that it is bound to. A pod that does not exist is allowed too, so that the response is a
/// 404. Secrets, config maps, service accounts and claims belong to a node when a pod that is bound to it refers to them,
/// and a volume or snapshot does when the node has its data.
pub fn related(state: &State, node: &str, key: &Key) -> bool {
    if key.resource.as_str() == "pods" {
        return state.get(key).is_none_or(|pod| pod.meta().field("spec.nodeName") == node);
    }
    if matches!(key.resource.as_str(), "persistentvolumes" | claims::SNAPSHOT_CONTENTS) {
        return state.get(key).is_none_or(|data| data.meta().label(claims::NODE_LABEL) == Some(node));
    }
    if key.resource.as_str() == "volumeattachments.storage.k8s.io" {
        let attachment = state.get(key).and_then(|stored| stored.to_value().ok());
        return attachment.is_none_or(|attachment| attachment["spec"]["nodeName"] == node);
    }
    // An access review can omit the namespace, which `find` would read as all namespaces.
    if key.namespace.is_empty() {
        return false;
    }
    let mut own = state.find(&Resource::from("pods"), &key.namespace, Term::node(node));
    if key.resource.as_str() == "persistentvolumeclaims" {
        return own.any(|pod| claims_of(pod).0.iter().any(|claim| **claim == *key.name));
    }
    own.any(|pod| references_of(pod).contains(key.resource.as_str(), &key.name))
        || (key.resource.as_str() == "secrets" && is_secret_of_volume(state, node, key))
}

/// The Secrets, config maps and service account that a pod refers to, by resource and name.
struct References(Box<[(&'static str, Box<str>)]>);

impl References {
    fn of(spec: &Value) -> Self {
        let account = spec["serviceAccountName"].as_str().map(|name| ("serviceaccounts", name));
        let all = references::of_pod(spec).map(|reference| (reference.resource, reference.name)).chain(account);
        let distinct: BTreeSet<(&'static str, &str)> = all.collect();
        Self(distinct.into_iter().map(|(resource, name)| (resource, name.into())).collect())
    }

    fn contains(&self, resource: &str, name: &str) -> bool {
        self.0.iter().any(|(of, named)| *of == resource && **named == *name)
    }
}

fn references_of(pod: &Stored) -> Arc<References> {
    #[derive(Deserialize)]
    struct WithSpec {
        spec: Value,
    }

    impl views::View for WithSpec {}

    pod.summary(|pod| References::of(&pod.decode::<WithSpec>().map(|pod| pod.spec).unwrap_or_default()))
}

/// The names of the claims that a pod uses.
struct Claims(Box<[Box<str>]>);

fn claims_of(pod: &Stored) -> Arc<Claims> {
    pod.summary(|pod| {
        let pod = pod.decode::<Pod>().unwrap_or_default();
        Claims(claims::of_pod(&pod).map(|claim| Box::from(&*claim.name)).collect())
    })
}

/// Whether a storage driver needs the Secret on this node, for the volume of a claim that one of its pods uses.
fn is_secret_of_volume(state: &State, node: &str, secret: &Key) -> bool {
    state.find(&Resource::from("pods"), "", Term::node(node)).any(|pod| {
        let claims = claims_of(pod);
        let mut volumes = claims.0.iter().filter_map(|claim| bound_volume(state, &pod.key.namespace, claim));
        volumes.any(|volume| needs_secret(&volume, secret))
    })
}

/// The volume of a claim, if each of them names the other.
fn bound_volume(state: &State, namespace: &str, name: &str) -> Option<Arc<PersistentVolume>> {
    let claim =
        state.get(&Key::new("persistentvolumeclaims", namespace, name))?.typed::<PersistentVolumeClaim>().ok()?;
    let key = Key::new("persistentvolumes", "", claim.spec.as_ref()?.volume_name.as_deref()?);
    let volume = state.get(&key)?.typed::<PersistentVolume>().ok()?;
    let claimed = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let is_bound = claimed.namespace.as_deref() == Some(namespace) && claimed.name.as_deref() == Some(name);
    is_bound.then_some(volume)
}

fn needs_secret(volume: &PersistentVolume, secret: &Key) -> bool {
    let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    let secrets = source
        .map(|source| [&source.node_stage_secret_ref, &source.node_publish_secret_ref, &source.node_expand_secret_ref]);
    secrets
        .into_iter()
        .flatten()
        .flatten()
        .any(|one| one.namespace.as_deref() == Some(&*secret.namespace) && one.name.as_deref() == Some(&*secret.name))
}

#[cfg(test)]
mod tests {
    use objects::{Object, kind};
    use serde_json::json;
    use state::Change;
    use store::testing::DirectProposer;

    use super::*;

    #[test]
    fn a_node_reads_the_driver_secrets_of_its_pods_volumes() {
        let (store, direct) = DirectProposer::start();
        let put = |kind: &str, namespace: &str, name: &str, spec: Value| {
            let kind = kind::by_kind("v1", kind).unwrap();
            let value = json!({"metadata": {"name": name, "namespace": namespace, "uid": name}, "spec": spec});
            let object = Arc::new(Object::new(kind, &value).unwrap());
            direct.write(vec![Change::Put { key: Key::new(kind.resource(), namespace, name), object }]);
        };
        let csi =
            json!({"driver": "x", "volumeHandle": "h", "nodeStageSecretRef": {"namespace": "csi", "name": "key"}});
        put("PersistentVolume", "", "v", json!({"csi": csi, "claimRef": {"namespace": "d", "name": "data"}}));
        // Any claim can name the volume; only one is bound to it.
        for (claim, node) in [("data", "n1"), ("other", "n2")] {
            put("PersistentVolumeClaim", "d", claim, json!({"volumeName": "v"}));
            let volumes = json!([{"name": "a", "persistentVolumeClaim": {"claimName": claim}}]);
            put("Pod", "d", claim, json!({"nodeName": node, "containers": [], "volumes": volumes}));
        }
        let state = store.current();
        let reads = |node, name| related(&state, node, &Key::new("secrets", "csi", name));
        assert_eq!(
            [reads("n1", "key"), reads("n1", "x"), reads("n2", "key"), reads("n3", "key")],
            [true, false, false, false]
        );
        let uses = |namespace| related(&state, "n1", &Key::new("persistentvolumeclaims", namespace, "data"));
        assert_eq!([uses("d"), uses("e"), uses("")], [true, false, false]);
    }

    #[test]
    fn pod_reference_matches_only_its_own_resource_type() {
        let spec = json!({
            "serviceAccountName": "robot", "imagePullSecrets": [{"name": "pull"}],
            "volumes": [{"configMap": {"name": "map"}}],
        });
        let named = [("serviceaccounts", "robot"), ("secrets", "pull"), ("configmaps", "map")];
        for (resource, _) in named {
            for (own, name) in named {
                assert_eq!(References::of(&spec).contains(resource, name), resource == own, "{resource} {name}");
            }
        }
    }
}
