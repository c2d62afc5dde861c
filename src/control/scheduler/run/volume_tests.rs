//! Claims, volumes and pods over many leaders.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Node;
use objects::Key;
use placement::claims;
use state::Transaction;
use store::Store;
use store::testing::DirectProposer;

use super::tests::{node, pod, put, registry, until};
use super::*;
use crate::NodeInfo;
use crate::fixtures::dice;

const GIB: i64 = 1 << 30;

/// Whether each claim has its volume, each volume its claim, and no disk is promised twice.
fn assert_whole(state: &State, _: &Transaction) {
    let snapshot = mirror::Mirror::list(state).snapshot.storage;
    for claim in snapshot.claims.values() {
        if let Some(volume) = claims::bound_volume(claim) {
            assert!(claims::is_reserved_for(&snapshot.volumes[volume], claim), "{volume} is another's");
        }
    }
    let mut promised: HashMap<&str, i64> = HashMap::new();
    for (name, volume) in &snapshot.volumes {
        let owner = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()).unwrap();
        let claim = &snapshot.claims[&(owner.namespace.clone().unwrap(), owner.name.clone().unwrap())];
        assert_eq!(claims::bound_volume(claim), Some(name.as_str()), "a volume without its claim");
        *promised.entry(claims::local_node(volume).unwrap()).or_default() += claims::reserved_bytes(volume);
    }
    for (name, bytes) in promised {
        let node = state.get(&Key::new("nodes", "", name)).unwrap().decode::<Node>().unwrap();
        assert!(bytes <= NodeInfo::of(node).volume_room.unwrap(), "{name} has promised {bytes} bytes");
    }
}

async fn put_storage(store: &Store, seed: &mut u64) {
    for number in 0..3 {
        let mut value = node(&format!("n{number}"), "64");
        value["status"]["allocatable"][claims::ROOM] = format!("{}", (4 + dice(seed, 12)) * GIB).into();
        put(store, value).await;
    }
    for number in 0..8 {
        let name = format!("c{number}");
        let value = serde_json::json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": "d", "uid": name},
            "spec": {"storageClassName": "local", "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": format!("{}Gi", 1 + dice(seed, 7))}}}});
        put(store, value).await;
    }
    for number in 0..8 {
        let mut value = pod(&format!("p{number}"), "1m");
        let claims = [number, dice(seed, 8)].map(|claim| {
            serde_json::json!({"name": format!("v{claim}"), "persistentVolumeClaim": {"claimName": format!("c{claim}")}})
        });
        value["spec"]["volumes"] = serde_json::json!(claims);
        put(store, value).await;
    }
}

#[tokio::test]
async fn claim_binding_is_atomic_across_leader_failures() {
    let mut seed = 5;
    for _ in 0..30 {
        let (store, direct) = DirectProposer::start();
        let class = serde_json::json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": "local", "uid": "local"}, "provisioner": claims::DRIVER,
            "volumeBindingMode": "WaitForFirstConsumer"});
        put(&store, class).await;
        put(
            &store,
            serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d", "uid": "d"}}),
        )
        .await;
        put_storage(&store, &mut seed).await;
        direct.inspect(assert_whole);
        // Leaders that die between any two writes.
        for term in 1..4 {
            let fenced = FencedStore::new(store.clone(), direct.lead(term));
            let running = tokio::spawn(run(fenced, registry(&store), Arc::default(), base::Shutdown::new().stopping()));
            let writes = dice(&mut seed, 12);
            let mut changes = store.changes();
            for _ in 0..writes {
                // The last leader may have left nothing to do.
                let _ = tokio::time::timeout(Duration::from_millis(20), changes.changed()).await;
            }
            running.abort();
            let _ = running.await;
        }
        let fenced = FencedStore::new(store.clone(), direct.lead(9));
        let shutdown = base::Shutdown::new();
        let running = tokio::spawn(run(fenced, registry(&store), Arc::default(), shutdown.stopping()));
        until(&store, "a word about each pod", |pod| pod["status"]["conditions"].is_array()).await;
        shutdown.trigger();
        running.await.unwrap();
        assert_eq!(direct.panics(), 0, "see above");
    }
}
