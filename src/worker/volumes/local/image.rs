//! The file of a volume: made with its file system, and mounted by a loop device.
//!
//! The file enforces the volume's size without quotas or a volume manager. Its space is preallocated, because a sparse
//! file loses acknowledged writes when the disk fills up.

use super::mapper::{self, Mapped};
use super::{LocalVolume, deleted, file_system};
use crate::drbd;
use crate::programs::run;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a pod waits for the end of other uses of its volume, so that it can grow, and how often they are looked up.
const RELEASE_MAX: Duration = Duration::from_secs(10);
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

/// The file of a volume.
pub(super) fn path(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.img"))
}

/// The bytes that some of the volumes in a folder take of the disk.
pub(super) fn allocated_bytes(folder: &Path, counts: impl Fn(&str) -> bool) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let images = entries.filter(|entry| {
        let name = entry.file_name();
        name.to_str().and_then(|name| name.strip_suffix(".img")).is_some_and(&counts)
    });
    images.filter_map(|entry| entry.metadata().ok()).map(|found| found.blocks() * 512).sum()
}

/// Makes the file of a volume. It gets its name when it is complete.
pub(super) async fn make(folder: &Path, volume: &LocalVolume) -> Result<(), String> {
    let (target, draft) = (path(folder, &volume.name), folder.join(format!("{}.new", volume.name)));
    let made = async {
        let (size, reserved, place) = (file_system::image_bytes(volume), volume.reserved, draft.clone());
        let owned_folder = folder.to_owned();
        base::blocking(move || allocate(&owned_folder, &place, size, reserved)).await?;
        if !volume.is_block {
            file_system::create(&draft, volume).await?;
        }
        let (draft, target, folder) = (draft.clone(), target.clone(), folder.to_owned());
        let finish = move || -> io::Result<()> {
            fs::File::open(&draft)?.sync_all()?;
            fs::rename(&draft, &target)?;
            fs::File::open(folder)?.sync_all()
        };
        base::blocking(finish).await
    };
    let outcome = made.await;
    if outcome.is_err() {
        // An incomplete file is of no use, and takes room.
        let _ = fs::remove_file(&draft);
    }
    outcome
}

/// Creates a file of this size, with its room if it is `reserved`.
pub(super) fn allocate(folder: &Path, path: &Path, size: u64, reserved: bool) -> Result<(), String> {
    make_room(folder, if reserved { size } else { 0 })?;
    let options = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    let file = options.map_err(|error| format!("{}: {error}", path.display()))?;
    set_size(&file, size, reserved).map_err(|error| format!("{}: {error}", path.display()))
}

/// Gives the file of a volume the size that it is to have.
pub(super) async fn extend(folder: &Path, image: &Path, volume: &LocalVolume) -> Result<(), String> {
    let (folder, image, size, reserved) = (folder.to_owned(), image.to_owned(), volume.bytes, volume.reserved);
    base::blocking(move || {
        let failed = |error: io::Error| format!("{}: {error}", image.display());
        let file = fs::OpenOptions::new().write(true).open(&image).map_err(failed)?;
        let has = file.metadata().map_err(failed)?.len();
        if has >= size {
            return Ok(());
        }
        make_room(&folder, if reserved { size - has } else { 0 })?;
        set_size(&file, size, reserved).and_then(|()| file.sync_all()).map_err(failed)
    })
    .await
}

/// The bytes that are free on the disk of a folder.
pub(super) fn free_bytes(folder: &Path) -> Result<u64, String> {
    let found = nix::sys::statvfs::statvfs(folder).map_err(|errno| format!("{}: {errno}", folder.display()))?;
    Ok(found.blocks_available().saturating_mul(found.fragment_size()))
}

/// Refuses a file that is shorter than the API says: a repair or a pod would destroy what is left.
pub(super) fn check_length(image: &Path, bytes: u64) -> Result<(), String> {
    match fs::metadata(image) {
        Ok(found) if found.len() < bytes => Err(format!(
            "{} is truncated to {} of {bytes} bytes: restore a complete copy, or delete the claim to start without its data",
            image.display(),
            found.len()
        )),
        _ => Ok(()),
    }
}

/// Makes sure that so many bytes are free in the folder of all volumes. Deleted ones make way, if that is enough.
pub(super) fn make_room(folder: &Path, bytes: u64) -> Result<(), String> {
    // Looked up first: a reservation that fails halfway would have filled the disk for everybody.
    loop {
        let free = free_bytes(folder)?;
        if free > bytes {
            return Ok(());
        }
        let deleted = allocated_bytes(&folder.join(deleted::FOLDER), |_| true);
        if free.saturating_add(deleted) <= bytes || !deleted::remove_oldest(folder) {
            return Err(format!(
                "the disk of {} has {} MiB free, but the volume needs {} MiB: free up disk space",
                folder.display(),
                free >> 20,
                bytes >> 20
            ));
        }
    }
}

pub(super) fn set_size(file: &fs::File, size: u64, reserved: bool) -> io::Result<()> {
    if !reserved {
        return file.set_len(size);
    }
    let length = i64::try_from(size).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))?;
    loop {
        match fallocate(file, FallocateFlags::empty(), 0, length) {
            Ok(()) => return Ok(()),
            Err(Errno::EINTR) => {}
            // Some file systems reserve nothing.
            Err(Errno::EOPNOTSUPP) => return file.set_len(size),
            Err(errno) => return Err(errno.into()),
        }
    }
}

/// Lets the file system of a mounted volume have all of its file.
pub(super) async fn grow_mounted(image: &Path, point: &Path, volume: &LocalVolume) -> Result<(), String> {
    let device = attach(image, volume).await?;
    set_capacity(&device).await?;
    if volume.is_block {
        return Ok(());
    }
    let grown = async {
        let origin = Mapped::origin(&device);
        if let Some(origin) = &origin {
            origin.resize(&device).await?;
        }
        match volume.file_system.as_str() {
            "xfs" => run("xfs_growfs", &[&point.display().to_string()]).await,
            _ => run("resize2fs", &[origin.as_ref().map_or(&device, |origin| &origin.path)]).await,
        }
    }
    .await;
    // To attach a file again is to keep its device after the last mount, unless it is detached again, too.
    detach(&device).await?;
    grown.map(drop)
}

/// Mounts the file of a volume. `grows` says that the file is larger than its file system, which then gets all of it; the inner
/// error is why it did not. The data are fine all the same.
pub(super) async fn mount(
    image: &Path,
    point: &Path,
    volume: &LocalVolume,
    grows: bool,
) -> Result<Result<(), String>, String> {
    fs::create_dir_all(point).map_err(|error| format!("{}: {error}", point.display()))?;
    if grows {
        wait_until_free(image, &volume.name).await;
    }
    let device = attach(image, volume).await?;
    let mounted = async {
        if grows {
            // A device that somebody still has keeps the size that the file had.
            set_capacity(&device).await?;
        }
        let (origin, mut grown) = (origin_of(&device, image).await, Ok(()));
        if let Some((origin, _)) = origin.as_ref().filter(|_| grows) {
            grown = origin.resize(&device).await;
        }
        let (device, grows) =
            (origin.as_ref().map_or(&device, |(origin, _)| &origin.path).clone(), grows && grown.is_ok());
        let mut unchecked = None;
        if volume.file_system == "ext4" {
            // resize2fs requires a full check.
            unchecked = file_system::check_ext4(image, &device, grows).await?;
        }
        if grows && volume.file_system == "ext4" {
            grown = run("resize2fs", &[&device]).await.map(drop);
        }
        let mut options = vec!["nosuid".to_owned(), "nodev".to_owned()];
        if volume.file_system == "ext4" {
            options.push("errors=remount-ro".to_owned());
        }
        if volume.file_system == "xfs" {
            // A copy has the identity of what it was copied from.
            options.push("nouuid".to_owned());
        }
        options.extend(volume.mount_options.iter().cloned());
        let (options, point) = (options.join(","), point.display().to_string());
        // Otherwise `mount` would use the link in /dev/mapper, which udev may not have updated yet.
        if let Err(error) =
            run("mount", &["--no-canonicalize", "-t", &volume.file_system, "-o", &options, &device, &point]).await
        {
            return Err([error].into_iter().chain(unchecked).collect::<Vec<_>>().join("; "));
        }
        if grows && volume.file_system == "xfs" {
            grown = run("xfs_growfs", &[&point]).await.map(drop);
        }
        Ok(grown)
    }
    .await;
    // The device is freed when nothing has it mounted any longer, also in containers.
    let detached = detach(&device).await;
    let grown = mounted?;
    detached.map(|()| grown)
}

/// The device-mapper device through which a volume is mounted, where backups need one for snapshots. It is returned open,
/// because one that is left from an earlier mount removes itself at any moment.
async fn origin_of(device: &str, image: &Path) -> Option<(Mapped, fs::File)> {
    let open = || {
        let before = Mapped::origin(device)?;
        let file = fs::File::open(&before.path).ok()?;
        Mapped::origin(device).filter(|now| now.path == before.path).map(|now| (now, file))
    };
    let existing = open();
    if existing.is_some() || !mapper::is_available() || has_reflinks(image) {
        return existing;
    }
    if let Err(reason) = Mapped::create_origin(device).await {
        tracing::info!(reason, "mounting a volume without device-mapper; its backups will be of live files");
    }
    open()
}

/// Whether the file system of an image can share blocks between files.
fn has_reflinks(image: &Path) -> bool {
    let unnamed =
        || fs::File::options().read(true).write(true).custom_flags(nix::libc::O_TMPFILE).open(image.parent()?).ok();
    unnamed().zip(unnamed()).is_some_and(|(source, target)| rustix::fs::ioctl_ficlone(target, source).is_ok())
}

/// Waits until the loop device of a volume is gone: the engine may have it mounted for a moment after the container's end, and a
/// file system that is mounted anywhere cannot be checked and resized.
pub(super) async fn wait_until_free(image: &Path, name: &str) {
    let Some(folder) = image.parent() else { return };
    let deadline = tokio::time::Instant::now() + RELEASE_MAX;
    // An agent that ended before it could detach the device would have left it for good.
    if detach_volume(folder, name).await.is_err() {
        return;
    }
    while attached(folder).iter().any(|(_, known)| known == name) && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
}

/// The devices through which the files in a folder are in use, with the volumes' names. That is the loop device, or for
/// a replica its DRBD device while it is mounted.
pub(super) fn attached(folder: &Path) -> Vec<(String, String)> {
    let in_use = |(device, name): (String, String)| match drbd::holder(&device) {
        Some(replica) => drbd::is_mounted(&replica).then_some((replica, name)),
        None => Some((device, name)),
    };
    loop_devices(folder, |_| true).into_iter().filter_map(in_use).collect()
}

/// The DRBD devices of the files in a folder.
pub(super) fn replica_devices(folder: &Path) -> Vec<String> {
    loop_devices(folder, |_| true).iter().filter_map(|(device, _)| drbd::holder(device)).collect()
}

/// Gives a loop device the size of its file.
pub(super) async fn set_capacity(device: &str) -> Result<(), String> {
    losetup("--set-capacity", device).await
}

/// Does nothing for a DRBD device, whose size and lifetime are its replica's.
async fn losetup(option: &str, device: &str) -> Result<(), String> {
    if device.starts_with("/dev/loop") { run("losetup", &[option, device]).await.map(drop) } else { Ok(()) }
}

/// Those of [`attached`] that stay until they are detached. The others free themselves at any moment, and their number may be
/// another volume's by the time it is used.
pub(super) fn to_detach(folder: &Path) -> Vec<(String, String)> {
    loop_devices(folder, |device| {
        !fs::read_to_string(device.join("loop/autoclear")).is_ok_and(|flag| flag.trim() == "1")
    })
}

/// `counts` gets the folder of a device in `/sys`, before its file is read.
fn loop_devices(folder: &Path, counts: impl Fn(&Path) -> bool) -> Vec<(String, String)> {
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let found = devices.filter(|device| counts(&device.path())).filter_map(|device| {
        let file = fs::read_to_string(device.path().join("loop/backing_file")).ok()?;
        // A replica continues on its deleted file.
        let deleted = file
            .trim_end()
            .strip_suffix(" (deleted)")
            .filter(|_| drbd::holder(&device.file_name().to_string_lossy()).is_some());
        let file = Path::new(deleted.unwrap_or(file.trim_end())).strip_prefix(&folder).ok()?;
        let name = file.to_str()?.strip_suffix(".img").filter(|name| !name.contains('/'))?.to_owned();
        Some((format!("/dev/{}", device.file_name().to_string_lossy()), name))
    });
    found.collect()
}

/// Frees the loop device of a volume, if it has one, as soon as nobody uses it.
pub(super) async fn detach_volume(folder: &Path, name: &str) -> Result<(), String> {
    for (device, _) in to_detach(folder).into_iter().filter(|(_, known)| known == name) {
        detach(&device).await?;
    }
    Ok(())
}

/// Frees the loop devices of all files in a folder as soon as nobody uses them. Blocks.
pub(super) fn detach_all(folder: &Path) {
    for (device, _) in to_detach(folder) {
        Mapped::origin(&device).iter().for_each(Mapped::release);
        // A device that is mounted is freed with its mount; an error only leaves one of many devices taken.
        let _ = std::process::Command::new("losetup").args(["--detach", &device]).output();
    }
}

/// The loop device of a volume.
pub(super) fn device_of(folder: &Path, name: &str) -> Option<String> {
    attached(folder).into_iter().find(|(_, known)| known == name).map(|(device, _)| device)
}

/// Frees a loop device, and the origin device on it, as soon as nobody uses them.
pub(super) async fn detach(device: &str) -> Result<(), String> {
    if let Some(origin) = Mapped::origin(device) {
        base::spawn_blocking(move || origin.release()).await.map_err(|error| error.to_string())?;
    }
    losetup("--detach", device).await
}

/// The device of a file: its replica's, or else a loop device. It is the same one while it is attached, because two would
/// destroy the file system.
pub(super) async fn attach(image: &Path, volume: &LocalVolume) -> Result<String, String> {
    if let Some(device) = &volume.replica_device {
        return Ok(device.clone());
    }
    let path = image.display().to_string();
    let (file, owned) = (image.to_owned(), volume.clone());
    let sector_size = base::blocking(move || file_system::sector_size(&file, &owned)).await;
    let sector_size = sector_size.map_err(|error| format!("failed to read {path}: {error}"))?;
    let sector_size = sector_size.map(|bytes| format!("--sector-size={bytes}"));
    let mut arguments = vec!["--find", "--show", "--nooverlap", &path];
    arguments.extend(sector_size.as_deref());
    // The kernel turns direct I/O off if the sectors are too small for it.
    let direct = run("losetup", &[&["--direct-io=on"], &arguments[..]].concat()).await;
    let device = match direct {
        Ok(device) if device.starts_with("/dev/") => device,
        // Not every file system allows direct I/O.
        _ => run("losetup", &arguments).await.map_err(|reason| {
            format!(
                "failed to attach a loop device to {path} ({reason}): if all are in use (losetup --list), raise the \
                 kernel's max_loop"
            )
        })?,
    };
    // Discarded blocks would give the reserved room back. An agent in a container may not write there.
    if let Some(name) = device.strip_prefix("/dev/") {
        let _ = fs::write(format!("/sys/block/{name}/queue/discard_max_bytes"), "0");
    }
    Ok(device)
}
