//! The order of evictions, and the volumes and workloads of a node.

use std::sync::Arc;

use jiff::SignedDuration;
use maintenance_model::stop::REPLACEMENT_WAIT_MAX;
use objects::Key;
use placement::claims;
use plan_model::Drain;
use rollout_model::{Cause, Failure, Move};
use serde_json::json;
use state::Change;

use super::site::{Site, pod_key};
use crate::leader::drain::NodeDrain;
use crate::volumes::VolumeIndex;
use crate::{Environment, nodes, workloads};

const MOVE: Move = Move { cause: Cause::Drain, target: None };

fn cordoned() -> Arc<Site> {
    let site = Site::new();
    site.edit(nodes::key("n1"), |node| node["spec"]["unschedulable"] = json!(true));
    site
}

fn due(site: &Site, drain: &mut NodeDrain) -> Vec<String> {
    drain.due(&site.store.current(), site.now()).iter().map(|eviction| eviction.pod.name.to_string()).collect()
}

fn put_set(site: &Site, resource: &str, name: &str, wanted: u32, available: u32) {
    let set = json!({"spec": {"replicas": wanted}, "status": {"availableReplicas": available}});
    site.put(Key::new(resource, "default", name), set);
}

fn put_local_volume(site: &Site, name: &str, node: &str) {
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let spec = json!({
        "csi": {"driver": claims::DRIVER, "volumeHandle": name},
        "claimRef": {"namespace": "default", "name": name},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    });
    let volume = json!({"metadata": {"labels": {claims::NODE_LABEL: node}}, "spec": spec});
    site.put(Key::new("persistentvolumes", "", name), volume);
    let claim = json!({"spec": {"volumeName": name}, "status": {"phase": "Bound"}});
    site.put(Key::new("persistentvolumeclaims", "default", name), claim);
}

#[tokio::test(start_paused = true)]
async fn pods_that_can_move_leave_first_and_those_with_local_volumes_last() {
    let site = cordoned();
    site.put_pod("web", "n1", ("ReplicaSet", "web"));
    site.put_pod("cache", "n1", ("StatefulSet", "cache"));
    site.put_pod("db", "n1", ("StatefulSet", "db"));
    put_local_volume(&site, "data", "n1");
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    site.edit(pod_key("db"), |pod| pod["spec"]["volumes"] = volumes);

    let mut drain = NodeDrain::new("n1", false);
    assert_eq!(due(&site, &mut drain), ["web"]);
    site.edit(pod_key("web"), |pod| MOVE.request(&mut pod["status"], site.now()));
    assert!(due(&site, &mut drain).is_empty());
    site.put_pod("tolerant", "n1", ("ReplicaSet", "tolerant"));
    for (gone, next) in [("web", "cache"), ("cache", "db")] {
        site.log.write(vec![Change::Delete { key: pod_key(gone) }]);
        assert_eq!(due(&site, &mut drain), [next]);
    }
    site.log.write(vec![Change::Delete { key: pod_key("db") }]);
    assert_eq!(drain.pods_left(&site.store.current(), site.now()), None, "a pod that came after the cordon stays");
}

#[tokio::test(start_paused = true)]
async fn no_pod_is_evicted_from_a_node_without_a_cordon() {
    let site = Site::new();
    site.put_pod("web", "n1", ("ReplicaSet", "web"));
    assert!(due(&site, &mut NodeDrain::new("n1", true)).is_empty());
}

#[tokio::test(start_paused = true)]
async fn failed_move_leads_to_an_eviction_only_without_an_outage_or_with_consent() {
    // The failure and its age in seconds, the available replicas, the consent, and the number of evictions.
    for (failure, age, available, allows_downtime, expected) in [
        (Failure::CannotStart, 5, 2, false, 0),
        (Failure::CannotStart, 5, 2, true, 2),
        (Failure::CannotStart, 80, 2, false, 2),
        (Failure::Unschedulable, 5, 2, false, 2),
        (Failure::Unschedulable, 5, 1, false, 0),
        (Failure::Refused, 5, 2, false, 1),
        (Failure::Refused, 5, 1, true, 0),
    ] {
        let site = cordoned();
        put_set(&site, "replicasets.apps", "web", 2, available);
        let failed = site.now() - SignedDuration::from_secs(age);
        for name in ["web-1", "web-2"] {
            site.put_pod(name, "n1", ("ReplicaSet", "web"));
            site.edit(pod_key(name), |pod| MOVE.fail(&mut pod["status"], failure, "no room", failed));
        }
        let evictions = due(&site, &mut NodeDrain::new("n1", allows_downtime));
        assert_eq!(evictions.len(), expected, "{failure:?} {age} {available} {allows_downtime}");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_replacement_is_waited_for_only_briefly_with_consent_to_downtime() {
    for allows_downtime in [true, false] {
        let site = cordoned();
        put_set(&site, "replicasets.apps", "web", 4, 3);
        for name in ["web-1", "web-2"] {
            site.put_pod(name, "n1", ("ReplicaSet", "web"));
            site.edit(pod_key(name), |pod| MOVE.fail(&mut pod["status"], Failure::Refused, "quota", site.now()));
        }
        let mut drain = NodeDrain::new("n1", allows_downtime);
        for name in ["web-1", "web-2"] {
            assert!(due(&site, &mut drain).is_empty(), "{name}");
            tokio::time::advance(REPLACEMENT_WAIT_MAX).await;
            assert_eq!(due(&site, &mut drain).len(), usize::from(allows_downtime), "{name}");
            site.log.write(vec![Change::Delete { key: pod_key(name) }]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_workloads_that_were_available_are_waited_for() {
    let site = Site::new();
    for (name, available) in [("broken", 0), ("db", 1)] {
        put_set(&site, "statefulsets.apps", name, 1, available);
        site.put_pod(name, "n1", ("StatefulSet", name));
    }
    let displaced = workloads::displaced(&site.store.current(), &Drain { node: "n1".to_owned(), ..Drain::default() });
    assert_eq!(displaced.iter().map(|workload| workload.name.as_str()).collect::<Vec<_>>(), ["db"]);
    assert!(workloads::unavailable(&site.store.current(), &displaced).is_empty());

    put_set(&site, "statefulsets.apps", "db", 1, 0);
    assert_eq!(workloads::unavailable(&site.store.current(), &displaced), displaced);
    site.log.write(vec![Change::Delete { key: Key::new("statefulsets.apps", "default", "db") }]);
    assert!(workloads::unavailable(&site.store.current(), &displaced).is_empty());
}

#[tokio::test(start_paused = true)]
async fn preview_names_the_empty_dirs_on_disk_and_the_reboot_starts() {
    let site = Site::running();
    for (name, kind, source) in [
        ("disk", "ReplicaSet", json!({})),
        ("memory", "ReplicaSet", json!({"medium": "Memory"})),
        ("daemon", "DaemonSet", json!({})),
    ] {
        site.put_pod(name, "n1", (kind, name));
        site.edit(pod_key(name), |pod| pod["spec"]["volumes"] = json!([{"name": "cache", "emptyDir": source}]));
    }
    let started = site.reboot(&["n1"]).await;
    assert_eq!(started.preview.losses, ["the emptyDir cache of pod default/disk"]);
    assert!(started.operation.is_some(), "{started:?}");
}

#[tokio::test(start_paused = true)]
async fn index_of_volumes_follows_their_creation_and_their_moves() {
    let site = Site::new();
    let mut index = VolumeIndex::default();
    let mut on = |node: &str| -> Vec<String> {
        index.on_nodes(&site.store.current(), &[node]).into_iter().map(|volume| volume.name).collect()
    };
    put_local_volume(&site, "a", "n1");
    assert_eq!(on("n1"), ["a"]);
    put_local_volume(&site, "b", "n1");
    put_local_volume(&site, "a", "n2");
    assert_eq!(on("n1"), ["b"]);
    assert_eq!(on("n2"), ["a"]);
}
