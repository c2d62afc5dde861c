//! Raw devices in pods, and machines whose loop devices are used up.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use harness::Shape;
use testkit::require;

use super::*;

#[test]
fn a_block_volume_is_a_device_of_its_size_that_keeps_its_data() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let mut wanted = claim("disk", "32Mi");
    wanted["spec"]["volumeMode"] = json!("Block");
    apply(&cluster, &wanted);
    let mut user = crate::containers::pod("db-0", &["sleep", "1000"]);
    user["spec"]["volumes"] = json!([{"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}}]);
    user["spec"]["containers"][0]["volumeDevices"] = json!([{"name": "disk", "devicePath": "/dev/disk"}]);
    for script in ["test -b /dev/disk && echo row > /dev/disk && sync", "true"] {
        apply(&cluster, &user);
        until_phase(&cluster, "db-0", "Running");
        inside(&cluster, script);
        assert_eq!(inside(&cluster, "busybox head -c 4 /dev/disk; busybox wc -c < /dev/disk"), "row\n33554432\n");
        ok(&cluster, &["delete", "pod", "db-0", "--timeout=60s"]);
    }
}

#[test]
fn pod_without_a_free_loop_device_reports_it_and_starts_later() {
    require!(harness::engine_answers(), "a Docker engine");
    harness::ensure_image().unwrap();
    // The devices of the machine belong to others, too. So `losetup` gives its answer for that case while a file is there.
    let folder = tempfile::tempdir().unwrap();
    let (place, used_up) = (folder.path().display(), folder.path().join("used-up"));
    let losetup = format!(
        "echo \"$*\" | grep -q -e --find && [ -e {place}/used-up ] && echo 'losetup: cannot find an unused loop device' >&2 && exit 1
        PATH=${{PATH#*:}} exec losetup \"$@\""
    );
    let barque = format!("PATH={place}:$PATH exec {} \"$@\"", env!("CARGO_BIN_EXE_barque"));
    for (name, script) in [("losetup", losetup), ("barque", barque)] {
        std::fs::write(folder.path().join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(folder.path().join(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let shape = Shape { masters: 1, nodes: 1, runtime: "docker" };
    let cluster = Cluster::start(Path::new(&format!("{place}/barque")), shape).unwrap();
    apply(&cluster, &database());
    starts(&cluster, 1);

    std::fs::write(&used_up, "").unwrap();
    ok(&cluster, &["scale", "statefulset", "db", "--replicas=2"]);
    told(&cluster, "Pod", "db-1", "failed to attach a loop device");
    told(&cluster, "Pod", "db-1", "(losetup: cannot find an unused loop device)");
    assert_eq!(inside(&cluster, "echo row >> /data/log; sync; cat /data/log"), "started\nrow\n");
    std::fs::remove_file(&used_up).unwrap();
    until_phase(&cluster, "db-1", "Running");
}
