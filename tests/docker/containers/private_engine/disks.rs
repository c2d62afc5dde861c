//! Pressure on the disks of Docker's data-root and of containerd.

use std::process::Command;

use harness::fixture::run;
use serde_json::json;
use testkit::require;

use super::{REQUIREMENT, Store, start, store};
use crate::containers::pressure::{checked, evicted};

const DATA_ROOT: &str = "/var/lib/docker";
const THRESHOLD_MIB: u64 = 100;

/// Fills a disk until this much is left, for as long as the file exists.
fn fill(dir: &str, left_mib: u64) -> tempfile::NamedTempFile {
    let (file, disk) =
        (tempfile::NamedTempFile::new_in(dir).expect("a file"), nix::sys::statvfs::statvfs(dir).expect("a disk"));
    let length = disk.blocks_available() * disk.fragment_size() - (left_mib << 20);
    run(Command::new("fallocate").args(["--length", &length.to_string()]).arg(file.path())).expect("free space");
    file
}

#[test]
fn disks_of_layers_and_logs_are_both_watched_and_their_writers_evicted() {
    require!(let Some(store) = store(), "{REQUIREMENT}");
    let images = if store == Store::Containerd { "/var/lib/containerd" } else { DATA_ROOT };
    let hard = json!({"imagefs.available": format!("{THRESHOLD_MIB}Mi")});
    let node = start(json!({"eviction": {"hard": hard, "transitionSeconds": 0}}));

    // No sandbox has shown yet where the images are.
    let ballast = fill(images, THRESHOLD_MIB / 2);
    checked(&node, node.wait_for_taints("node.kubernetes.io/disk-pressure"));
    drop(ballast);
    checked(&node, node.wait_for_taints(""));

    let writers = [
        ("layer", images, "busybox dd if=/dev/zero of=/tmp/file bs=1M count=30"),
        ("log", DATA_ROOT, "busybox yes $(busybox seq 1000) | busybox head -c 30000000"),
    ];
    checked(&node, node.run(&[node.neighbor("neighbor")]));
    checked(&node, node.run(&writers.map(|(name, _, script)| node.pod(name, script))));
    for (name, disk, _) in writers {
        let _ballast = fill(disk, THRESHOLD_MIB + 20);
        node.release(name).unwrap();
        assert!(evicted(&node, name, "The node was low on resource: ephemeral-storage"), "{name}");
        checked(&node, node.wait_for_taints(""));
    }
    assert_eq!(node.status("pod/neighbor").unwrap()["phase"], "Running");
}
