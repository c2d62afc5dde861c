//! Sector sizes and features of file systems, which must not depend on the node or on earlier snapshots.

use super::*;
use crate::programs::run;
use std::os::unix::fs::FileExt;

async fn on_xfs() -> Option<(World, Xfs)> {
    let disk = Xfs::new()?;
    let volumes = LocalVolumes::open(Place::own(&disk.point), None, 1, true).await;
    Some((World { _dir: tempfile::tempdir().unwrap(), volumes }, disk))
}

async fn release(volumes: &LocalVolumes) {
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    until_async("the loop devices are freed", async || image::attached(volumes.place.path()).is_empty()).await;
}

/// Takes a snapshot of an unused volume, and restores it as another volume.
async fn restore_snapshot(volumes: &LocalVolumes, volume: &LocalVolume) -> LocalVolume {
    release(volumes).await;
    let snapshot = format!("snapshot-{}", volume.name);
    volumes.take_snapshot(&volume.name, &snapshot, || Ok(BTreeSet::new()), false).await.unwrap();
    let copy = LocalVolume { name: format!("copy-{}", volume.name), copy_of: Some(snapshot), ..volume.clone() };
    volumes.make(&copy).await.unwrap();
    copy
}

#[tokio::test]
async fn xfs_volumes_mount_after_a_snapshot() {
    require!(let Some(both) = on_xfs().await, "root, loop devices and XFS");
    let volumes = &both.0.volumes;
    for (name, sector) in [("new", 4096), ("old", 512)] {
        // Smaller than mkfs.xfs accepts.
        let one = LocalVolume { file_system: "xfs".to_owned(), ..volume(name, 32, false) };
        assert_eq!(volumes.make(&one).await.unwrap(), 300 << 20);
        if name == "old" {
            // As release 0.2.0 created it.
            run("mkfs.xfs", &["-q", "-f", "-s", "size=512", volumes.image(name).to_str().unwrap()]).await.unwrap();
        }
        fs::write(volumes.mount(&one).await.unwrap().path.join("row"), "1").unwrap();
        for volume in [restore_snapshot(volumes, &one).await, one] {
            let data = volumes.mount(&volume).await.unwrap().path;
            assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
            assert_eq!(file_system::sector_size(&volumes.image(&volume.name), &volume).unwrap(), Some(sector));
        }
    }
}

#[tokio::test]
async fn block_volumes_keep_their_sector_size_after_a_snapshot() {
    require!(let Some(both) = on_xfs().await, "root, loop devices and XFS");
    let volumes = &both.0.volumes;
    for sector in [512, 4096] {
        let disk = LocalVolume { is_block: true, ..volume(&format!("disk-{sector}"), 16, false) };
        volumes.make(&disk).await.unwrap();
        let image = fs::File::options().write(true).open(volumes.image(&disk.name)).unwrap();
        image.write_all_at(b"EFI PART", sector).unwrap();
        for volume in [restore_snapshot(volumes, &disk).await, disk] {
            let device = volumes.mount(&volume).await.unwrap().path;
            assert_eq!(run("blockdev", &["--getss", device.to_str().unwrap()]).await.unwrap(), sector.to_string());
        }
    }
}

#[tokio::test]
async fn an_ext4_feature_that_e2fsck_does_not_know_is_not_damage() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, one) = (&world.volumes, volume("one", 16, false));
    volumes.make(&one).await.unwrap();
    let image = volumes.image("one");
    let edit = async |request: &str| run("debugfs", &["-w", "-R", request, image.to_str().unwrap()]).await.unwrap();
    // A compatible feature that no e2fsck knows, as 1.46 does not know orphan_file.
    edit("feature FEATURE_C30").await;
    fs::write(volumes.mount(&one).await.unwrap().path.join("row"), "1").unwrap();
    release(volumes).await;
    edit("ssv state 2").await;
    let refused = volumes.mount(&one).await.unwrap_err();
    assert!(refused.contains("(FEATURE_C30): upgrade e2fsprogs") && !refused.contains("corrupted"), "{refused}");
}
