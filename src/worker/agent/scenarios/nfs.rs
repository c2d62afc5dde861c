//! A file system that never answers stands for a dead NFS server.

use std::os::fd::AsRawFd;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use placement::claims;
use testkit::require;

use super::drivers::{VOLUME, delete, phase, prepare, told, using_claim};
use super::*;

fn on_nfs(name: &str) -> Value {
    let mut spec = server();
    spec["volumes"] = json!([{"name": "files", "nfs": {"server": "nas.example.com", "path": "/export"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "files", "mountPath": "/files"}]);
    let mut pod = pod(spec);
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["uid"] = json!(format!("uid-{name}"));
    pod
}

/// Mounts a file system that answers nothing until this is dropped.
pub(super) fn mount_dead(point: &Path) -> Option<DeadMount> {
    std::fs::create_dir_all(point).unwrap();
    let device = std::fs::File::options().read(true).write(true).open("/dev/fuse").ok()?;
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
    mount(Some("dead"), point, Some("fuse"), MsFlags::empty(), Some(options.as_str())).ok()?;
    Some(DeadMount { point: point.to_owned(), _device: device })
}

pub(super) struct DeadMount {
    point: std::path::PathBuf,
    _device: std::fs::File,
}

impl Drop for DeadMount {
    fn drop(&mut self) {
        // The agent may have unmounted it.
        let _ = umount2(&self.point, MntFlags::MNT_DETACH);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_nfs_server_blocks_only_the_pod_that_mounts_it() {
    let dir = tempfile::tempdir().unwrap();
    let point = dir.path().join("mounts/uid-dead/files");
    require!(let Some(_dead) = mount_dead(&point), "root and FUSE");
    let (sim, cluster) = (sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let path = "/api/v1/namespaces/ns/pods/dead";
    cluster.put(path, on_nfs("dead"));
    told(&cluster, "the NFS server nas.example.com is not responding").await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    heartbeats(&cluster, 3).await;

    cluster.change(path, |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    });
    eventually("the pod is gone", async || cluster.get(path).is_none().then_some(())).await;
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(&*point.to_string_lossy()), "it is unmounted");

    // Where there is no program for it, the event says which package has it.
    let has_helper = ["/sbin/mount.nfs", "/usr/sbin/mount.nfs"].iter().any(|path| Path::new(path).exists());
    if !has_helper {
        cluster.put("/api/v1/namespaces/ns/pods/new", on_nfs("new"));
        told(&cluster, "which provides mount.nfs").await;
    }
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_with_node_name_waits_while_another_node_writes_to_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    // Stands for the folder of a server that answers.
    let point = dir.path().join("mounts/uid-a/data");
    std::fs::create_dir_all(&point).unwrap();
    require!(testkit::precondition::is_root(), "root");
    mount(Some("nas"), &point, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    prepare(&cluster);
    cluster.change(VOLUME, |volume| {
        volume["spec"]["csi"] = Value::Null;
        volume["spec"]["nfs"] = json!({"server": "nas.example.com", "path": "/export"});
    });
    let (other, in_use) = ("/api/v1/nodes/other", json!(["kubernetes.io/nfs/pv"]));
    cluster.put(other, json!({"metadata": {"name": "other"}, "status": {}}));
    *cluster.rival.lock().unwrap() = Some(other.to_owned());
    let agent = Agent::start(dir.path(), &sim(), &[master.address]).await;
    cluster.put("/api/v1/namespaces/ns/pods/a", using_claim("a"));
    told(&cluster, "in use by a pod on other, and its access modes allow only one node").await;
    let listed = || cluster.get("/api/v1/nodes/n").unwrap()["status"]["volumesInUse"].take();
    eventually("it has stepped back", async || listed().is_null().then_some(())).await;

    cluster.change(other, |node| {
        node["spec"] = json!({"taints": [{"key": claims::OUT_OF_SERVICE, "effect": "NoExecute"}]})
    });
    phase(&cluster, "a", "Running").await;
    assert_eq!(listed(), in_use);

    // After a reboot, during which the other node has got the volume.
    agent.stop().await;
    umount2(&point, MntFlags::empty()).unwrap();
    cluster.change(other, |node| node["spec"] = json!({}));
    for event in cluster.all("/events/") {
        cluster.remove(&format!("/api/v1/namespaces/ns/events/{}", event["metadata"]["name"].as_str().unwrap()));
    }
    let agent = Agent::start(dir.path(), &sim(), &[master.address]).await;
    told(&cluster, "in use by a pod on other").await;
    delete(&cluster, "a").await;
    eventually("the volume is free", async || listed().is_null().then_some(())).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_server_behind_a_host_path_is_reported_and_its_pod_can_be_deleted() {
    let (dir, share) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    require!(let Some(_dead) = mount_dead(share.path()), "root and FUSE");
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    prepare(&cluster);
    cluster.change(VOLUME, |volume| {
        volume["spec"]["csi"] = Value::Null;
        volume["spec"]["hostPath"] = json!({"path": share.path().join("data")});
    });
    let agent = Agent::start(dir.path(), &sim(), &[master.address]).await;
    cluster.put("/api/v1/namespaces/ns/pods/a", using_claim("a"));
    told(&cluster, "/data is not responding").await;
    delete(&cluster, "a").await;
    agent.stop().await;
}
