//! A node that runs out of memory, process ids and disk space, the limits of pods' storage, and the removal of images.

use std::path::Path;
use std::process::Command;

use harness::fixture::run;
use harness::registry::Repository;
use harness::small_node::{NODE, Size, SmallNode};
use harness::{Error, IMAGE, Timers};
use serde_json::{Value, json};
use testkit::{precondition, require};

use super::private_images::saved_image;
use super::{apply, fail, ok, wait};

const SIZE: Size = Size { memory_mib: 256, pids: 400, disk_mib: 768 };

/// The hogs, each with its script and the resource for which it is evicted. Only `sudden` goes on to the end of it.
const HOGS: [(&str, &str, &str); 5] = [
    ("steady", "busybox dd if=/dev/zero bs=200M count=1 | sleep 1000", "memory. Threshold quantity: 64Mi"),
    ("sudden", "exec busybox tail /dev/zero", "memory"),
    ("forks", "for i in $(busybox seq 250); do sleep 1000 & done; wait", "pids"),
    ("writer", "busybox dd if=/dev/zero of=/data/file bs=1M count=250", "ephemeral-storage"),
    ("files", "cd /data; busybox seq 6000 | busybox xargs busybox touch", "inodes"),
];

pub(super) fn docker(arguments: &[&str]) -> Result<String, Error> {
    run(Command::new("docker").args(arguments))
}

/// Images of a registry: one that nothing else uses, one that a container outside the cluster uses, and one that was
/// pulled by hand.
struct Images {
    names: [String; 3],
    outside: String,
}

impl Images {
    fn serve() -> Self {
        let (tags, (mut config, layers)) = (["unused", "borrowed", "theirs"], saved_image());
        let (mut repository, outside) = (Repository::default(), format!("barque-test-outside-{}", std::process::id()));
        for tag in tags {
            config["config"]["Labels"] = json!({"of": format!("{tag} {outside}")});
            repository.add(tag, &config, layers.clone());
        }
        let address = repository.serve(None).expect("a port");
        Self { names: tags.map(|tag| format!("{address}/team/app:{tag}")), outside }
    }
}

impl Drop for Images {
    fn drop(&mut self) {
        let _ = docker(&["rm", &self.outside]);
        self.names.iter().for_each(|name| drop(docker(&["image", "rm", "--force", name])));
    }
}

/// The ids of the images that a name or a flag selects. The containerd store fails to list while it removes one.
pub(super) fn image_ids(selection: &str) -> String {
    testkit::until("a list of images", || docker(&["image", "ls", "--quiet", "--no-trunc", selection]))
}

fn is_present(image: &str) -> bool {
    !image_ids(image).is_empty()
}

pub(super) fn checked<T>(node: &SmallNode, outcome: Result<T, Error>) -> T {
    outcome.unwrap_or_else(|error| fail(&node.cluster, &error))
}

/// Waits until a pod is evicted with these words, and returns whether that counts as a disruption.
pub(super) fn evicted(node: &SmallNode, name: &str, words: &str) -> bool {
    let status = checked(node, node.wait_for_phase(name, "Failed"));
    let message = status["message"].as_str().unwrap_or_default();
    assert!(status["reason"] == "Evicted" && message.contains(words), "{name}: {status:#}");
    let is_disruption = |it: &Value| it["type"] == "DisruptionTarget" && it["reason"] == "TerminationByKubelet";
    status["conditions"].as_array().into_iter().flatten().any(is_disruption)
}

/// Pods that exceed a limit of 1 MiB, each with the words of its eviction.
fn limited(node: &SmallNode) -> [(&'static str, Value, &'static str); 3] {
    let write = |path: &str| format!("busybox dd if=/dev/zero of={path} bs=1M count=2");
    let mut volume = node.pod("volume", &write("/data/file"));
    volume["spec"]["volumes"][1]["emptyDir"]["sizeLimit"] = json!("1Mi");
    let mut layer = node.pod("layer", &write("/tmp/file"));
    let mut log = node.pod("log", "busybox yes $(busybox seq 300) | busybox head -c 2000000");
    for pod in [&mut layer, &mut log] {
        let resources = &mut pod["spec"]["containers"][0]["resources"];
        resources["limits"]["ephemeral-storage"] = json!("1Mi");
        // The threshold leaves nothing of this disk to request.
        resources["requests"]["ephemeral-storage"] = json!("0");
    }
    let total = "exceeds the total limit of containers 1Mi";
    [
        ("volume", volume, "EmptyDir volume \"data\" exceeds the limit \"1Mi\""),
        ("layer", layer, total),
        ("log", log, total),
    ]
}

#[test]
fn pod_that_causes_pressure_is_evicted_and_its_neighbor_is_not() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(precondition::is_root(), "root");
    require!(Path::new("/dev/loop-control").exists(), "loop devices");
    let config = json!({
        "eviction": {
            "hard": {"memory.available": "64Mi", "pid.available": 200, "nodefs.available": "500Mi", "nodefs.inodesFree": "90%"},
            // More than the disk has.
            "minReclaim": {"nodefs.inodesFree": "1G"},
            "transitionSeconds": 0,
        },
        "imageCleanup": {"highPercent": 0, "minAgeSeconds": 1},
    });
    harness::ensure_image().expect("the test image");
    let images = Images::serve();
    let node =
        SmallNode::start(Path::new(env!("CARGO_BIN_EXE_barque")), 1, Timers::CALM, SIZE, config).expect("a cluster");
    let cluster = &node.cluster;
    let [unused, borrowed, theirs] = &images.names;
    docker(&["pull", theirs]).unwrap();
    let mut puller = node.neighbor("puller");
    let container = |(index, image): (usize, &String)| json!({"name": format!("c{index}"), "image": image, "imagePullPolicy": "Always", "command": ["sleep", "1000"]});
    puller["spec"]["containers"] = images.names.iter().enumerate().map(container).collect();
    let limited = limited(&node);
    let mut pods = vec![node.neighbor("neighbor"), puller];
    pods.extend(limited.iter().map(|(_, pod, _)| pod.clone()));
    pods.extend(HOGS.map(|(name, script, _)| node.pod(name, script)));
    checked(&node, node.run(&pods));
    let before = node.status("pod/neighbor").unwrap()["containerStatuses"].clone();
    assert!(images.names.iter().all(|name| is_present(name)));
    docker(&["create", "--name", &images.outside, borrowed]).unwrap();
    ok(cluster, &["delete", "pod", "puller", "--wait=false"]);
    limited.iter().for_each(|(name, ..)| node.release(name).unwrap());

    // Each hog is evicted for its resource.
    for (name, _, resource) in HOGS {
        node.release(name).unwrap();
        assert!(evicted(&node, name, &format!("The node was low on resource: {resource}")), "{name}");
    }
    checked(&node, node.wait_for_taints(""));
    wait(cluster, "the node's events", || {
        let described = cluster.kubectl(&["describe", "node", NODE])?;
        let has = |signal: &&str| described.contains(&format!("{signal}.available fell to"));
        if ["memory", "pid", "nodefs"].iter().all(has) { Ok(Some(())) } else { Err(Error::Answer(described)) }
    });

    // Something else fills the disk: the node takes no pods, and evicts none in vain.
    let ballast = cluster.dir().join("ballast");
    run(Command::new("fallocate").args(["--length", "300MiB"]).arg(&ballast)).unwrap();
    checked(&node, node.wait_for_taints("node.kubernetes.io/disk-pressure"));
    apply(cluster, &node.neighbor("late"));
    evicted(&node, "late", "The node had condition: [DiskPressure]");
    std::fs::remove_file(&ballast).unwrap();
    checked(&node, node.wait_for_taints(""));

    // Only images that the node has pulled and that nothing uses are removed.
    wait(cluster, "the removal of the unused image", || Ok((!is_present(unused)).then_some(())));
    assert!(is_present(borrowed));
    docker(&["rm", &images.outside]).unwrap();
    wait(cluster, "the removal of the image that was borrowed", || Ok((!is_present(borrowed)).then_some(())));
    assert!(is_present(theirs) && is_present(IMAGE) && is_present("barque/sandbox"));

    for (name, _, words) in &limited {
        assert!(!evicted(&node, name, words), "{name} is to blame itself");
    }
    assert_eq!(node.status("pod/neighbor").unwrap()["containerStatuses"], before);
    let conditions = node.status(&format!("node/{NODE}")).unwrap()["conditions"].to_string();
    assert!(
        conditions.contains("EvictionThresholdIgnored") && conditions.contains("nodefs.inodesFree"),
        "{conditions}"
    );
}
