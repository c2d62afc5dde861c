//! Volumes on real loop devices.

mod drills;
mod faults;
mod file_systems;

use super::*;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};
use testkit::precondition::has_loop_devices;
use testkit::{require, until_async};

fn volume(name: &str, mib: u64, reserved: bool) -> LocalVolume {
    LocalVolume {
        name: name.to_owned(),
        bytes: mib << 20,
        is_block: false,
        file_system: "ext4".to_owned(),
        restored_inodes: 0,
        reserved,
        is_made: false,
        is_by_hand: false,
        recorded_bytes: 0,
        is_growing: false,
        copy_of: None,
        copy_bytes: 0,
        mount_options: vec!["noatime".to_owned()],
        ..LocalVolume::default()
    }
}

/// The volumes of a folder, unmounted at the end also when a test fails.
struct World {
    _dir: tempfile::TempDir,
    volumes: LocalVolumes,
}

impl World {
    async fn new(shares_mounts: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let volumes = LocalVolumes::open(Place::own(dir.path()), None, 1, shares_mounts).await;
        assert_eq!(volumes.plain.is_none(), shares_mounts, "plain folders: {:?}", volumes.plain);
        Self { _dir: dir, volumes }
    }
}

/// Puts a volume away once the kernel has let go of it.
async fn soft_delete(volumes: &LocalVolumes, volume: &LocalVolume) {
    until_async("the volume is soft-deleted", async || volumes.soft_delete(volume.clone()).await.is_ok()).await;
}

impl Drop for World {
    fn drop(&mut self) {
        let _ = unmount_all(self.volumes.place.path());
    }
}

#[tokio::test]
async fn volume_has_the_requested_size_and_is_created_once() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, one) = (&world.volumes, volume("one", 32, true));
    volumes.make(&one).await.unwrap();
    let room = fs::metadata(volumes.image("one")).unwrap();
    assert!(room.blocks() * 512 >= 32 << 20, "its room is reserved");
    let data = volumes.mount(&one).await.unwrap().path;
    assert_eq!(fs::metadata(&data).unwrap().mode() & 0o777, 0o777);
    assert_eq!(volumes.mount(&one).await.unwrap().path, data, "mounted once");
    let full = fs::write(data.join("large"), vec![1; 40 << 20]).unwrap_err();
    assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    fs::write(data.join("large"), "row 1").unwrap();

    volumes.unmount_unused(|| Ok(["one".to_owned()].into())).await;
    assert!(data.join("large").exists(), "it is in use");
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    assert!(!data.exists());
    volumes.make(&one).await.unwrap();
    let data = volumes.mount(&one).await.unwrap().path;
    assert_eq!(fs::read_to_string(data.join("large")).unwrap(), "row 1");
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;

    fs::rename(volumes.image("one"), volumes.place.path().join("elsewhere")).unwrap();
    let missing = volumes.mount(&one).await.unwrap_err();
    assert!(missing.contains("check that its disk is mounted"), "{missing}");
}

#[tokio::test]
async fn pending_expansion_is_applied_at_mount_and_keeps_the_data() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, small) = (&world.volumes, volume("one", 32, true));
    volumes.make(&small).await.unwrap();
    fs::write(volumes.mount(&small).await.unwrap().path.join("row"), "1").unwrap();
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    let large = LocalVolume { is_made: true, is_growing: true, ..volume("one", 96, true) };
    let data = volumes.mount(&large).await.unwrap().path;
    assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
    fs::write(data.join("large"), vec![1; 64 << 20]).unwrap();
    // While it is mounted, it depends on the rights of this process.
    let larger = LocalVolume { is_made: true, is_growing: true, ..volume("one", 128, true) };
    match volumes.grow(&larger).await {
        Ok(grown) => assert!(grown),
        Err(reason) => assert!(reason.contains("resize2fs"), "{reason}"),
    }
    assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    until_async("its device is freed", async || image::attached(volumes.place.path()).is_empty()).await;
}

#[tokio::test]
async fn volume_expands_once_its_last_container_releases_it() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let volumes = &world.volumes;
    volumes.make(&volume("one", 32, true)).await.unwrap();
    volumes.mount(&volume("one", 32, true)).await.unwrap();
    // Like an engine that is late, it uses the volume and ends after a second.
    let mut other = testkit::unshare_mounts(&[]);
    other.env("KEEP_MOUNTS", volumes.place.path());
    other.current_dir(volumes.mount_point("one"));
    let mut other = other.args(["sh", "-c", "echo; exec sleep 1"]).stdout(Stdio::piped()).spawn().unwrap();
    io::Read::read_exact(&mut other.stdout.take().unwrap(), &mut [0]).unwrap();
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    let large = LocalVolume { is_made: true, is_growing: true, ..volume("one", 96, true) };
    let mounted = volumes.mount(&large).await.unwrap();
    other.wait().unwrap();
    assert!(mounted.has_grown, "{:?}", mounted.problem);
    fs::write(mounted.path.join("large"), vec![1; 64 << 20]).unwrap();
}

#[tokio::test]
async fn autoclear_loop_device_is_not_detached_by_number() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, folder) = (&world.volumes, world.volumes.place.path());
    for volume in [volume("mounted", 32, true), LocalVolume { is_block: true, ..volume("block", 32, true) }] {
        volumes.make(&volume).await.unwrap();
        volumes.mount(&volume).await.unwrap();
    }
    assert_eq!(image::attached(folder).len(), 2);
    let names: Vec<String> = image::to_detach(folder).into_iter().map(|(_, name)| name).collect();
    assert_eq!(names, ["block"]);
}

#[tokio::test]
async fn a_block_volume_is_a_device_that_is_freed_after_its_last_pod() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    let (volumes, disk) = (&world.volumes, LocalVolume { is_block: true, ..volume("disk", 32, true) });
    volumes.make(&disk).await.unwrap();
    let device = volumes.mount(&disk).await.unwrap().path;
    assert_eq!(volumes.mount(&disk).await.unwrap().path, device, "attached once");
    fs::write(&device, "row 1").unwrap();
    volumes.unmount_unused(|| Ok(["disk".to_owned()].into())).await;
    assert!(volumes.soft_delete(disk.clone()).await.is_err());
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    let device = volumes.mount(&disk).await.unwrap().path;
    let mut row = [0; 5];
    io::Read::read_exact(&mut fs::File::open(&device).unwrap(), &mut row).unwrap();
    assert_eq!(&row, b"row 1");
    volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    soft_delete(volumes, &disk).await;
}

#[tokio::test]
async fn deleted_volume_can_be_restored_until_it_expires() {
    require!(has_loop_devices(), "root and loop devices");
    for shares_mounts in [true, false] {
        let world = World::new(shares_mounts).await;
        let (volumes, one) = (&world.volumes, volume("one", 16, false));
        volumes.make(&one).await.unwrap();
        fs::write(volumes.mount(&one).await.unwrap().path.join("row"), "1").unwrap();
        if shares_mounts {
            assert!(volumes.soft_delete(one.clone()).await.unwrap_err().contains("mounted"));
        }
        volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
        soft_delete(volumes, &one).await;
        soft_delete(volumes, &one).await;
        assert!(!volumes.exist_or_restore("nothing").unwrap());
        let ages = volumes.remove_expired(None, Duration::ZERO).await;
        volumes.remove_expired(ages, expiry::KEPT_FOR / 2).await;
        let data = volumes.mount(&one).await.unwrap().path;
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
        volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
        soft_delete(volumes, &one).await;
        let ages = volumes.remove_expired(None, Duration::ZERO).await;
        volumes.remove_expired(ages, expiry::KEPT_FOR).await;
        assert!(volumes.mount(&one).await.is_err());
    }
}

#[tokio::test]
async fn failed_creation_reports_the_reason_and_leaves_nothing() {
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    for (wanted, words) in [
        (volume("huge", 1 << 23, true), "MiB free, but the volume needs"),
        (LocalVolume { file_system: "ntfs".to_owned(), ..volume("odd", 16, false) }, "use ext4 or xfs"),
    ] {
        let refused = world.volumes.make(&wanted).await.unwrap_err();
        assert!(refused.contains(words), "{refused}");
    }
    assert_eq!(fs::read_dir(world.volumes.place.path()).unwrap().count(), 0);
    assert!(world.volumes.room().unwrap() > 0);
}

/// A file system that can share blocks between files.
struct Xfs {
    _dir: tempfile::TempDir,
    point: PathBuf,
}

impl Xfs {
    fn new() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let (image, point) = (dir.path().join("disk"), dir.path().join("point"));
        fs::create_dir(&point).unwrap();
        fs::File::create(&image).unwrap().set_len(1 << 30).unwrap();
        let run = |program: &str, arguments: &[&Path]| {
            Command::new(program).args(arguments).stdout(Stdio::null()).status().is_ok_and(|status| status.success())
        };
        (run("mkfs.xfs", &[&image]) && run("mount", &[&image, &point])).then_some(Self { _dir: dir, point })
    }
}

impl Drop for Xfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.point).status();
    }
}

#[tokio::test]
async fn snapshot_is_point_in_time_and_can_be_restored_to_volumes() {
    let used = || Ok(["one".to_owned()].into());
    require!(has_loop_devices(), "root and loop devices");
    let world = World::new(true).await;
    require!(let Some(disk) = Xfs::new(), "root, loop devices and XFS");
    let place = Place::own(&disk.point);
    let xfs = World { _dir: tempfile::tempdir().unwrap(), volumes: LocalVolumes::open(place, None, 1, true).await };
    for (world, shares) in [(world, false), (xfs, true)] {
        let volumes = &world.volumes;
        volumes.make(&volume("one", 32, true)).await.unwrap();
        let data = volumes.mount(&volume("one", 32, true)).await.unwrap().path;
        fs::write(data.join("row"), "1").unwrap();
        let taken = volumes.take_snapshot("one", "snapshot-s", used, true).await;
        if shares {
            assert_eq!(taken.as_ref().unwrap().bytes, 32 << 20);
        } else {
            assert_eq!(taken, Err(Uncopied::InUse));
            volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
            volumes.take_snapshot("one", "snapshot-s", || Ok(BTreeSet::new()), true).await.unwrap();
        }
        let data = volumes.mount(&volume("one", 32, true)).await.unwrap().path;
        fs::write(data.join("row"), "2").unwrap();
        assert_eq!(volumes.take_snapshot("one", "snapshot-s", used, true).await.unwrap().bytes, 32 << 20);
        let kept = fs::metadata(image::path(&volumes.place.path().join("snapshots"), "snapshot-s")).unwrap();
        assert!(kept.blocks() * 512 >= 32 << 20, "its room is reserved");

        let copy = LocalVolume { copy_of: Some("snapshot-s".to_owned()), ..volume("two", 96, true) };
        assert_eq!(volumes.make(&copy).await.unwrap(), 32 << 20);
        let copy = LocalVolume { is_growing: true, ..copy };
        let restored = volumes.mount(&copy).await.unwrap();
        assert!(restored.has_grown, "{:?}", restored.problem);
        assert_eq!(fs::read_to_string(restored.path.join("row")).unwrap(), "1");
        fs::write(restored.path.join("large"), vec![1; 64 << 20]).unwrap();
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "2");
        volumes.delete_snapshot("snapshot-s").await.unwrap();
        volumes.delete_snapshot("snapshot-s").await.unwrap();
        assert!(
            volumes.make(&LocalVolume { name: "three".into(), ..copy }).await.unwrap_err().contains("not on this node")
        );
        volumes.unmount_unused(|| Ok(BTreeSet::new())).await;
    }
}

#[tokio::test]
async fn moved_volume_arrives_complete_with_concurrent_changes() {
    require!(has_loop_devices(), "root and loop devices");
    let (plain, target) = (World::new(true).await, World::new(true).await);
    require!(let Some(disk) = Xfs::new(), "root, loop devices and XFS");
    let place = Place::own(&disk.point);
    let xfs = World { _dir: tempfile::tempdir().unwrap(), volumes: LocalVolumes::open(place, None, 1, true).await };
    let one = volume("one", 64, true);
    for (source, shares) in [(plain, false), (xfs, true)] {
        let (from, to) = (&source.volumes, &target.volumes);
        from.make(&one).await.unwrap();
        let data = from.mount(&one).await.unwrap().path;
        for number in 0..8 {
            fs::write(data.join(format!("{number}")), vec![number; 2 << 20]).unwrap();
        }
        let receive = async |round: Round, first: bool, last: bool| {
            let size = round.size;
            let frames = futures::StreamExt::map(round.frames(), |frame| frame.map_err(|error| error.to_string()));
            to.receive(&one, size, (first, last), frames).await
        };
        let first = from.next_round("one", true).await.unwrap();
        assert_eq!(first.is_some(), shares);
        if let Some(first) = first {
            let whole = first.bytes();
            assert!((16 << 20..40 << 20).contains(&whole), "holes are not sent: {whole}");
            receive(first, true, false).await.unwrap();
            fs::write(data.join("3"), vec![9; 2 << 20]).unwrap();
            let second = from.next_round("one", false).await.unwrap().unwrap();
            assert!(second.bytes() < 8 << 20, "{} bytes are sent again", second.bytes());
            receive(second, false, false).await.unwrap();
        }
        fs::remove_file(data.join("5")).unwrap();
        fs::write(data.join("8"), "last").unwrap();
        from.unmount_unused(|| Ok(BTreeSet::new())).await;
        let rest = from.last_round("one", !shares).await.unwrap();
        receive(rest, !shares, true).await.unwrap();
        from.forget_sent("one");

        let (before, after) = (fs::read(from.image("one")).unwrap(), fs::read(to.image("one")).unwrap());
        assert!(before == after, "both files are equal");
        let data = to.mount(&one).await.unwrap().path;
        assert_eq!(fs::read_to_string(data.join("8")).unwrap(), "last");
        assert!(!data.join("5").exists());
        to.unmount_unused(|| Ok(BTreeSet::new())).await;
        // Restored to a moment before the move, the cluster names the first node again.
        from.note_moved("one", "n2").unwrap();
        soft_delete(from, &one).await;
        let refused = from.keep(&one).await.unwrap_err();
        assert!(refused.contains("was moved to node n2"), "{refused}");
        soft_delete(to, &one).await;
        deleted::remove_oldest(to.place.path());
    }
}
