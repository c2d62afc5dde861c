//! Volumes on disks that run short, and files that somebody has changed by hand.

use placement::claims;
use serde_json::json;
use testkit::precondition::is_root;

use super::*;

/// Volumes on a disk of 1 GiB, which is unmounted after them.
async fn on_small_disk() -> Option<(World, Xfs)> {
    let disk = Xfs::new()?;
    let volumes = LocalVolumes::open(Place::own(&disk.point), None, 1, true).await;
    Some((World { _dir: tempfile::tempdir().unwrap(), volumes }, disk))
}

/// The volume `one` as the API has it.
fn from_api(annotations: &serde_json::Value, mode: &str) -> LocalVolume {
    let volume = json!({"metadata": {"annotations": annotations}, "spec": {"capacity": {"storage": "32Mi"},
        "volumeMode": mode, "csi": {"driver": claims::DRIVER, "volumeHandle": "one"}}});
    LocalVolume::of(&serde_json::from_value(volume).unwrap()).unwrap().unwrap()
}

#[tokio::test]
async fn volume_move_on_a_full_disk_refuses_to_send_only_changes_and_purges_no_deleted_volume() {
    require!(let Some(both) = on_small_disk().await, "root, loop devices and XFS");
    let volumes = &both.0.volumes;
    volumes.make(&volume("one", 300, true)).await.unwrap();
    assert!(volumes.next_round("one", true).await.unwrap().is_some());
    let other = volume("other", 500, true);
    volumes.make(&other).await.unwrap();
    // The other node now gets an empty first round, and drops what it has.
    assert!(volumes.next_round("one", false).await.unwrap().is_none());
    volumes.last_round("one", false).await.expect_err("only changes would be sent");
    soft_delete(volumes, &other).await;
    volumes.next_round("one", true).await.unwrap();
    assert!(volumes.exist_or_restore("other").unwrap(), "a move can do without a clone");
}

#[tokio::test]
async fn incoming_volume_reserves_space_once_and_purges_deleted_volumes() {
    require!(let Some(both) = on_small_disk().await, "root, loop devices and XFS");
    let (volumes, old, new) = (&both.0.volumes, volume("old", 600, true), volume("new", 600, true));
    volumes.make(&old).await.unwrap();
    soft_delete(volumes, &old).await;
    for _ in 0..2 {
        volumes.receive(&new, new.bytes, (true, false), futures::stream::empty()).await.unwrap();
    }
}

#[tokio::test]
async fn deleted_volumes_are_purged_for_a_snapshot_only_if_it_can_fit() {
    require!(let Some(both) = on_small_disk().await, "root, loop devices and XFS");
    let (volumes, old) = (&both.0.volumes, volume("old", 500, true));
    volumes.make(&old).await.unwrap();
    soft_delete(volumes, &old).await;
    volumes.make(&volume("huge", 5_000, true)).await.unwrap_err();
    assert!(volumes.exist_or_restore("old").unwrap(), "its room would not have helped");
    soft_delete(volumes, &old).await;
    volumes.make(&volume("one", 300, true)).await.unwrap();
    volumes.take_snapshot("one", "snapshot-s", || Ok(BTreeSet::new()), true).await.unwrap();
}

#[tokio::test]
async fn truncated_image_file_is_not_used() {
    require!(has_loop_devices(), "root and loop devices");
    for mode in ["Block", "Filesystem"] {
        let world = World::new(true).await;
        world.volumes.make(&LocalVolume { is_block: mode == "Block", ..volume("one", 32, true) }).await.unwrap();
        fs::File::options().write(true).open(world.volumes.image("one")).unwrap().set_len(8 << 20).unwrap();
        let known = from_api(&json!({claims::MADE: "then", claims::SIZE: (32 << 20).to_string()}), mode);
        let refused = world.volumes.mount(&known).await.unwrap_err();
        assert!(refused.contains("one.img is truncated to 8388608 of 33554432 bytes"), "{refused}");
        let copy = LocalVolume { copy_of: Some("one".into()), copy_bytes: 32 << 20, ..volume("two", 32, true) };
        assert_eq!(world.volumes.make(&copy).await, Err(refused), "nor is it copied");
    }
}

#[tokio::test]
async fn a_volume_whose_file_was_removed_stays_mounted_until_it_is_deleted() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, one) = (&world.volumes, volume("one", 32, true));
    volumes.make(&one).await.unwrap();
    let row = volumes.mount(&one).await.unwrap().path.join("row");
    fs::write(&row, "1").unwrap();
    fs::remove_file(volumes.image("one")).unwrap();
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    assert!(row.exists(), "the mount is all that is left of the data");
    soft_delete(volumes, &one).await;
    assert!(!row.exists());
}

#[tokio::test]
async fn manually_created_volume_is_restored_from_its_handle_or_rejected() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, rescued) = (&world.volumes, from_api(&json!({}), "Filesystem"));
    let refused = volumes.make(&rescued).await.unwrap_err();
    assert!(refused.contains("check its volumeHandle"), "{refused}");
    volumes.make(&volume("one", 32, true)).await.unwrap();
    soft_delete(volumes, &rescued).await;
    assert_eq!(volumes.make(&rescued).await, Ok(32 << 20));
}

#[tokio::test]
async fn discard_on_a_block_device_keeps_its_space_reserved() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, disk) = (&world.volumes, LocalVolume { is_block: true, ..volume("disk", 32, true) });
    volumes.make(&disk).await.unwrap();
    let device = volumes.mount(&disk).await.unwrap().path;
    // The kernel keeps the setting of an earlier volume with the device; not every kernel lets it be undone.
    let queue = Path::new("/sys/block").join(device.file_name().unwrap()).join("queue");
    let _ = fs::write(queue.join("discard_max_bytes"), (1 << 30).to_string());
    volumes.mount(&disk).await.unwrap();
    let discard = Command::new("blkdiscard").arg(&device).env("LC_ALL", "C").output().unwrap();
    let stderr = String::from_utf8_lossy(&discard.stderr);
    assert!(stderr.contains("BLKDISCARD ioctl failed: Operation not supported"), "{discard:?}");
    assert!(fs::metadata(volumes.image("disk")).unwrap().blocks() * 512 >= 32 << 20);
}

#[tokio::test]
async fn copy_without_enough_space_fails_on_every_attempt() {
    require!(let Some(both) = on_small_disk().await, "root, loop devices and XFS");
    let volumes = &both.0.volumes;
    volumes.make(&volume("one", 600, true)).await.unwrap();
    let copy = LocalVolume { copy_of: Some("one".into()), ..volume("two", 600, true) };
    for attempt in 1..=2 {
        assert!(volumes.make(&copy).await.is_err(), "attempt {attempt}");
    }
}

#[tokio::test]
async fn locked_volume_does_not_block_unmounting_other_volumes() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let mut paths = Vec::new();
    for one in [volume("copied", 16, false), volume("ended", 16, false)] {
        world.volumes.make(&one).await.unwrap();
        paths.push(world.volumes.mount(&one).await.unwrap().path);
    }
    let lock = world.volumes.lock("copied");
    let _copying = lock.lock().await;
    let unmounting = world.volumes.unmount_unused(|| Ok(["copied".to_owned()].into()));
    tokio::time::timeout(std::time::Duration::from_secs(20), unmounting).await.expect("it does not wait");
    assert!(paths[0].exists() && !paths[1].exists());
}

#[tokio::test]
async fn volume_used_again_after_a_move_can_be_restored_after_deletion() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, one) = (&world.volumes, volume("one", 16, false));
    volumes.make(&one).await.unwrap();
    volumes.note_moved("one", "n2").unwrap();
    volumes.mount(&one).await.unwrap();
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    soft_delete(volumes, &one).await;
    volumes.keep(&one).await.expect("the data of here are the newest");
}

#[tokio::test]
async fn directory_volume_expands_at_once_and_reports_usage() {
    require!(is_root(), "root");
    let world = World::new(false).await;
    let (volumes, one) = (&world.volumes, volume("one", 16, true));
    volumes.make(&one).await.unwrap();
    fs::write(volumes.mount(&one).await.unwrap().path.join("rows"), vec![1; 3 << 20]).unwrap();
    assert_eq!(volumes.measure("one").await.map(|bytes| bytes >> 20), Some(3));
    assert_eq!(volumes.grow(&LocalVolume { is_growing: true, ..volume("one", 32, true) }).await, Ok(true));
}

#[tokio::test]
async fn private_copy_of_the_mount_does_not_keep_an_unused_volume_attached() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let volumes = &world.volumes;
    let one = volume("one", 32, true);
    volumes.make(&one).await.unwrap();
    volumes.mount(&one).await.unwrap();
    let mut command = testkit::unshare_mounts(&[]);
    command.env("KEEP_MOUNTS", volumes.place.path()).args(["sh", "-c", "echo; exec cat"]);
    let mut container = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    io::Read::read_exact(container.stdout.as_mut().unwrap(), &mut [0]).unwrap();

    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    until_async("the device is freed", async || image::attached(volumes.place.path()).is_empty()).await;
    container.wait().unwrap();
}

/// Stops an XFS file system as an I/O error would. It then refuses even `stat`.
fn shut_down(point: &Path) {
    assert!(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(point).status().unwrap().success());
    assert!(fs::metadata(point).is_err());
}

#[tokio::test]
async fn volumes_on_a_failed_disk_are_unmounted() {
    require!(let Some((world, disk)) = on_small_disk().await, "root, loop devices and XFS");
    let volumes = &world.volumes;
    for name in ["one", "two"] {
        volumes.make(&volume(name, 32, true)).await.unwrap();
        volumes.mount(&volume(name, 32, true)).await.unwrap();
    }
    let of_backup = Scratch::create(volumes.place.path()).unwrap().mount_point();
    crate::mounts::tmpfs::mount_at(&of_backup, "size=1m").unwrap();
    shut_down(&disk.point);

    let mounted = || mounts_below(volumes.place.path()).unwrap();
    volumes.unmount_unused(|| Ok(["two".to_owned()].into())).await;
    assert_eq!(mounted(), [volumes.mount_point("two"), of_backup]);
    volumes.recover_from_backups().await.unwrap();
    assert_eq!(mounted(), [volumes.mount_point("two")]);
    unmount_all(volumes.place.path()).unwrap();
    assert_eq!(mounted(), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn failed_disk_is_not_reported_as_missing_data() {
    require!(let Some((world, disk)) = on_small_disk().await, "root, loop devices and XFS");
    let volumes = &world.volumes;
    let one = volume("one", 32, true);
    volumes.make(&one).await.unwrap();
    shut_down(&disk.point);
    let refused = volumes.mount(&one).await.unwrap_err();
    assert!(refused.contains("has failed (Input/output error"), "{refused}");
    assert_eq!(volumes.damage(&one), Some(refused));
}

#[tokio::test]
async fn volume_whose_own_file_system_has_failed_works_again_for_the_next_pod() {
    require!(let Some((world, _disk)) = on_small_disk().await, "root, loop devices and XFS");
    let volumes = &world.volumes;
    let one = LocalVolume { file_system: "xfs".to_owned(), ..volume("one", 32, false) };
    volumes.make(&one).await.unwrap();
    volumes.mount(&one).await.unwrap();
    shut_down(&volumes.mount_point("one"));

    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    until_async("the device is freed", async || image::attached(volumes.place.path()).is_empty()).await;
    fs::write(volumes.mount(&one).await.unwrap().path.join("row"), "1").unwrap();
}
