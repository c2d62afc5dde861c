//! Files that are taken away by hand, and namespaces that are deleted at a bad moment.

use testkit::require;

use super::*;

#[test]
fn volume_with_a_missing_image_file_is_not_recreated() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    apply(&cluster, &database());
    starts(&cluster, 1);
    let node = ok(&cluster, &["get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"]);
    let volume = ok(&cluster, &["get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}"]);
    let image = cluster.dir().join(node).join(format!("agent/volumes/{volume}.img"));
    let aside = cluster.dir().join("aside");

    ok(&cluster, &["scale", "statefulset", "db", "--replicas=0"]);
    ok(&cluster, &["wait", "--for=delete", "pod/db-0", "--timeout=60s"]);
    std::fs::rename(&image, &aside).unwrap();
    ok(&cluster, &["scale", "statefulset", "db", "--replicas=1"]);
    told(&cluster, "Pod", "db-0", "check that its disk is mounted");
    assert!(!image.exists());
    std::fs::rename(&aside, &image).unwrap();
    starts(&cluster, 2);

    // Under a pod that runs. The agent looks once a minute, and when a volume changes.
    std::fs::remove_file(&image).unwrap();
    ok(&cluster, &["annotate", "pv", &volume, "looked-at=now"]);
    told(&cluster, "PersistentVolumeClaim", "data-db-0", "copy the data out");
    ok(&cluster, &["delete", "pod", "db-0", "--timeout=60s"]);
    starts(&cluster, 3);
}

#[test]
fn namespace_is_deleted_while_its_claims_are_being_populated_and_copied() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    apply(&cluster, &database());
    ok(&cluster, &["create", "namespace", "doomed"]);
    let mut filling = database();
    filling["metadata"]["namespace"] = json!("doomed");
    filling["spec"]["template"]["spec"]["containers"][0]["command"][2] =
        json!("while :; do cat /dev/zero > /data/large; sleep 1; done");
    apply(&cluster, &filling);
    wait(&cluster, "a full volume", || {
        Ok(cluster.kubectl(&["-n", "doomed", "logs", "db-0"])?.contains("No space left").then_some(()))
    });
    starts(&cluster, 1);
    inside(&cluster, "echo one > /data/row; sync");
    for name in ["a", "b", "c"] {
        let snapshot = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
            "metadata": {"name": name, "namespace": "doomed"}, "spec": {"source": {"persistentVolumeClaimName": "data-db-0"}}});
        apply(&cluster, &snapshot);
    }
    ok(&cluster, &["delete", "namespace", "doomed", "--timeout=90s"]);
    wait(&cluster, "nothing but the neighbour's volume", || {
        let left = cluster.kubectl(&["get", "pv,volumesnapshotcontents", "-o", "name"])?;
        Ok((left.lines().count() == 1).then_some(()))
    });
    assert_eq!(inside(&cluster, "cat /data/log /data/row"), "started\none\n");
}
