//! Volumes on NFS servers.
//!
//! Whoever touches the files of a server that does not answer waits until it does, and cannot be interrupted. So only programs of
//! their own touch them, each with a deadline: the agent and the other pods go on.

use crate::programs::run_within;
use k8s_openapi::api::core::v1::NFSVolumeSource;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where `mount` looks for its helper.
const HELPERS: [&str; 2] = ["/sbin/mount.nfs", "/usr/sbin/mount.nfs"];
const MOUNT_DEADLINE: Duration = Duration::from_secs(60);
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);

/// Mounts a folder of a server, unless it is mounted already.
///
/// # Errors
/// With a message that names the server.
pub(super) async fn mount(
    point: &Path,
    source: &NFSVolumeSource,
    options: &[String],
    read_only: bool,
) -> Result<(), String> {
    if is_listed(point).map_err(|error| error.to_string())? {
        return check(point, source).await;
    }
    fs::create_dir_all(point).map_err(|error| format!("{}: {error}", point.display()))?;
    let from = format!("{}:{}", source.server, source.path);
    let access = if read_only { "ro" } else { "rw" };
    let options = std::iter::once(access).chain(options.iter().map(String::as_str)).collect::<Vec<_>>().join(",");
    let arguments = ["-t", "nfs", "-o", &options, &from, &point.display().to_string()];
    let mounted = run_within(MOUNT_DEADLINE, "mount", &arguments).await;
    mounted.map_err(|reason| {
        let has_helper = HELPERS.iter().any(|path| Path::new(path).exists());
        let hint = if has_helper { "does the server answer?" } else { "install nfs-common, which has mount.nfs" };
        format!("{from} cannot be mounted: {reason}; {hint}")
    })?;
    check(point, source).await
}

/// Whether the server of a mounted folder answers.
///
/// # Errors
/// With a message that names the server.
pub(super) async fn check(point: &Path, source: &NFSVolumeSource) -> Result<(), String> {
    let looked = run_within(ANSWER_DEADLINE, "stat", &["--file-system", &point.display().to_string()]).await;
    looked.map(drop).map_err(|reason| format!("the NFS server {} does not answer: {reason}", source.server))
}

/// Unmounts a folder, whether or not its server answers. Containers that still have it mounted keep it.
///
/// # Errors
/// With a message.
pub(super) async fn unmount(point: &Path) -> Result<(), String> {
    while is_listed(point).map_err(|error| error.to_string())? {
        let path = point.display().to_string();
        run_within(ANSWER_DEADLINE, "umount", &["--lazy", "--no-canonicalize", &path]).await?;
    }
    // Never with contents: if it were still mounted, those would be the server's.
    match fs::remove_dir(point) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(format!("{}: {error}", point.display())),
    }
    let _ = point.parent().map(fs::remove_dir);
    Ok(())
}

/// The mount points below a folder, by the kernel's list: nothing there is touched.
pub(crate) fn mounts_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let list = fs::read("/proc/self/mountinfo")?;
    let points = list.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').nth(4));
    Ok(points.map(unescape).filter(|point| point.starts_with(folder)).collect())
}

/// Whether something is mounted at this path, by the same list.
pub(super) fn is_listed(point: &Path) -> io::Result<bool> {
    // The kernel lists paths without links. Only the folder around it may be touched.
    let real = point.parent().and_then(|folder| Some(folder.canonicalize().ok()?.join(point.file_name()?)));
    let point = real.as_deref().unwrap_or(point);
    Ok(mounts_below(point)?.iter().any(|known| known == point))
}

/// A path in the kernel's list, which has octal digits for spaces and the like.
fn unescape(text: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [first, after @ ..] = rest {
        let digits = (*first == b'\\').then(|| after.get(..3)).flatten();
        let code = digits.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(code.unwrap_or(*first));
        rest = if code.is_some() { &after[3..] } else { after };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_read_as_the_kernel_writes_them() {
        for (text, path) in [("/a/b", "/a/b"), (r"/a\040b\134c", r"/a b\c"), (r"/a\04", r"/a\04"), (r"/\777", r"/\777")]
        {
            assert_eq!(unescape(text.as_bytes()), Path::new(path));
        }
        assert!(is_listed(Path::new("/")).unwrap() && !is_listed(Path::new("/nowhere")).unwrap());
    }
}
